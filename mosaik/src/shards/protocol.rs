//! The function that each host serves, and its callers: clients, other hosts, the directory and operators.
//!
//! Hosts have the service's id as a tag. Each request and each response proves the key.

use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};

use super::{ShardsParts, mail::MailNumber};
use crate::{
    eligibility::{Require, Requirements},
    functions::{CallContext, HandlerPool, PeerCaller, UnlistedHandler, UnlistedOptions},
    groups::{
        GroupBuilder, GroupConfig, GroupKey, KeyProof,
        replica::format::FormatId,
        services::clients::{ClientError, exchange, malformed},
    },
    id::{Digest, GroupId, PeerId, UniqueId},
    schema,
    transport::{AccessKey, decode_message},
};

const CALLER_PROOF: &str = "mosaik 2027-01 caller of a host";
const HOST_PROOF: &str = "mosaik 2027-01 host";
/// The largest request, in bytes. It holds the largest plan, with its types.
const REQUEST_BYTES: usize = 1024 * 1024;

/// Returns the id of the service with this key and the id of this name.
pub(crate) fn service_id(key: &GroupKey, name: &UniqueId) -> UniqueId {
    key.group_id(name).derive("shards")
}

/// The numbers on which all hosts and clients of a service must agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServiceSize {
    pub(super) shards: u32,
    /// The quorum.
    pub(super) copies: u32,
}

impl std::fmt::Display for ServiceSize {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "`shards = {}, quorum = {}`", self.shards, self.copies)
    }
}

/// New requests are appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HostRequest {
    Status,
    /// Makes an empty host found its groups of an encoded plan. With a source, its shards await their restore.
    Found {
        founding: UniqueId,
        plan: Bytes,
        source: Option<BackupSource>,
    },
    /// Says that all groups of the founding are open.
    Confirm {
        founding: UniqueId,
    },
    /// Names the directory's plan by its hash, and holds it unless the host is known to have it.
    Sync {
        founding: UniqueId,
        hash: Digest,
        plan: Option<Bytes>,
    },
    /// Asks a group's leader to transfer leadership to the caller.
    Lead {
        founding: UniqueId,
        group: u32,
    },
    /// Gets [`HostResponse::Retiring`] from the host that leads the directory. It may be repeated.
    Retire(PeerId),
    /// Is served by each shard that the host leads.
    Mail {
        founding: UniqueId,
        request: MailRequest,
    },
    /// Asks for the shard of a call that is encoded in the host's types.
    Route(CallKind, Bytes),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CallKind {
    Command,
    Query,
}

/// Each may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MailRequest {
    Status,
    /// Begins a hold, or renews it.
    Hold,
    Release,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MailStatus {
    /// Identifies the shard's hold.
    pub(super) held_since: Option<MailNumber>,
    /// The number of mails whose delivery is not acknowledged.
    pub(super) waiting: u64,
    pub(super) last_sent: MailNumber,
}

/// The backup from which a service is founded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BackupSource {
    /// The hash of the hashes of its files.
    pub(super) files: Digest,
    pub(super) shards: u32,
    pub(super) is_final: bool,
}

impl BackupSource {
    /// Returns the reason why a program of this size cannot restore it. `splits` is true if that has `retain`.
    pub(super) fn misfit(
        self,
        ServiceSize { shards, .. }: ServiceSize,
        splits: bool,
    ) -> Option<String> {
        let advice = if self.shards == shards {
            return None;
        } else if self.shards == 0 || !shards.is_multiple_of(self.shards) {
            "declare the former, or a multiple"
        } else if !self.is_final {
            "only a backup that was made with --final can be split"
        } else if !splits {
            "add `retain` to its attribute, so that each shard can drop the keys of the others"
        } else {
            return None;
        };
        Some(format!("the backup has {} shards, and the program {shards}; {advice}", self.shards))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HostResponse {
    /// The host's status after the request, whether that had an effect or not.
    Status(Box<HostStatus>),
    Retiring(Retirement),
    Mail(Vec<(u32, MailStatus)>),
    /// `None` for a call without a key.
    Route(Option<u32>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HostStatus {
    pub(super) size: ServiceSize,
    pub(super) phase: HostPhase,
    /// The hash of its failure domain.
    pub(super) domain: Option<UniqueId>,
    pub(super) build: Digest,
    /// The hash of its plan.
    pub(super) plan: Option<Digest>,
    /// The groups that it leads, and whose members are those of that plan.
    pub(super) settled: Vec<u32>,
    /// True if it cannot keep a copy current. It then counts as silent.
    pub(super) is_broken: bool,
    pub(super) types: HostTypes,
    /// True if it was started to await a restore.
    pub(super) needs_backup: bool,
    /// True if its type has `retain`.
    pub(super) splits: bool,
    /// The shards that it leads, and that await their restore.
    pub(super) unrestored: Vec<u32>,
}

/// The types of a host's program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HostTypes {
    pub(super) id: FormatId,
    pub(super) is_by_hand: bool,
    /// True if one of its shards works in them.
    pub(super) are_in_use: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HostPhase {
    Empty,
    /// Its disk holds shards of this name, and it does not know their founding.
    Occupied,
    Founding {
        id: UniqueId,
        source: Option<BackupSource>,
        /// True if all its groups are online, and none awaits its restore.
        is_open: bool,
    },
    /// It has stored this id.
    Founded(UniqueId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Retirement {
    /// Too few hosts would remain: their number.
    BelowQuorum(u32),
    UnderWay {
        /// False if the directory does not list the peer, or no longer does.
        is_host: bool,
        /// The names of the groups that may still need it.
        moving: Vec<String>,
    },
}

/// The proofs of the oldest and of a newer key, and a request, which is decoded only after one has passed.
pub(super) type ProvedRequest = (KeyProof, Option<KeyProof>, Bytes);
/// `None` for a caller that lacks the key.
pub(super) type ProvedResponse = Option<(KeyProof, Bytes)>;

/// Calls the hosts of one service.
pub(crate) struct HostCaller {
    pub(super) node: Arc<ShardsParts>,
    /// The settings of the service's groups, under its own id and name.
    pub(super) config: GroupConfig,
    pub(super) name: Arc<str>,
    pub(super) pool: HandlerPool,
    caller: PeerCaller<Bytes, Bytes, ()>,
}

impl HostCaller {
    pub(super) fn new(
        node: &Arc<ShardsParts>,
        builder: GroupBuilder<'_>,
        id: UniqueId,
        name: &str,
    ) -> Self {
        let config = builder.family_config(id, name);
        let hosts = node.discovery.tagged_peers(id);
        let pool = node.functions.handler_pool(name.into(), hosts, config.validators.clone(), None);
        Self { node: node.clone(), caller: pool.caller(id), pool, config, name: name.into() }
    }

    pub(super) async fn call(
        &self,
        host: PeerId,
        request: &HostRequest,
    ) -> Result<HostResponse, ClientError> {
        let GroupConfig { keyring, key, consensus, .. } = &self.config;
        let proof_of = |context, rotated: AccessKey| {
            KeyProof::new(context, &rotated.or(*key), &self.node.local, &host)
        };
        let (proof, newer) = keyring.prove(|key| proof_of(CALLER_PROOF, key));
        let request: ProvedRequest =
            (proof, newer, schema::encode(request).map_err(ClientError::Encoding)?);

        let response: ProvedResponse =
            exchange(&self.caller, host, &request, consensus.query_timeout).await?;
        let (proof, response) = response.ok_or(ClientError::Refused)?;
        if keyring.verify(host, |key| proof.equals(&proof_of(HOST_PROOF, key))).is_none() {
            return Err(ClientError::Unproved);
        }
        decode_message(&response).map_err(|_| malformed())
    }

    /// Like [`Self::call`], for a request that gets a status.
    pub(super) async fn status_after(
        &self,
        host: PeerId,
        request: &HostRequest,
    ) -> Result<HostStatus, ClientError> {
        match self.call(host, request).await? {
            HostResponse::Status(status) => Ok(*status),
            _ => Err(malformed()),
        }
    }

    /// Asks all known hosts for their status, and yields each response as it comes.
    pub(super) fn statuses(
        &self,
    ) -> impl Stream<Item = (PeerId, Result<HostStatus, ClientError>)> + Unpin {
        let ask = |host| async move { (host, self.status_after(host, &HostRequest::Status).await) };
        FuturesUnordered::from_iter(self.pool.peers().into_iter().map(ask))
    }

    /// Returns the shard of a call that is encoded in a host's types; `None` if it has no key.
    pub(crate) async fn route(
        &self,
        host: PeerId,
        kind: CallKind,
        call: Bytes,
    ) -> Result<Option<u32>, ClientError> {
        match self.call(host, &HostRequest::Route(kind, call)).await? {
            HostResponse::Route(shard) => Ok(shard),
            _ => Err(malformed()),
        }
    }

    /// The founding id is part of it, so that the groups of two foundings never meet as rivals, of which
    /// each shard might keep another.
    pub(super) fn group_id(&self, founding: UniqueId, group: u32) -> GroupId {
        self.config.id.derive(founding).derive(group.to_le_bytes())
    }

    /// Returns the keys that the hosts may accept from an operator: the oldest, and a newer one.
    pub(crate) fn keys(&self) -> (GroupKey, Option<GroupKey>) {
        self.config.keyring.prove(|rotated| rotated.or(self.config.key))
    }

    /// Serves the function to callers that have the key and the tickets of a member.
    pub(super) fn serve<Fut>(
        self: &Arc<Self>,
        respond: impl Fn(PeerId, HostRequest) -> Fut + Send + Sync + 'static,
    ) -> UnlistedHandler
    where
        Fut: Future<Output = HostResponse> + Send + 'static,
    {
        let hosts = self.clone();
        let require: Require = Arc::new(move |peer| {
            let tickets = Requirements::tickets(&hosts.config.validators);
            tickets.authorize(peer, None, &hosts.node.discovery).is_ok()
        });
        let options = UnlistedOptions {
            id: self.config.id,
            name: self.name.clone(),
            zone: None,
            require: Some(require),
            max_request_bytes: REQUEST_BYTES,
        };

        let hosts = self.clone();
        self.node.functions.serve_unlisted(options, move |request: Bytes, context: CallContext| {
            let caller = *context.caller().id();
            let admitted = hosts.admit(caller, &request);
            let admitted = admitted.map(|(proof, request)| (proof, respond(caller, request)));

            async move {
                let response: ProvedResponse = match admitted {
                    Some((proof, response)) => {
                        Some((proof, schema::encode(&response.await).map_err(drop)?))
                    }
                    None => None,
                };
                schema::encode(&response).map_err(drop)
            }
        })
    }

    /// Returns this host's proof and the request, if the caller has the key.
    fn admit(&self, caller: PeerId, request: &[u8]) -> Option<(KeyProof, HostRequest)> {
        let (proof, newer, request): ProvedRequest = decode_message(request).ok()?;
        let proof_of = |context, rotated: AccessKey| {
            KeyProof::new(context, &rotated.or(self.config.key), &caller, &self.node.local)
        };
        let is_proved = |key| {
            [proof].iter().chain(&newer).any(|theirs| theirs.equals(&proof_of(CALLER_PROOF, key)))
        };

        let key = self.config.keyring.verify(caller, is_proved)?;
        // The status tells the sender of an unknown request that it had no effect.
        Some((proof_of(HOST_PROOF, key), decode_message(&request).unwrap_or(HostRequest::Status)))
    }
}

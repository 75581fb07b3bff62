//! The function that each host serves, and its callers: clients, other hosts, the directory and operators.
//!
//! Hosts have the service's id as a tag. Each request and each response proves the key.

use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};

use super::ShardsParts;
use crate::{
    eligibility::{Require, Requirements},
    functions::{CallContext, HandlerPool, PeerCaller, UnlistedHandler, UnlistedOptions},
    groups::{
        GroupBuilder, GroupConfig, GroupKey, KeyProof,
        services::clients::{ClientError, exchange, malformed},
    },
    id::{Digest, PeerId, UniqueId},
    schema,
    transport::{AccessKey, decode_message},
};

const CALLER_PROOF: &str = "mosaik 2027-01 caller of a host";
const HOST_PROOF: &str = "mosaik 2027-01 host";
/// The largest request, in bytes. It holds the largest plan.
const REQUEST_BYTES: usize = 256 * 1024;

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
    /// Makes an empty host found its groups of an encoded plan.
    Found {
        founding: UniqueId,
        plan: Bytes,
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
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HostResponse {
    /// The host's status after the request, whether that had an effect or not.
    Status(HostStatus),
    Retiring(Retirement),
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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HostPhase {
    Empty,
    /// Its disk holds shards of this name, and it does not know their founding.
    Occupied,
    Founding {
        id: UniqueId,
        /// True if all its groups are online.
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
pub(super) struct HostCaller {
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

    /// Returns a caller that lacks the service's types.
    pub(super) fn of_operator(node: &Arc<ShardsParts>, name: &str, key: GroupKey) -> Self {
        Self::new(node, node.groups.with_key(key), service_id(&key, &name.into()), name)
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
            HostResponse::Status(status) => Ok(status),
            HostResponse::Retiring(_) => Err(malformed()),
        }
    }

    /// Asks all known hosts for their status, and yields each response as it comes.
    pub(super) fn statuses(
        &self,
    ) -> impl Stream<Item = (PeerId, Result<HostStatus, ClientError>)> + Unpin {
        let ask = |host| async move { (host, self.status_after(host, &HostRequest::Status).await) };
        FuturesUnordered::from_iter(self.pool.peers().into_iter().map(ask))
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

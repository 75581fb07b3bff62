//! An operator's calls. A member describes its types, and a client without them then takes the path of any
//! other.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    functions::Functions,
    groups::{
        Access, CallOutcome, EncodedCall, GroupConfig, GroupKey, Groups, InvalidCall, Kind,
        OnceKey, Quorum,
        replica::format::Format,
        services::clients::{
            ClientHandle,
            connection::{ClientError, MemberContact},
            protocol::{QUERIES, function_id},
        },
    },
    id::GroupId,
    schema::{Fingerprint, Schema},
};

/// The types by which one member of a state machine is called.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallTypes {
    format: Bytes,
    is_strict: bool,
    /// The fingerprint of the function that serves queries.
    fingerprint: Fingerprint,
    pub(crate) commands: MethodTypes,
    pub(crate) queries: MethodTypes,
    /// True for a `#[group_state]`, whose responses are variants named after their methods.
    pub(crate) is_generated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MethodTypes {
    pub(crate) request: Schema,
    pub(crate) response: Schema,
    /// The name and the aliases of each variant of the request.
    pub(crate) names: Vec<Vec<String>>,
}

impl MethodTypes {
    fn new(request: &Schema, response: &Schema) -> Self {
        let names = request.layout().map(|layout| layout.variant_names()).unwrap_or_default();
        Self { request: request.clone(), response: response.clone(), names }
    }
}

impl CallTypes {
    /// Returns `None` for a collection.
    pub(crate) fn of(config: &GroupConfig, functions: &Functions) -> Option<Self> {
        let schemas = (config.profile.schemas)();
        let (fingerprint, [query, answer]) =
            functions.unlisted_types(&function_id(&config.id, QUERIES))?;

        Some(Self {
            format: config.formats.own.encode(),
            is_strict: config.quorum.is_strict(),
            fingerprint,
            commands: MethodTypes::new(&schemas.first()?.1, &schemas.get(1)?.1),
            queries: MethodTypes::new(&query, &answer),
            is_generated: schemas.len() > 2,
        })
    }
}

/// A client with the types that a member has described. An error is a text for the operator.
pub(crate) struct UntypedClient {
    client: Arc<ClientHandle>,
    fingerprint: Fingerprint,
    limit: Duration,
}

impl UntypedClient {
    /// Returns `None` if the types are malformed. `limit` is the time for each call.
    pub(crate) fn new(
        groups: &Groups,
        (id, key): (GroupId, GroupKey),
        types: &CallTypes,
        limit: Duration,
    ) -> Option<Self> {
        let quorum = if types.is_strict { Quorum::Strict(1) } else { Quorum::Elastic };
        let builder = groups.with_key(key).with_quorum(quorum).with_readiness(false);
        let client = builder.connect_untyped(id, Format::decode(&types.format)?);
        Some(Self { client, fingerprint: types.fingerprint, limit })
    }

    pub(crate) async fn execute(
        &self,
        command: Bytes,
        key: Option<&OnceKey>,
    ) -> Result<Bytes, String> {
        let core = &self.client.connection.core;
        let offline = || format!("nothing was applied: {}", core.cause(Access::Write));
        timeout(self.limit, core.online()).await.map_err(|_| offline())?;

        let call = core.submit_once(EncodedCall::One(command), key, Kind::Response);
        let call = call.map_err(|invalid| match invalid {
            InvalidCall::Once(error) => error.to_string(),
            _ => "the command is larger than 8 MiB".into(),
        })?;

        let outcome = core.outcome_within(call, Kind::Response, self.limit).await;
        Err(match outcome.map_err(|_| offline())? {
            CallOutcome::Applied { reply, .. } => {
                return Ok(Bytes::copy_from_slice(reply.as_bytes()));
            }
            CallOutcome::Offline => offline(),
            CallOutcome::NotYet(needs) => core.formats().not_yet(needs).to_string(),
            CallOutcome::Outdated(why) => format!("the member's types are outdated: {why}"),
            CallOutcome::Refused { refusal, .. } => format!("the leader refuses it: {refusal}"),
            CallOutcome::KeyRefused { error, .. } => error.to_string(),
            CallOutcome::Rejected { .. } => "the members refused it; nothing was applied. Check that each argument is valid for its type: the leader's log has the reason".into(),
            CallOutcome::Panicked { message, .. } => {
                format!("it panicked, and changed nothing: {message}")
            }
            CallOutcome::Timeout | CallOutcome::Lost => {
                "the group did not respond in time; it may still be applied".into()
            }
            _ => "it was applied, and its response is lost".into(),
        })
    }

    pub(crate) async fn query(&self, query: Bytes) -> Result<Bytes, String> {
        let connection = &self.client.connection;
        let id = function_id(&connection.core.config().id, QUERIES);
        let caller = &connection.members.encoded_caller(id, self.fingerprint);
        let query = &query;
        let attempt = |member: Arc<MemberContact>, limit| async move {
            caller.call_encoded(member.peer, query.clone(), limit).await.map_err(ClientError::from)
        };

        let answer = timeout(self.limit, connection.read_within(self.limit, attempt)).await;
        match answer {
            Ok(answer) => answer.map_err(|error| error.to_string()),
            Err(_) => Err(connection.core.cause(Access::StrongRead).to_string()),
        }
    }
}

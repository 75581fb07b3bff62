//! A client's reads of collections and its queries: their encoding, and their way to members with other types.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::timeout;

use super::{
    connection::{ClientConnection, ClientError, MemberContact, ReadError, malformed},
    gather::{self, ReadOptions, ReadTarget, WeakReads},
    protocol::{ClientRequest, ClientResponse, ReadResult, ReadTypes},
};
use crate::{
    functions::{CallError, PeerCaller},
    groups::{CallOutcome, MAX_COMMAND_BYTES, RequestRefusal},
    schema::{self, Sent, evolution::Fidelity, sealed},
};

/// The time after which a client checks again whether a member takes gathered reads.
const REGREETING: Duration = Duration::from_secs(10);

/// Runs a command of a collection on a copy of its current state, and returns the response. The
/// error is the outcome that a write would have.
pub(crate) async fn read_collection(
    connection: &Arc<ClientConnection>,
    command: Bytes,
    options: ReadOptions<'_>,
) -> Result<Bytes, CallOutcome> {
    let refused = |refusal| CallOutcome::Refused { index: Default::default(), refusal };
    if command.len() > MAX_COMMAND_BYTES {
        return Err(refused(RequestRefusal::TooLarge));
    }

    let limit = connection.core.config().consensus().query_timeout;
    let attempt = |member: Arc<MemberContact>, limit| {
        try_read_collection(connection, member, &command, options, limit)
    };
    match timeout(limit, connection.read_within(limit, attempt)).await {
        Ok(Ok(response)) => response,
        Ok(Err(ReadError::FoundedAnew)) => Err(refused(RequestRefusal::FoundedAnew)),
        Ok(Err(error)) => {
            let group = connection.core.config().id.fmt_short();
            tracing::info!(%group, ?error, "no member can answer a read");
            Err(CallOutcome::Rejected { index: Default::default() })
        }
        Err(_) => Err(CallOutcome::Offline),
    }
}

/// Makes one attempt. Returns `None` if the member cannot answer in this way, so that the read needs a
/// strong request of its own.
async fn read_gathered(
    connection: &Arc<ClientConnection>,
    member: &MemberContact,
    types: ReadTypes,
    read: &Bytes,
    options: ReadOptions<'_>,
    limit: Duration,
) -> Result<Option<Bytes>, ClientError> {
    let mut result: ReadResult = None;
    if member.status.read_types == Some(types) {
        let target =
            ReadTarget { member: member.peer, types, is_weak: options.weak.is_some(), limit };
        result = gather::read(connection, target, read.clone(), options.may_be_slow).await?;
    } else if member.greeted_at.elapsed() > REGREETING {
        let (owned, known) = (connection.clone(), member.clone());
        connection
            .core
            .tasks()
            .spawn("groups.greeting", async move { owned.refresh_source(&known).await });
    }

    let (version, response) = result.unzip();
    if let Some(seen) = options.weak {
        *seen.lock() = version;
    }
    Ok(response)
}

/// Like [`ClientConnection::call`] for a query, which shares a request with others if the member has these types.
pub(crate) async fn read_query<Req: Sent + Clone, Res: Sent>(
    connection: &Arc<ClientConnection>,
    (caller, types): &(PeerCaller<Req, Res, ()>, ReadTypes),
    query: &Req,
    weak: Option<&WeakReads>,
    limit: Duration,
) -> Result<Res, ReadError> {
    let zone = connection.core.config().zone;
    let encoded = sealed::within(zone, || schema::encode_sent(query));
    let encoded = &encoded.map_err(ReadError::Encoding)?;

    let attempt = |member: Arc<MemberContact>, limit| async move {
        member.check_version()?;
        let options = ReadOptions { weak, may_be_slow: false };
        match read_gathered(connection, &member, *types, encoded, options, limit).await? {
            Some(result) => sealed::within(zone, || schema::decode(&result))
                .map_err(|error| CallError::<()>::Decode(error).into()),
            None => Ok(Box::pin(caller.call(member.peer, query.clone(), limit)).await?),
        }
    };
    connection.read_within(limit, attempt).await
}

async fn try_read_collection(
    connection: &Arc<ClientConnection>,
    member: Arc<MemberContact>,
    command: &Bytes,
    options: ReadOptions<'_>,
    limit: Duration,
) -> Result<Result<Bytes, CallOutcome>, ClientError> {
    let peer = member.peer;
    let known = connection.format().filter(|format| !format.may_refuse());
    let format = match known {
        Some(format) => format,
        None => Box::pin(connection.greet(peer)).await?.format,
    };
    if let Some(refusal) = &format.refusal {
        return Ok(Err(refusal.clone()));
    }

    let agreed = match format.down().map(|down| down.commands([command], Fidelity::Lossless)) {
        Some(Ok(commands)) => commands.concat().into(),
        Some(Err(error)) => return Ok(Err(CallOutcome::NotYet(error.needs()))),
        None => command.clone(),
    };

    let types = ReadTypes::Collection(format.agreed);
    let response = match read_gathered(connection, &member, types, &agreed, options, limit).await? {
        Some(response) => Ok(ClientResponse::Read(Some(response))),
        None => {
            let request = ClientRequest::Read { format: format.agreed, command: agreed };
            Box::pin(connection.request(peer, &request, limit)).await
        }
    };
    let response = match response {
        Ok(ClientResponse::Read(response)) => response.ok_or_else(malformed)?,
        Ok(_) => return Err(ClientError::Offline),
        Err(ClientError::Request(refusal)) => {
            return Ok(Err(CallOutcome::Refused { index: Default::default(), refusal }));
        }
        Err(error) => return Err(error),
    };

    Ok(match format.up().map(|up| up.reply(&[command], &response)) {
        Some(Ok(own)) => Ok(Bytes::copy_from_slice(own.as_bytes())),
        Some(Err(error)) => Err(CallOutcome::Outdated(error.to_string().into())),
        None => Ok(response),
    })
}

//! The responses to an operator's recovery, upgrade, acceptance of results, backup, restore or write.

use std::{fmt::Display, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use tokio::{
    io::{AsyncReadExt, DuplexStream},
    sync::{Mutex, watch},
    time::timeout,
};

use super::Feed;
use crate::{
    groups::{
        Access, BackupError, CallAbort, CallOutcome, Consistency, EncodedCall, KeptResponses, Kind,
        MAX_COMMAND_BYTES, MemberState, OperateError, Operation,
        commands::{
            backup::{self, encode_backup},
            scrub, time_reset,
            upkeep::{self, UpkeepRequest},
        },
        member::{content::RowWrite, full::FullCause},
        services::outbox::{CursorError, Outboxes},
    },
    id::PeerId,
    inspect::{
        CursorChange, FailureKind, InspectRefusal,
        protocol::{CHUNK_BYTES, GroupOperation, InspectResponse, WORKING_PAUSE},
    },
    util::fmt::shown,
};

/// The time for which a write that was sent is awaited.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The bytes of a backup that the group has committed, and their total.
type RestoreProgress = Option<(u64, u64)>;

/// Admits an operation, and returns its responses. It runs while they are polled.
pub(super) fn start(
    member: Arc<MemberState>,
    operator: PeerId,
    operation: GroupOperation,
    upload: Option<DuplexStream>,
) -> Result<Feed, InspectRefusal> {
    let is_allowed = match operation {
        GroupOperation::Write => member.config().zone.is_none(),
        GroupOperation::Backup { .. }
        | GroupOperation::Restore
        | GroupOperation::SetFrozen(true) => backup::has_backups(&member),
        _ => true,
    };
    if !is_allowed {
        return Err(InspectRefusal::InTrustZone);
    }
    if member.is_observer() && !matches!(operation, GroupOperation::Backup { .. }) {
        return Err(failed("this member only reads; ask another one"));
    }

    let name = member.config().title.name.clone();
    let (progress, shown) = watch::channel(None);
    let (request, work) = match (operation, upload) {
        (GroupOperation::Recover, _) => ("a recovery", operate(member, Operation::Recover).boxed()),
        (GroupOperation::Upgrade, _) => ("the switch", operate(member, Operation::Upgrade).boxed()),
        (GroupOperation::AcceptResults, _) => {
            ("that the new results are accepted", operate(member, Operation::AcceptResults).boxed())
        }
        (GroupOperation::ResetTime, _) => ("a reset of the time", reset_time(member).boxed()),
        (GroupOperation::RaiseTokens { above }, _) => {
            ("higher tokens", raise_tokens(member, above).boxed())
        }
        (GroupOperation::Scrub(responses), _) => ("a scrub", scrub(member, responses).boxed()),
        (GroupOperation::SetFrozen(true), _) => ("a freeze", set_frozen(member, true).boxed()),
        (GroupOperation::SetFrozen(false), _) => {
            ("the end of a freeze", set_frozen(member, false).boxed())
        }
        (GroupOperation::Backup { is_local }, _) => ("a backup", backup(member, is_local).boxed()),
        // The restore checks this too, but only after the upload.
        (GroupOperation::Restore, _) if !member.origin().is_new() => {
            return Err(BackupError::NotNew.into());
        }
        (GroupOperation::Restore, Some(upload)) => {
            ("a restore", restore(member, upload, progress).boxed())
        }
        (GroupOperation::Write, Some(upload)) => ("a write", write(member, upload).boxed()),
        (_, None) => return Err(failed("the request lacks its upload")),
    };

    tracing::info!("{name}: the operator {} requests {request}", operator.fmt_short());
    Ok(with_keep_alive(work, shown))
}

/// Returns [`InspectResponse::Working`] for as long as `work` runs, and then its responses.
fn with_keep_alive(
    work: BoxFuture<'static, Result<Feed, InspectRefusal>>,
    progress: watch::Receiver<RestoreProgress>,
) -> Feed {
    let responses = stream::unfold(Some((work, progress)), |state| async move {
        let (mut work, progress) = state?;
        Some(match timeout(WORKING_PAUSE, &mut work).await {
            Ok(Ok(feed)) => (feed, None),
            Ok(Err(refusal)) => (once(InspectResponse::Refused(refusal)), None),
            Err(_) => {
                let working = InspectResponse::Working(*progress.borrow());
                (once(working), Some((work, progress)))
            }
        })
    });
    responses.flatten().boxed()
}

fn once(response: InspectResponse) -> Feed {
    stream::iter([response]).boxed()
}

fn failed(error: impl Display) -> InspectRefusal {
    InspectRefusal::failed(error)
}

async fn operate(member: Arc<MemberState>, operation: Operation) -> Result<Feed, InspectRefusal> {
    member.operate(operation).await?;
    Ok(once(InspectResponse::Done))
}

pub(super) async fn cursors(
    member: Arc<MemberState>,
    operator: PeerId,
    outbox: &str,
    change: Option<(String, CursorChange)>,
) -> Result<InspectResponse, InspectRefusal> {
    if let Some((subscriber, change)) = &change {
        if member.config().zone.is_some() {
            return Err(InspectRefusal::InTrustZone);
        }
        tracing::info!(
            subscriber = shown(subscriber.clone()),
            ?change,
            "{}: the operator {} requests a change of a cursor",
            member.config().title.name,
            operator.fmt_short()
        );
    }

    let outbox = member
        .service::<Outboxes>()
        .all()
        .into_iter()
        .find(|candidate| candidate.name() == outbox)
        .ok_or(InspectRefusal::NotFound)?;

    let cursors = outbox.cursors(member, change).await.map_err(|error| {
        let kind = match error {
            CursorError::Offline(_) => FailureKind::Offline,
            CursorError::Interrupted(_) => FailureKind::Interrupted,
            CursorError::UnknownName | CursorError::UnknownOffset => FailureKind::Other,
        };
        InspectRefusal::Failed(error.to_string(), kind)
    })?;
    let skipped = cursors.iter().map(|cursor| cursor.skipped.clone()).collect();
    Ok(InspectResponse::Cursors(cursors, skipped))
}

async fn reset_time(member: Arc<MemberState>) -> Result<Feed, InspectRefusal> {
    time_reset::reset(&member, None).await?;
    Ok(once(InspectResponse::Done))
}

async fn raise_tokens(member: Arc<MemberState>, above: u64) -> Result<Feed, InspectRefusal> {
    time_reset::raise_tokens(&member, above).await?;
    Ok(once(InspectResponse::Done))
}

async fn scrub(member: Arc<MemberState>, responses: KeptResponses) -> Result<Feed, InspectRefusal> {
    Ok(once(InspectResponse::Scrubbed(scrub::scrub(&member, responses).await?)))
}

async fn set_frozen(member: Arc<MemberState>, is_frozen: bool) -> Result<Feed, InspectRefusal> {
    if is_frozen {
        backup::ensure_restored(&member).map_err(failed)?;
    }
    upkeep::request(&member, UpkeepRequest::SetFrozen(is_frozen)).await?;
    Ok(once(InspectResponse::Done))
}

pub(super) fn read_state(
    member: Arc<MemberState>,
    path: String,
    scan: Arc<Mutex<()>>,
) -> Result<Feed, InspectRefusal> {
    if member.config().zone.is_some() {
        return Err(InspectRefusal::InTrustZone);
    }

    let schema = member.config().schemas().find(|(role, _)| role == "state");
    let (_, schema) = schema
        .ok_or_else(|| failed("only a `#[group_state]` has a schema of its state; use a query"))?;

    let work = async move {
        let scanning = scan.lock_owned().await;
        let state = backup::own_state(&member).await.map_err(failed)?;
        let select = move || {
            let _scanning = scanning;
            schema.select(&state, &path).map(|part| part.to_string()).map_err(failed)
        };
        let part = member
            .tasks()
            .blocking("inspect.state", select)
            .await
            .ok_or(InspectRefusal::NotFound)??;
        Ok(once(InspectResponse::State(part)))
    };
    Ok(with_keep_alive(work.boxed(), watch::channel(None).1))
}

async fn backup(member: Arc<MemberState>, is_local: bool) -> Result<Feed, InspectRefusal> {
    let consistency = if is_local { Consistency::Weak } else { Consistency::Strong };
    let (index, backup) = encode_backup(&member, consistency).await?;
    let start = InspectResponse::Backup { index: index.0, bytes: backup.len as u64 };
    let chunks = backup.in_chunks(CHUNK_BYTES).map(|chunk| match chunk {
        Ok(chunk) => InspectResponse::Chunk(chunk),
        Err(error) => InspectResponse::Refused(failed(error)),
    });
    Ok(once(start).chain(chunks).boxed())
}

async fn restore(
    member: Arc<MemberState>,
    upload: DuplexStream,
    progress: watch::Sender<RestoreProgress>,
) -> Result<Feed, InspectRefusal> {
    let publish = |bytes, total| _ = progress.send_replace(Some((bytes as u64, total as u64)));
    backup::restore(&member, upload, &publish).await?;
    let last = InspectResponse::Working(*progress.borrow());
    Ok(stream::iter([last, InspectResponse::Done]).boxed())
}

async fn write(member: Arc<MemberState>, upload: DuplexStream) -> Result<Feed, InspectRefusal> {
    let content = member.collection().ok_or(InspectRefusal::NotFound)?.clone();
    let too_large = || failed("the entry is larger than 8 MiB; nothing was written");
    let mut bytes = Vec::new();
    upload.take(MAX_COMMAND_BYTES as u64 + 1).read_to_end(&mut bytes).await.map_err(failed)?;
    if bytes.len() > MAX_COMMAND_BYTES {
        return Err(too_large());
    }

    let encode = move || content.command(&RowWrite::decode(&bytes).ok_or("it is malformed")?);
    let command = member.tasks().blocking("inspect.write", encode).await;
    let command = command.ok_or_else(|| failed("its type panics at the value"))?.map_err(failed)?;

    let call = member.submit(EncodedCall::One(command.encoded), Kind::Execute);
    let outcome =
        member.outcome_within(call.map_err(|_| too_large())?, Kind::Execute, WRITE_TIMEOUT);
    let outcome = outcome.await.map_err(|abort| match abort {
        CallAbort::QueueFull => InspectRefusal::Busy,
        CallAbort::Ended => OperateError::GroupTerminated.into(),
    })?;

    match outcome {
        CallOutcome::Applied { index, reply } => match command.unchanged {
            Some(reason) if reply.as_bytes() == [0] => Err(failed(reason)),
            _ => Ok(once(InspectResponse::Written { version: index.0 })),
        },
        CallOutcome::NotYet(needs) => Err(failed(member.formats().not_yet(needs))),
        CallOutcome::Refused { refusal, .. } => {
            Err(failed(format!("nothing was written: {refusal}")))
        }
        CallOutcome::Offline => {
            let reason = format!("nothing was written: {}", member.cause(Access::Write));
            Err(InspectRefusal::Failed(reason, FailureKind::Offline))
        }
        CallOutcome::Full { .. } => {
            let cause = FullCause::of(&member);
            Err(failed(format!("the collection is full, and nothing was written: {cause}")))
        }
        CallOutcome::Rejected { .. } | CallOutcome::Panicked { .. } => {
            Err(failed("the members refused it; nothing was written. The leader's log says why"))
        }
        _ => {
            let reason = "the collection did not respond in time; it may still be written";
            Err(InspectRefusal::Failed(reason.into(), FailureKind::Interrupted))
        }
    }
}

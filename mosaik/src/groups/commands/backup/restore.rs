//! Restores a backup into a new group, through its log.

use std::{fmt::Display, io, sync::Arc};

use bytes::Bytes;
use tokio::{io::AsyncRead, time::timeout};

use super::{
    context_of, encrypted,
    file::{BackupContent, BackupFile, BackupFrame, ENCRYPTED_VERSION, check_size},
    has_backups, node_with, unreadable,
};
use crate::{
    groups::{
        Access, BackupError, Consistency, GroupConfig, Index, MemberState, OperateError,
        commands::{proposer::log_backup_part, time_reset::continue_from},
        consensus::raft::{RaftNode, transmission_limit},
        replica::{
            format::{Format, LogFormats},
            state::{
                FrozenReplica, LogTime, Replica, ServiceState, StartState, retained::apply_log,
            },
        },
        storage::{Spool, SpoolPurpose},
    },
    util::{
        blob::{Blob, BlobSlice, Concatenation},
        state_writer::StateWriter,
    },
};

/// The state in a backup.
struct BackupState {
    index: Index,
    format: Arc<Format>,
    bytes: Concatenation,
    services: ServiceState,
    time: LogTime,
}

fn new_replica(core: &MemberState) -> Result<Replica, BackupError> {
    Ok(core.replica_factory.get().ok_or(BackupError::GroupTerminated)?())
}

fn new_spool(core: &MemberState) -> Spool {
    Spool::new(context_of(core).store.clone(), SpoolPurpose::Scratch)
}

/// Runs work on a thread that may block.
async fn blocking<T: Send + 'static>(
    core: &Arc<MemberState>,
    work: impl FnOnce(&MemberState) -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    let member = core.clone();
    let done = core.tasks().blocking("groups.restore", move || work(&member)).await;
    done.ok_or(BackupError::GroupTerminated)?
}

/// Like [`blocking`], and returns what the work writes. A member on disk has that in a file.
async fn spooled(
    core: &Arc<MemberState>,
    write: impl FnOnce(&MemberState, &mut dyn StateWriter) -> Result<(), BackupError> + Send + 'static,
) -> Result<Blob, BackupError> {
    let member = core.clone();
    let filled = new_spool(core).fill(core.tasks(), move |out| write(&member, out));
    let filled = core.tasks().until_cancelled(Box::pin(filled)).await.flatten();
    filled.ok_or(BackupError::GroupTerminated)?.map_err(io::Error::other)?
}

/// Returns the plain backup in a file, if this group may restore it.
async fn decode(core: &Arc<MemberState>, frame: BackupFrame) -> Result<BackupFile, BackupError> {
    let binding = encrypted::binding(core.config());
    if frame.version() != ENCRYPTED_VERSION {
        encrypted::admit_plain(&context_of(core).encryption, binding)?;
        return blocking(core, |_| BackupFile::decode(frame)).await;
    }

    let plain = spooled(core, move |core, out| {
        encrypted::decrypt(&frame, &context_of(core).encryption, binding, out)
    });
    let plain = plain.await?;
    blocking(core, |core| {
        BackupFile::decode(encrypted::admit_decrypted(plain, &context_of(core).encryption)?)
    })
    .await
}

/// Returns the state of a backup that begins in this format. It applies the backup's log, if there is one.
async fn state_of(
    core: &Arc<MemberState>,
    BackupFile { content, body, .. }: BackupFile,
    format: Arc<Format>,
) -> Result<BackupState, BackupError> {
    if let BackupContent::State(index) = content {
        let (services, time) = Default::default();
        return Ok(BackupState { index, format, bytes: body, services, time });
    }

    let apply = move |core: &MemberState| {
        state_after(new_replica(core)?.with_base(format), body.slice()).map(Box::new)
    };
    let applied = blocking(core, apply).await?;
    let index = applied.applied().index();
    let format = applied.format().clone();
    let services = applied.services();
    let time = applied.log_time();

    let bytes = spooled(core, move |_, out| {
        applied.machine().encode_into(out).map_err(|error| log_error(&error))
    });
    Ok(BackupState { index, format, bytes: bytes.await?.into(), services, time })
}

/// Returns a backup's state in the agreed format. It runs the user's code, and may block.
fn convert(
    core: &MemberState,
    BackupState { index, format, bytes: mut state, mut services, .. }: BackupState,
    LogFormats { binding: to, generation, .. }: &LogFormats,
) -> Result<StartState, BackupError> {
    let declared = &core.config().formats;
    if format.id() != to.agreed.id() {
        services.keys.switch(&format, &to.agreed, declared);
    }

    let own = declared.own.id();
    let from = declared.bind(&format).expect("the format has been checked or applied");
    let awaited = core.config().awaited_backup.as_ref();
    if awaited.is_some_and(|awaited| !awaited.may_migrate) && from.earlier != to.earlier {
        return Err(BackupError::State(
            "only a backup that was made with --final can be migrated".into(),
        ));
    }

    if declared.own.has_hook && to.agreed.id() == own && format.id() != own {
        let upgraded = new_replica(core)?.upgrade_state(&format, &whole(&state)?);
        state = upgraded.map_err(|error| BackupError::State(error.to_string()))?.into();
    } else if from.up.is_some() || to.down.is_some() || from.earlier != to.earlier {
        state =
            declared.convert_state(whole(&state)?, &from, to).map_err(BackupError::State)?.into();
    }

    if let Some(filter) = awaited.and_then(|awaited| awaited.filter.as_ref()) {
        let filtered = match to.agreed.id() == own {
            true => filter(&whole(&state)?),
            false => Err("the members have different types; run one program on all".into()),
        };
        state = filtered.map_err(BackupError::State)?.into();
    }

    check_size(state.len() as u64, core.config().consensus().transfer_limit())?;
    if declared.values_of(to).checks_state()
        && !new_replica(core)?.state_passes_trial(&to.agreed, state.slice())
    {
        declared.check_state(to, &whole(&state)?).map_err(unreadable)?;
    }
    Ok(StartState::of_backup((index, state, services), to.agreed.version(), *generation)?)
}

fn whole(bytes: &Concatenation) -> io::Result<Bytes> {
    Ok(bytes.slice().to_cow()?.into_owned().into())
}

/// A backup names a list even if the program that made it has read that as a set, and shows no sign of it.
fn format_of_file(config: &GroupConfig, file: &BackupFile) -> Option<Arc<Format>> {
    let named = file.format.as_ref()?;
    match config.formats.find(file.machine) {
        Some(own) if own.only_adds_sets_to(named) => {
            tracing::warn!(group = %config.id.fmt_short(), "{} reads a stored list as a set; only the backup keeps its duplicates and order", config.title.name);
            Some(own.clone())
        }
        _ => Some(named.clone()),
    }
}

/// Restores a backup. `progress` gets the bytes that the group has committed, and their total.
pub(crate) async fn restore(
    core: &Arc<MemberState>,
    reader: impl AsyncRead + Unpin,
    progress: &(dyn Fn(usize, usize) + Sync),
) -> Result<(), BackupError> {
    if context_of(core).encryption.is_confidential && !has_backups(core) {
        return Err(BackupError::InTrustZone);
    }

    let read =
        BackupFrame::read(reader, core.config().consensus().transfer_limit(), new_spool(core));
    let frame = core.tasks().until_cancelled(Box::pin(read)).await;
    let frame = frame.ok_or(BackupError::GroupTerminated)??;
    restore_file(core, frame, progress).await
}

async fn restore_file(
    core: &Arc<MemberState>,
    frame: BackupFrame,
    progress: &(dyn Fn(usize, usize) + Sync),
) -> Result<(), BackupError> {
    let file = decode(core, frame).await?;
    let named = format_of_file(core.config(), &file);
    let format = core.config().check_format(file.machine, named, || None)?;

    let node = core.tasks().until_cancelled(node_with(core, Consistency::Strong)).await;
    let node = node.ok_or(BackupError::GroupTerminated)??;
    let log = core.formats().log().ok_or_else(|| BackupError::offline(core))?;

    let state = state_of(core, file, format).await?;
    let time = state.time;
    let backup = blocking(core, move |core| convert(core, state, &log).map(Arc::new)).await?;

    let restored =
        core.tasks().until_cancelled(replicate(core, &node, &backup, time, progress)).await;
    restored.ok_or(BackupError::GroupTerminated)?
}

async fn replicate(
    core: &Arc<MemberState>,
    node: &RaftNode,
    backup: &Arc<StartState>,
    time: LogTime,
    progress: &(dyn Fn(usize, usize) + Sync),
) -> Result<(), BackupError> {
    if !core.origin().is_new() {
        return Err(BackupError::NotNew);
    }

    continue_from(core, time).await.map_err(|error| match error {
        OperateError::Unsuitable(..) => {
            BackupError::State(format!("the backup's time was reset, and {error}"))
        }
        _ => BackupError::offline(core),
    })?;

    let applied = log_parts(core, node, backup, progress);
    let mut seen = core.conditions().subscribe();
    let term = node.current_view().term;
    tokio::select! {
        _ = timeout(core.limit() + transmission_limit(backup.size()), applied) => {}
        _ = seen.wait_for(|seen| !seen.serves(Access::Call) || seen.term > term) => {}
    }

    match core.origin() {
        origin if origin.restored == Some(backup.digest()) => Ok(()),
        origin if origin.is_new() => Err(BackupError::Interrupted),
        _ => Err(BackupError::NotNew),
    }
}

/// Has the leader log a backup, and waits until it is applied here. Returns early if that fails.
async fn log_parts(
    core: &Arc<MemberState>,
    node: &RaftNode,
    backup: &Arc<StartState>,
    progress: &(dyn Fn(usize, usize) + Sync),
) {
    let mut last = Index::zero();
    let mut sent = 0;
    for number in 0..backup.part_count() {
        let state = backup.clone();
        // The store has logged a failed read.
        let Ok(part) = blocking(core, move |_| Ok(state.part(number)?)).await else { return };
        sent += part.len();
        match log_backup_part(core, node, part).await {
            Ok(index) => last = index,
            Err(error) => {
                tracing::info!(group = %core.config().id.fmt_short(), %error, "a restore is interrupted");
                return;
            }
        }
        progress(sent.min(backup.size()), backup.size());
    }

    let mut applied = core.applied_watch().subscribe();
    let _ = applied.wait_for(|applied| applied.end().index() >= last).await;
}

/// Applies the log of a backup.
fn state_after(replica: Replica, log: BlobSlice<'_>) -> Result<FrozenReplica, BackupError> {
    let (snapshot, entries) = BackupFile::decode_log(log)?;
    let snapshot = (!snapshot.is_empty()).then_some(snapshot);
    apply_log(replica, snapshot, &entries).map_err(|error| log_error(&error))
}

fn log_error(error: &dyn Display) -> BackupError {
    BackupError::State(format!("its log cannot be applied: {error}"))
}

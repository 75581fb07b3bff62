//! Backs up the state of a running group, and restores it into a new one through the log.

mod encrypted;
mod file;
#[cfg(feature = "cli")]
pub(crate) mod offline;
mod verify;

use std::{
    fmt::Display,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

use self::{
    file::{BackupContent, BackupFile, BackupFrame, check_size},
    verify::verify_state,
};
use super::{proposer::log_backup_part, reads::catch_up_with_log, time_reset::continue_from};
use crate::groups::{
    Access, Consistency, Encryption, GroupCaller, GroupConfig, Index, MemberState, OperateError,
    consensus::raft::{RaftNode, transmission_limit},
    replica::{
        format::{Format, LogFormats},
        state::{self, LogTime, Replica, ServiceState, StartState, retained::apply_log},
    },
    types::error::backup::BackupError,
};

const NO_STATE: &str = "this member has no current state; try again";

/// The encryption of a member's node. It is set when the member is created.
#[derive(Default)]
pub(crate) struct BackupEncryption(pub(crate) OnceLock<Encryption>);

fn encryption_of(core: &MemberState) -> &Encryption {
    core.service::<BackupEncryption>().0.get().expect("it is set when the member is created")
}

/// Returns false if a backup of the group would show the values of its zone.
pub(crate) fn has_backups(core: &MemberState) -> bool {
    core.config().zone.is_none() || encryption_of(core).protects_zones()
}

pub(crate) async fn write(
    core: &Arc<MemberState>,
    mut writer: impl AsyncWrite + Unpin,
    consistency: Consistency,
) -> Result<Index, BackupError> {
    let (index, parts) = encode_backup(core, consistency).await?;
    for part in parts {
        writer.write_all(&part).await?;
    }
    writer.flush().await?;
    Ok(index)
}

/// Returns the index of a new backup, and its bytes in three parts.
pub(crate) async fn encode_backup(
    core: &Arc<MemberState>,
    consistency: Consistency,
) -> Result<(Index, [Bytes; 3]), BackupError> {
    if !has_backups(core) {
        return Err(BackupError::InTrustZone);
    }
    if consistency == Consistency::Strong && ensure_restored(core).is_err() {
        // It may only be behind a group that has its state.
        node_with(core, consistency).await?;
    }
    ensure_restored(core).map_err(BackupError::State)?;

    let was_exact = core.serves(Access::OwnResults);
    let replacements = core.results().read(|state| state.confirmation.replacements());
    let snapshot = core.tasks().until_cancelled(encode_snapshot(core, consistency)).await;
    let snapshot = snapshot.ok_or(BackupError::GroupTerminated)??;
    let (index, version, state, has_services) =
        state::machine_state(&snapshot).map_err(|error| BackupError::State(error.to_string()))?;
    if consistency == Consistency::Strong && !(was_exact && core.serves(Access::OwnResults)) {
        verify_state(core, index, replacements).await?;
    }

    // Without a quorum, the state may still wait for its migration.
    let format = format_of(core, &snapshot, version).ok_or(BackupError::Offline)?;

    // A local backup rescues what there is.
    if consistency == Consistency::Strong && !core.config().is_collection() {
        check_readable(core, format.clone(), state.clone()).await?;
    }

    // Deadlines and offsets need the time that the snapshot holds.
    let has_times = core.config().has_outbox
        || core.collection().is_some_and(|content| content.has_deadlines());
    let (content, body) = match has_services || has_times {
        true => (BackupContent::Log, BackupFile::encode_log(Some(&snapshot), &[])),
        false => (BackupContent::State(index), state),
    };

    let machine = format.machine;
    let file = BackupFile { machine, format: Some(format), content, body }.encode().await;
    let binding = encrypted::binding(core.config());
    Ok((index, encrypted::encrypt(file, encryption_of(core), binding).await))
}

/// Encodes the state of the Raft node, or for a weak backup that of a tailing reader.
async fn encode_snapshot(
    core: &Arc<MemberState>,
    consistency: Consistency,
) -> Result<Bytes, BackupError> {
    let encoded = if consistency != Consistency::Strong
        && let Some(frozen) = core.reader().freeze().await
    {
        let encode = move || frozen.encode().map(|snapshot| snapshot.to_bytes());
        core.tasks().blocking("groups.backup", encode).await
    } else {
        node_with(core, consistency).await?.encode_state().await
    };

    encoded
        .ok_or(BackupError::Offline)?
        .map_err(|error| BackupError::State(format!("the state cannot be encoded: {error}")))
}

/// Fails if this program's types cannot read a state in this format.
async fn check_readable(
    core: &GroupCaller,
    format: Arc<Format>,
    state: Bytes,
) -> Result<(), BackupError> {
    let declared = core.config().formats.clone();
    let check = move || declared.check_state(&declared.bind(&format).ok()?, &state).err();
    match core.tasks().blocking("groups.backup", check).await.flatten() {
        Some(error) => Err(unreadable(error)),
        None => Ok(()),
    }
}

/// Returns the encoded state in this program's types. A member that is offline returns its own copy.
pub(crate) async fn own_state(core: &Arc<MemberState>) -> Result<Bytes, String> {
    let consistency =
        if core.serves(Access::Call) { Consistency::Strong } else { Consistency::Weak };
    let node = node_with(core, consistency).await.or(Err(NO_STATE))?;
    ensure_restored(core)?;
    let snapshot = node.encode_state().await.ok_or(NO_STATE)?.map_err(|error| error.to_string())?;

    let member = core.clone();
    let convert = move || in_own_types(&member, &snapshot);
    core.tasks().blocking("groups.state", convert).await.ok_or(NO_STATE)?
}

/// Returns the state of a snapshot in this program's types. It runs the user's code, and may block.
fn in_own_types(core: &GroupCaller, snapshot: &Bytes) -> Result<Bytes, String> {
    let (_, version, state, _) =
        state::machine_state(snapshot).map_err(|error| error.to_string())?;
    let format = format_of(core, snapshot, version);

    let declared = &core.config().formats;
    let from = format.and_then(|format| declared.bind(&format).ok());
    let (from, to) = from.zip(declared.bind(&declared.own).ok()).ok_or(NO_STATE)?;
    declared.convert_state(state, &from, &to)
}

/// Fails while the group awaits its restore. Its backup would replace the file that it waits for.
pub(crate) fn ensure_restored(core: &MemberState) -> Result<(), String> {
    core.refusal(Access::WeakRead).map_or(Ok(()), Err)
}

/// Returns the format of a snapshot of this version from the member's log.
fn format_of(core: &GroupCaller, snapshot: &[u8], version: u32) -> Option<Arc<Format>> {
    let base = core.formats().log().map(|log| log.base);
    let mut unlogged = base.into_iter().chain(core.config().formats.all().cloned());
    state::logged_format(snapshot).or_else(|| unlogged.find(|format| format.version() == version))
}

/// Returns a backup's state in the agreed format, and its time. It runs the user's code, and may block.
fn convert(
    core: &MemberState,
    BackupFile { content, body, .. }: BackupFile,
    mut format: Arc<Format>,
    LogFormats { binding: to, generation, .. }: &LogFormats,
) -> Result<(StartState, LogTime), BackupError> {
    let replica =
        || Ok::<_, BackupError>(core.replica_factory.get().ok_or(BackupError::GroupTerminated)?());
    let (index, state, mut services, time) = match content {
        BackupContent::State(index) => (index, body, ServiceState::default(), LogTime::default()),
        BackupContent::Log => {
            let applied = state_after(replica()?.with_base(format), body)?;
            let state = applied.machine().encode().map_err(|error| log_error(&error))?;
            format = applied.format().clone();
            (applied.applied().index(), state, applied.services(), applied.log_time())
        }
    };

    let declared = &core.config().formats;
    if format.id() != to.agreed.id() {
        services.keys.switch(&format, &to.agreed, declared);
    }
    let own = declared.own.id();
    let state = if declared.own.has_hook && to.agreed.id() == own && format.id() != own {
        replica()?.upgrade_state(&format, &state).map_err(|error| error.to_string())
    } else {
        let from = declared.bind(&format).expect("the format has been checked or applied");
        declared.convert_state(state, &from, to)
    };
    let state = state.map_err(BackupError::State)?;

    check_size(state.len() as u64, core.config().consensus().transfer_limit())?;
    declared.check_state(to, &state).map_err(unreadable)?;
    Ok((StartState::of_backup((index, state, services), to.agreed.version(), *generation), time))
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
    if encryption_of(core).is_confidential && !has_backups(core) {
        return Err(BackupError::InTrustZone);
    }

    let frame = BackupFrame::read(reader, core.config().consensus().transfer_limit()).await?;
    restore_file(core, frame, progress).await
}

async fn restore_file(
    core: &Arc<MemberState>,
    frame: BackupFrame,
    progress: &(dyn Fn(usize, usize) + Sync),
) -> Result<(), BackupError> {
    let member = core.clone();
    let decode = move || {
        let binding = encrypted::binding(member.config());
        BackupFile::decode(encrypted::decrypt(frame, encryption_of(&member), binding)?)
    };
    let file = core.tasks().blocking("groups.restore", decode).await;
    let file = file.ok_or(BackupError::GroupTerminated)??;

    let named = format_of_file(core.config(), &file);
    let format = core.config().check_format(file.machine, named, || None)?;

    let node = core.tasks().until_cancelled(node_with(core, Consistency::Strong)).await;
    let node = node.ok_or(BackupError::GroupTerminated)??;
    let log = core.formats().log().ok_or(BackupError::Offline)?;

    let member = core.clone();
    let prepared =
        core.tasks().blocking("groups.restore", move || convert(&member, file, format, &log));
    let (backup, time) = prepared.await.ok_or(BackupError::GroupTerminated)??;

    let restored =
        core.tasks().until_cancelled(replicate(core, &node, &backup, time, progress)).await;
    restored.ok_or(BackupError::GroupTerminated)?
}

async fn replicate(
    core: &Arc<MemberState>,
    node: &RaftNode,
    backup: &StartState,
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
        _ => BackupError::Offline,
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
    core: &MemberState,
    node: &RaftNode,
    backup: &StartState,
    progress: &(dyn Fn(usize, usize) + Sync),
) {
    let mut last = Index::zero();
    let mut sent = 0;
    for part in backup.parts() {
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

/// Returns the Raft node once it has a state: if `Strong`, with all commands acknowledged so far.
async fn node_with(
    core: &Arc<MemberState>,
    consistency: Consistency,
) -> Result<Arc<RaftNode>, BackupError> {
    let found = async {
        if consistency == Consistency::Strong {
            let barrier = catch_up_with_log(core).await?;
            return core.node().filter(|node| barrier.covers(core, node.applied().cursor.index()));
        }

        let applied = || core.node().filter(|node| node.applied().entry.is_some());
        core.conditions().subscribe().wait_for(|_| applied().is_some()).await.ok()?;
        applied()
    };

    let found = timeout(core.config().consensus().query_timeout, found);
    found.await.ok().flatten().ok_or(BackupError::Offline)
}

/// Applies the log of a backup.
fn state_after(replica: Replica, log: Bytes) -> Result<state::FrozenReplica, BackupError> {
    let malformed = BackupError::Damaged("its log is malformed");
    let (snapshot, entries) = BackupFile::decode_log(log).ok_or(malformed)?;
    apply_log(replica, snapshot.as_deref(), &entries).map_err(|error| log_error(&error))
}

fn unreadable(error: String) -> BackupError {
    BackupError::State(format!("this program's types cannot read the state: {error}"))
}

fn log_error(error: &dyn Display) -> BackupError {
    BackupError::State(format!("its log cannot be applied: {error}"))
}

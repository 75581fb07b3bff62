//! Backs up the state of a running group, and restores it into a new one through the log.

mod encrypted;
pub(crate) mod error;
mod file;
#[cfg(feature = "cli")]
pub(crate) mod offline;
mod restore;
mod verify;

use std::{
    io,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures::TryStreamExt;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    time::timeout,
};

use self::{
    file::{BackupContent, BackupFile},
    verify::verify_state,
};
pub(crate) use self::{
    file::{PART_MAGIC, check_magic},
    restore::restore,
};
use super::reads::catch_up_with_log;
use crate::{
    groups::{
        Access, BackupError, Consistency, DiskStore, Encryption, GroupCaller, Index, MemberState,
        consensus::raft::{RaftNode, SnapshotError, StateError},
        replica::{format::Format, state},
    },
    util::{
        blob::{Blob, BlobSlice, ByteStream},
        rope::RopeBuilder,
    },
};

const NO_STATE: &str = "this member has no current state; try again";

/// What the backups of a member need of its node.
pub(crate) struct BackupContext {
    pub(crate) encryption: Encryption,
    /// Holds a backup while it is restored; `None` for a group in memory.
    pub(crate) store: Option<DiskStore>,
}

fn context_of(core: &MemberState) -> &BackupContext {
    core.service::<OnceLock<BackupContext>>().get().expect("it is set when the member is created")
}

pub(crate) fn has_storage_key(core: &MemberState) -> bool {
    context_of(core).encryption.cipher().is_some()
}

/// Returns false if a backup of the group would show the values of its zone.
pub(crate) fn has_backups(core: &MemberState) -> bool {
    core.config().zone.is_none() || context_of(core).encryption.protects_zones()
}

pub(crate) async fn write(
    core: &Arc<MemberState>,
    mut writer: impl AsyncWrite + Unpin,
    consistency: Consistency,
) -> Result<Index, BackupError> {
    let (index, mut backup) = encode_backup(core, consistency).await?;
    while let Some(part) = backup.parts.try_next().await? {
        writer.write_all(&part).await?;
    }
    writer.flush().await?;
    Ok(index)
}

/// Returns the index of a new backup, and its bytes. A member on disk reads them from a file of their own.
pub(crate) async fn encode_backup(
    core: &Arc<MemberState>,
    consistency: Consistency,
) -> Result<(Index, ByteStream), BackupError> {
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
    let member = core.clone();
    let bytes = snapshot.clone();
    let summary = core.tasks().blocking("groups.backup", move || summarize(&member, &bytes)).await;
    let SnapshotSummary { index, format, state_start, has_services } =
        summary.ok_or(BackupError::GroupTerminated)?.map_err(BackupError::State)?;
    if consistency == Consistency::Strong && !(was_exact && core.serves(Access::OwnResults)) {
        verify_state(core, index, replacements).await?;
    }

    // Without a quorum, the state may still wait for its migration.
    let format = format.ok_or_else(|| BackupError::offline(core))?;

    // A local backup rescues what there is.
    if consistency == Consistency::Strong && !core.config().is_collection() {
        let member = core.clone();
        let format = format.clone();
        let bytes = snapshot.clone();
        let check = move || unreadable_value(&member, format, &bytes, state_start);
        if let Some(error) = core.tasks().blocking("groups.backup", check).await.flatten() {
            return Err(unreadable(error));
        }
    }

    // Deadlines and offsets need the time that the snapshot holds.
    let has_times = core.config().has_outbox
        || core.collection().is_some_and(|content| content.has_deadlines());
    let (content, body) = match has_services || has_times {
        true => (BackupContent::Log, BackupFile::encode_log(snapshot.stream(0), Vec::new())),
        false => (BackupContent::State(index), snapshot.stream(state_start)),
    };

    let machine = format.machine;
    let file = BackupFile { machine, format: Some(format), content, body }.encode();
    let binding = encrypted::binding(core.config());
    Ok((index, encrypted::encrypt(file, &context_of(core).encryption, binding)))
}

/// What a backup needs to know of a snapshot.
struct SnapshotSummary {
    index: Index,
    format: Option<Arc<Format>>,
    /// The offset of the machine's part.
    state_start: usize,
    has_services: bool,
}

/// It may block.
fn summarize(core: &GroupCaller, snapshot: &Blob) -> Result<SnapshotSummary, String> {
    let (index, version, state, has_services) =
        state::machine_state(snapshot.into()).map_err(|error| error.to_string())?;

    let base = core.formats().log().map(|log| log.base);
    let mut unlogged = base.into_iter().chain(core.config().formats.all().cloned());
    let format = state::logged_format(snapshot.into())
        .or_else(|| unlogged.find(|format| format.version() == version));
    Ok(SnapshotSummary { index, format, state_start: snapshot.len() - state.len(), has_services })
}

/// Returns the machine's part of a snapshot in one piece. It may block.
fn read_state(snapshot: &Blob, start: usize) -> Result<Bytes, String> {
    let state = BlobSlice::from(snapshot).split_at(start).1.to_cow();
    Ok(state.map_err(|error| error.to_string())?.into_owned().into())
}

/// Encodes the state of the Raft node, or for a weak backup that of a tailing reader.
async fn encode_snapshot(
    core: &Arc<MemberState>,
    consistency: Consistency,
) -> Result<Blob, BackupError> {
    let encoded = if consistency != Consistency::Strong
        && let Some(frozen) = core.reader().freeze().await
    {
        let encode = move || {
            let mut rope = RopeBuilder::default();
            frozen.encode(&mut rope).map(|()| Blob::Memory(rope.finish()))
        };
        let encoded = core.tasks().blocking("groups.backup", encode).await;
        encoded
            .ok_or_else(|| BackupError::offline(core))?
            .map_err(|error| SnapshotError::State(StateError(error.to_string())))
    } else {
        node_with(core, consistency).await?.encode_state().await
    };

    encoded.map_err(|error| match error {
        SnapshotError::State(error) => {
            BackupError::State(format!("the state cannot be encoded: {error}"))
        }
        SnapshotError::Storage(error) => BackupError::Io(io::Error::other(error)),
        SnapshotError::Interrupted => BackupError::offline(core),
    })
}

/// Names a value in a snapshot of this format that this program's types refuse. It may block.
fn unreadable_value(
    core: &MemberState,
    format: Arc<Format>,
    snapshot: &Blob,
    state_start: usize,
) -> Option<String> {
    let declared = &core.config().formats;
    let binding = declared.bind(&format).ok()?;
    let replica = core.replica_factory.get().map(|factory| factory().with_base(format));
    if !declared.values_of(&binding).checks_state()
        || replica.is_some_and(|replica| replica.passes_trial(snapshot.into()))
    {
        return None;
    }
    read_state(snapshot, state_start).and_then(|state| declared.check_state(&binding, &state)).err()
}

/// Returns the encoded state in this program's types. A member that is offline returns its own copy.
pub(crate) async fn own_state(core: &Arc<MemberState>) -> Result<Bytes, String> {
    let consistency =
        if core.serves(Access::Call) { Consistency::Strong } else { Consistency::Weak };
    let node = node_with(core, consistency).await.or(Err(NO_STATE))?;
    ensure_restored(core)?;
    let snapshot = node.encode_state().await.map_err(|error| match error {
        SnapshotError::Interrupted => NO_STATE.to_owned(),
        error => error.to_string(),
    })?;

    let member = core.clone();
    let convert = move || in_own_types(&member, &snapshot);
    core.tasks().blocking("groups.state", convert).await.ok_or(NO_STATE)?
}

/// Returns the state of a snapshot in this program's types. It runs the user's code, and may block.
fn in_own_types(core: &GroupCaller, snapshot: &Blob) -> Result<Bytes, String> {
    let SnapshotSummary { format, state_start, .. } = summarize(core, snapshot)?;
    let state = read_state(snapshot, state_start)?;

    let declared = &core.config().formats;
    let from = format.and_then(|format| declared.bind(&format).ok());
    let (from, to) = from.zip(declared.bind(&declared.own).ok()).ok_or(NO_STATE)?;
    declared.convert_state(state, &from, &to)
}

/// Fails while the group awaits its restore. Its backup would replace the file that it waits for.
pub(crate) fn ensure_restored(core: &MemberState) -> Result<(), String> {
    core.refusal(Access::WeakRead).map_or(Ok(()), Err)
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
    found.await.ok().flatten().ok_or_else(|| BackupError::offline(core))
}

fn unreadable(error: String) -> BackupError {
    BackupError::State(format!("this program's types cannot read the state: {error}"))
}

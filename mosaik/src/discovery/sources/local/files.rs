//! The names, limits and content of the files in a local directory, on every system.

use std::{
    fs::File,
    io::{self, Read},
};

use crate::{
    discovery::{
        credential::MAX_TICKETS_BYTES,
        entry::{MAX_ENTRY_BYTES, RawEntry, SignedPeerEntry},
        refusal::Refusal,
        shared::DiscoveryState,
    },
    id::PeerId,
    schema,
};

/// The largest file that is read, in bytes: a record with its signature, heartbeat and tickets. A
/// larger one is refused and counted.
pub(super) const MAX_FILE_BYTES: usize = MAX_ENTRY_BYTES + MAX_TICKETS_BYTES + 1024;
/// The most files examined in one scan. Further ones are ignored.
pub(super) const MAX_FILES: usize = 8192;
/// The number of attempts to take the lock, which a peer's liveness check may hold briefly. After
/// them, another process is assumed to run under this id.
pub(super) const LOCK_TRIES: usize = 5;

const ENTRY: &str = ".entry";
pub(super) const LOCK: &str = ".lock";

/// The status of a registration after a refresh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RegistrationStatus {
    /// This node is registered.
    Held,
    /// Another process is registered under the same id.
    Doubled,
    /// The lock file or the directory was removed.
    Gone,
}

/// Parses the peer id from the name of a record file.
pub(in crate::discovery) fn peer_of_entry(name: &str) -> Option<PeerId> {
    peer_of_file(name, ENTRY)
}

pub(super) fn peer_of_file(name: &str, suffix: &str) -> Option<PeerId> {
    let id = name.strip_suffix(suffix)?;
    if id.len() == 64 { id.parse().ok() } else { None }
}

pub(super) fn entry_name(peer: &PeerId) -> String {
    format!("{peer}{ENTRY}")
}

pub(super) fn lock_name(peer: &PeerId) -> String {
    format!("{peer}{LOCK}")
}

/// Reads an open record file.
pub(super) fn read_entry(file: File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_FILE_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}

/// Returns the verified record in a peer's file, if `is_alive` says that the peer runs. Counts a refusal.
pub(super) fn living_entry(
    file: io::Result<File>,
    peer: &PeerId,
    shared: &DiscoveryState,
    is_alive: impl FnOnce() -> bool,
) -> Option<SignedPeerEntry> {
    let bytes = match file.and_then(read_entry) {
        Ok(bytes) => bytes,
        Err(error) => {
            report_unread(peer, shared, &error);
            return None;
        }
    };
    if !is_alive() {
        return None;
    }

    let entry = schema::decode_prefix::<RawEntry>(&bytes)
        .map_err(|_| Refusal::Malformed)
        .and_then(|raw| shared.verify(raw))
        .and_then(|entry| if entry.id() == peer { Ok(entry) } else { Err(Refusal::Forged) });
    shared.counted(entry).ok()
}

/// Logs why a peer's file was not read. Counts a refusal if no node wrote it: a link, a pipe, another user's
/// file or an oversized one.
pub(super) fn report_unread(peer: &PeerId, shared: &DiscoveryState, error: &io::Error) {
    match error.kind() {
        // The peer has left, or was never here.
        io::ErrorKind::NotFound => return,
        io::ErrorKind::FileTooLarge => shared.refusals().count(Refusal::Oversized),
        io::ErrorKind::PermissionDenied => shared.refusals().count(Refusal::Malformed),
        _ => {}
    }
    tracing::debug!(peer = %peer.fmt_short(), %error, "a file in the local directory was not read");
}

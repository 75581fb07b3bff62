//! The names, limits and content of the files in a local directory, on every system.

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

/// Verifies the content of a peer's record file, and counts a refusal.
pub(super) fn decode_entry(
    bytes: &[u8],
    peer: &PeerId,
    shared: &DiscoveryState,
) -> Option<SignedPeerEntry> {
    let entry = schema::decode_prefix::<RawEntry>(bytes)
        .map_err(|_| Refusal::Malformed)
        .and_then(|raw| shared.verify(raw))
        .and_then(|entry| if entry.id() == peer { Ok(entry) } else { Err(Refusal::Forged) });
    shared.counted(entry).ok()
}

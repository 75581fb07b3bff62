//! The readers that tail this member.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::{id::PeerId, util::sync::Mutex};

/// The longest time for which a source holds a request. The reader then asks again, and so notices
/// a dead source.
pub(crate) const WAIT: Duration = Duration::from_secs(2);

/// The most readers of one member: half of the peers that a node accepts by default, so that other
/// members can still connect. Further ones ask another member.
pub(crate) const MAX_READERS: usize = 256;

/// The time for which a snapshot is kept after a request: more than a page takes on the slowest link.
pub(crate) const KEEP_FOR: Duration = Duration::from_secs(40);

/// The readers of this member.
#[derive(Debug, Default)]
pub(crate) struct ServedReaders {
    /// The time of each one's last request.
    seen_at: Mutex<BTreeMap<PeerId, Instant>>,
}

impl ServedReaders {
    pub(crate) fn count(&self, now: Instant) -> usize {
        prune(&mut self.seen_at.lock(), now)
    }

    /// Returns false if there is no capacity for this reader.
    pub(crate) fn admit(&self, reader: PeerId, now: Instant) -> bool {
        let mut readers = self.seen_at.lock();
        let has_capacity = readers.contains_key(&reader) || prune(&mut readers, now) < MAX_READERS;
        if has_capacity {
            readers.insert(reader, now);
        }
        has_capacity
    }
}

/// Forgets the readers that have gone, and returns the number of the others.
fn prune(readers: &mut BTreeMap<PeerId, Instant>, now: Instant) -> usize {
    readers.retain(|_, seen_at| now < *seen_at + 3 * WAIT);
    readers.len()
}

//! The starts that a run had before it was dated anew, which tell a corrected clock from a restart.

use std::sync::Arc;

use super::PeerEntry;

/// The most former starts in a record. The first ones stay.
const MAX_FORMER_STARTS: usize = 16;

impl PeerEntry {
    /// Returns true if this record's run has this start, or had it earlier.
    pub(crate) fn is_of_run(&self, start: u64) -> bool {
        self.update_version().start() == start || self.0.former_starts.contains(&start)
    }

    /// Returns true if this record is of a later run than the one that had this start.
    pub(in crate::discovery) fn has_restarted_since(&self, start: u64) -> bool {
        self.update_version().start() > start && !self.is_of_run(start)
    }

    pub(in crate::discovery) fn with_former_start(mut self, start: u64) -> Self {
        if self.0.former_starts.len() < MAX_FORMER_STARTS {
            Arc::make_mut(&mut self.0).former_starts.push(start);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::{SignedPeerEntry, version::PeerEntryVersion};

    #[test]
    fn only_the_first_former_starts_count_as_the_same_run() {
        let key = iroh::SecretKey::from_bytes(&[7; 32]);
        let entry = PeerEntry::new("starts", key.public());
        let entry = (1..=20).fold(entry, PeerEntry::with_former_start);
        let signed = entry.at_version(PeerEntryVersion::new(21, 21)).sign(&key).unwrap();
        let received: SignedPeerEntry =
            postcard::from_bytes(&postcard::to_vec(&signed).unwrap()).unwrap();
        let ended = Vec::from_iter((0..=22).filter(|start| received.has_restarted_since(*start)));
        assert_eq!(ended, [0, 17, 18, 19, 20]);
    }
}

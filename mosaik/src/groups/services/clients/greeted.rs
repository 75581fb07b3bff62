//! The clients that have greeted a member in this run, and so know its format.

use std::collections::BTreeMap;

use crate::id::PeerId;

/// The most clients whose greeting a member remembers. A client that is forgotten greets again.
const MAX_CLIENTS: usize = 65_536;
/// Fewer clients than this are not worth a search for those that have left.
const MIN_SWEPT: usize = 1024;

#[derive(Default)]
pub(super) struct GreetedClients {
    /// True for a client that has proved the key.
    clients: BTreeMap<PeerId, bool>,
    /// The number that the last sweep has kept. The next one waits until that has doubled.
    kept: usize,
}

impl GreetedClients {
    /// Returns true if the client has proved the key, and `None` unless it has greeted.
    pub(super) fn has_key(&self, client: &PeerId) -> Option<bool> {
        self.clients.get(client).copied()
    }

    /// Adds a client. From time to time, it forgets those that are no longer present.
    pub(super) fn add(
        &mut self,
        client: PeerId,
        has_key: bool,
        is_present: impl Fn(&PeerId) -> bool,
    ) {
        if self.clients.len() >= MIN_SWEPT.max(self.kept * 2) {
            self.clients.retain(|known, _| is_present(known));
            self.kept = self.clients.len();
        }
        if self.clients.len() >= MAX_CLIENTS {
            self.clients.pop_first();
        }

        // One node may have a client with the key and one without.
        *self.clients.entry(client).or_default() |= has_key;
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    fn peer(number: usize) -> PeerId {
        SecretKey::from_bytes(blake3::hash(&number.to_le_bytes()).as_bytes()).public()
    }

    #[test]
    fn clients_that_have_left_are_forgotten_and_present_ones_stay() {
        let mut greeted = GreetedClients::default();
        let steady = peer(0);
        greeted.add(steady, true, |_| true);
        greeted.add(steady, false, |_| true);

        for number in 1..3 * MIN_SWEPT {
            greeted.add(peer(number), false, |known| *known == steady);
            assert!(greeted.clients.len() <= MIN_SWEPT);
        }
        let known = [0, 1, 3 * MIN_SWEPT - 1].map(|number| greeted.has_key(&peer(number)));
        assert_eq!(known, [Some(true), None, Some(false)]);
    }
}

//! The consumers that a producer has refused, and invites once it would admit them.

use tokio::sync::oneshot;

use crate::discovery::PeerInfo;

/// The number of refused consumers that wait for an invitation. Further ones retry by themselves.
const MAX_WAITING: usize = 1024;

/// The waiting consumers in order of arrival, each with the sender of its invitation.
#[derive(Debug, Default)]
pub(super) struct WaitList(Vec<(PeerInfo, oneshot::Sender<()>)>);

impl WaitList {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Adds a consumer, and returns the receiver of its invitation; `None` if the list is full.
    pub(super) fn push(&mut self, peer: PeerInfo) -> Option<oneshot::Receiver<()>> {
        self.prune();
        if self.0.len() >= MAX_WAITING {
            return None;
        }

        let (sender, receiver) = oneshot::channel();
        self.0.push((peer, sender));
        Some(receiver)
    }

    pub(super) fn peers_mut(&mut self) -> impl Iterator<Item = &mut PeerInfo> {
        self.0.iter_mut().map(|(peer, _)| peer)
    }

    /// Invites and removes the consumers that `admits` accepts.
    pub(super) fn invite(&mut self, mut admits: impl FnMut(&PeerInfo) -> bool) {
        self.prune();
        for (_, invitation) in self.0.extract_if(.., |(peer, _)| admits(peer)) {
            let _ = invitation.send(());
        }
    }

    /// Names the waiting consumers for a log line; `None` if there are none.
    pub(super) fn describe(&mut self) -> Option<String> {
        self.prune();
        let (first, _) = self.0.first()?;
        let peer = first.id().fmt_short();
        let others = self.0.len() - 1;
        Some(if others == 0 { peer.to_string() } else { format!("{peer} and {others} more") })
    }

    /// Removes the consumers that have stopped waiting.
    fn prune(&mut self) {
        self.0.retain(|(_, invitation)| !invitation.is_closed());
    }
}

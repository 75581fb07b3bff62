//! Linearizable reads by a read index (Ongaro's dissertation, section 6.4).
//!
//! The index is the leader's commit index. It is valid once a majority has confirmed the leader's
//! vote after the read began: no later leader can have committed anything before that. The member
//! that reads is one of this majority, so in a group of three a read takes one round trip anywhere.

use std::{pin::pin, time::Duration};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, Shared, WeakShared},
    stream::FuturesUnordered,
};
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep};

use super::{
    errors::Stopped,
    messages::{RaftRequest, RaftResponse},
    node::RaftNode,
    type_config::{Vote, term_of},
};
use crate::{
    groups::types::{ids::MemberId, index::Cursor, majority::is_quorum},
    system::tasks::timeout,
    util::sync::Mutex,
};

/// The other voters are asked once the fastest ones take twice their usual time plus this margin.
const HEDGE: Duration = Duration::from_millis(10);

type ReadRound = BoxFuture<'static, Option<u64>>;

/// Concurrent reads share rounds. A round is valid only for reads that began before it, so those
/// that arrive during one share the next.
#[derive(Default)]
pub(super) struct ReadIndexRounds {
    next: Mutex<Option<WeakShared<ReadRound>>>,
    running: tokio::sync::Mutex<()>,
    /// The voters that completed the last round, and the round trip of the slowest.
    fastest: Mutex<(Vec<MemberId>, Duration)>,
}

impl RaftNode {
    /// Returns a log index that covers every command completed before this call, or `None` if no
    /// leader is confirmed within a lease.
    pub(crate) fn read_index(&self) -> Shared<ReadRound> {
        let mut next = self.rounds().next.lock();
        if let Some(round) = next.as_ref().and_then(WeakShared::upgrade) {
            return round;
        }
        let round = self.clone().read_round().boxed().shared();
        *next = round.downgrade();
        round
    }

    async fn read_round(self) -> Option<u64> {
        // The round before may belong to a future that its owner does not poll.
        let _running = timeout(self.timing().heartbeat, pin!(self.rounds().running.lock())).await;
        self.rounds().next.lock().take();

        let vote = self.log().vote().filter(|vote| vote.committed)?;
        let leader = vote.leader_id.voted_for;
        let reader = self.me();
        if leader == reader {
            return self.confirmed_index(vote, reader).await;
        }

        let request = RaftRequest::ReadIndex { vote: (&vote).into(), reader };
        match self.network().request(leader, request, self.timing().election_max).await {
            Ok(RaftResponse::ReadIndex(index)) => index,
            _ => None,
        }
    }

    /// Returns the commit index if this member leads by `vote`, which `reader` has confirmed.
    pub(super) async fn confirmed_index(&self, vote: Vote, reader: MemberId) -> Option<u64> {
        let leads = vote.committed
            && vote.leader_id.voted_for == self.me()
            && self.log().vote() == Some(vote)
            && !self.tasks().token().is_cancelled();
        // Until it has committed an entry of its own term, a leader may not know all commits.
        let committed =
            self.log().committed_id().filter(|id| leads && term_of(id).0 == vote.leader_id.term)?;

        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::ReadsUnchecked) {
            return Some(committed.index);
        }
        self.confirm(vote, reader).await.then_some(committed.index)
    }

    /// Returns true once a quorum has confirmed `vote`. Asks no more voters than it needs.
    async fn confirm(&self, vote: Vote, reader: MemberId) -> bool {
        // From the core itself: the published view may be several membership changes behind.
        let stored = self.raft().server_metrics().borrow_watched().membership_config.clone();
        let is_known = |voter: &MemberId| *voter == self.me() || *voter == reader;
        let completes = |others: &[MemberId]| {
            is_quorum(stored.membership().get_joint_config(), |voter| {
                is_known(voter) || others.contains(voter)
            })
        };
        if completes(&[]) {
            return true;
        }

        let (fastest, usual) = self.rounds().fastest.lock().clone();
        let hedge = usual * 2 + HEDGE;
        let others = stored.membership().voter_ids().filter(|voter| !is_known(voter));
        let mut responses: FuturesUnordered<_> = others
            .map(|voter| {
                let is_spare = !fastest.contains(&voter) && completes(&fastest);
                self.request_confirmation(voter, vote, is_spare.then_some(hedge))
            })
            .collect();

        let mut confirmed = Vec::new();
        while let Some(response) = responses.next().await {
            let Some((voter, round_trip)) = response else { continue };
            confirmed.push(voter);
            if completes(&confirmed) {
                *self.rounds().fastest.lock() = (confirmed, round_trip);
                return true;
            }
        }
        false
    }

    /// Asks a voter to confirm `vote`, after `delay`. Returns the voter and its round trip if it does.
    async fn request_confirmation(
        &self,
        voter: MemberId,
        vote: Vote,
        delay: Option<Duration>,
    ) -> Option<(MemberId, Duration)> {
        if let Some(delay) = delay {
            sleep(delay).await;
        }

        let sent = Instant::now();
        let response = self.network().heartbeat(voter, vote, self.timing().election_max).await;
        matches!(response, Ok(Ok(_))).then(|| (voter, sent.elapsed()))
    }

    /// Waits until the log is applied up to a read index, or the node stops.
    pub(crate) async fn wait_applied(&self, index: u64) -> Result<Cursor, Stopped> {
        let mut applied = self.applied_watch();
        let reached = applied.wait_for(|applied| applied.entry >= Some(index)).await;
        reached.map(|applied| applied.cursor).map_err(|_| Stopped)
    }
}

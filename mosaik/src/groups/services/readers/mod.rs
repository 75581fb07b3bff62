//! Readers of a collection, in any number.
//!
//! In a small group a reader is an observer: a Raft learner, to which the leader sends the log. Once
//! the group has [`ENOUGH_MEMBERS`], a further reader tails one of them instead. It loads that
//! member's snapshot and applies the entries after it, and is unknown to the leader and to discovery.
//! Each reader chooses its role from the records in its catalog.
//!
//! | file | job |
//! |---|---|
//! | `protocol.rs` | the messages, which travel as a client's do |
//! | `server.rs` | a member's side |
//! | `source.rs` | a reader's side: chooses a member |
//! | `status.rs` | decides whether the reader is online |
//! | `tail.rs` | keeps the replica current |

pub(crate) mod protocol;
mod server;
mod source;
mod status;
mod tail;

use std::{collections::BTreeMap, convert::Infallible, future::pending, sync::Arc, time::Duration};

use futures::FutureExt;
use jiff::Timestamp;
use tokio::time::sleep;

use self::tail::{LogTail, TailEnd};
use crate::{
    discovery::{Discovery, PeerDelta, PeerDeltas},
    functions::Functions,
    groups::{
        Access, FailureCause, GroupCaller, MemberState, Operation,
        member::{meter::Meter, served_readers::MAX_READERS},
        types::ids::IncarnationId,
        worker::{self, WorkerParts},
    },
    id::{GroupId, PeerId},
    util::backoff::Backoff,
};

pub(crate) use self::server::serve_log;

/// The number of members from which on a further reader tails one of them. It becomes an observer
/// when fewer than half of that are left.
const ENOUGH_MEMBERS: usize = 16;
/// In a larger network, one member for this many peers is enough. Half of them can serve all peers.
const PEERS_PER_MEMBER: usize = 100;
const _: () = assert!(2 * PEERS_PER_MEMBER <= MAX_READERS);
/// The time for each peer in the network over which readers spread their decisions to become
/// observers. Each then hears of those before it, so that few more join than are needed.
const JOIN_SPREAD: Duration = Duration::from_millis(20);
/// The pause before an observer tries again to tail.
const RETRY: Duration = Duration::from_secs(30);

/// Returns true if a new reader of this group begins by tailing.
pub(crate) fn has_enough_members(discovery: &Discovery, group: &GroupId) -> bool {
    let catalog = discovery.catalog();
    catalog.peers().filter(|peer| peer.groups().contains(group)).count() >= enough(discovery)
}

fn enough(discovery: &Discovery) -> usize {
    ENOUGH_MEMBERS.max(discovery.catalog().signed_peers_count() / PEERS_PER_MEMBER)
}

/// Runs a reader in either role, until it leaves or its node ends.
pub(crate) async fn serve(
    mut parts: WorkerParts,
    functions: Functions,
    mut is_observer: bool,
) -> Result<(), FailureCause> {
    let core = parts.core.clone();
    let leave = parts.leave.clone();
    let mut members = AnnouncedMembers::new(core.caller());
    let mut shown = None;
    let mut end = TailEnd::Requested;

    while !leave.is_cancelled() && !core.is_leaving() {
        if is_observer {
            tokio::select! {
                biased;
                never = withdraw(&core, &mut members, end, &mut shown) => match never {},
                served = Box::pin(worker::serve(&mut parts)) => served?,
            }
        } else {
            // A removal cannot make the record too large.
            let _ = core.discovery().remove_group(core.config().id);
            let meter = Arc::new(Meter { core: core.clone(), traffic: Arc::default() });
            parts.telemetry.add(meter.clone());

            let must_join = async {
                tokio::select! {
                    () = leave.cancelled() => {}
                    () = core.reader().raft_required() => {}
                    () = members.until_too_few() => {}
                }
            };
            let tail = LogTail::new(
                parts.writer.clone(),
                parts.replica_factory.clone(),
                &functions,
                shown,
            );
            (end, shown) = Box::pin(tail.run(must_join)).await?;

            if !leave.is_cancelled() {
                core.formats().set_log(None);
                worker::announce(&core);
            }
        }
        is_observer = !is_observer;
    }
    Ok(())
}

/// Ends an observer's membership once the group has enough members without it. Sets `shown` to the
/// incarnation of its state.
async fn withdraw(
    core: &MemberState,
    members: &mut AnnouncedMembers,
    last_tail: TailEnd,
    shown: &mut Option<IncarnationId>,
) -> Infallible {
    // A reader that was refused stays an observer for as long as that works.
    let mut stays = last_tail == TailEnd::Refused;
    while stays {
        sleep(RETRY).await;
        stays = core.serves(Access::LogEntry);
    }

    let mut pauses = Backoff::new(RETRY / 32, RETRY);
    while !core.reader().requires_raft() {
        members.until(|members| members.count_senior() >= enough(core.discovery())).await;
        let node = core.node().filter(|node| node.current_view().members.contains(&node.me()));
        *shown = node.map(|node| node.incarnation()).or(*shown);

        // It is ignored while the group may need the log on this node's disk.
        let _ = core.operate(Operation::Withdraw).await;
        sleep(pauses.pause()).await;
    }
    pending().await
}

/// The other peers whose records list a group, each with the time at which its node started.
struct AnnouncedMembers {
    core: Arc<GroupCaller>,
    deltas: PeerDeltas,
    started_at: BTreeMap<PeerId, Timestamp>,
}

impl AnnouncedMembers {
    fn new(core: Arc<GroupCaller>) -> Self {
        let deltas = core.discovery().group_peers(core.config().id);
        Self { core, deltas, started_at: BTreeMap::new() }
    }

    /// Counts those that started before this node. All nodes agree on that order.
    fn count_senior(&self) -> usize {
        let own = (self.core.discovery().me().started_at(), self.core.local());
        self.started_at.iter().filter(|(peer, at)| (**at, **peer) < own).count()
    }

    fn apply(&mut self, deltas: Vec<PeerDelta>) {
        for delta in deltas {
            match delta {
                PeerDelta::Added(entry) | PeerDelta::Updated(entry) => {
                    self.started_at.insert(*entry.id(), entry.started_at())
                }
                PeerDelta::Removed(peer) => self.started_at.remove(&peer),
            };
        }
    }

    fn refresh(&mut self) {
        let deltas = tokio::task::unconstrained(self.deltas.next()).now_or_never();
        self.apply(deltas.flatten().unwrap_or_default());
    }

    async fn until(&mut self, is_met: impl Fn(&Self) -> bool) {
        self.refresh();
        while !is_met(self) {
            let Some(deltas) = self.deltas.next().await else { return pending().await };
            self.apply(deltas);
        }
    }

    /// Resolves when this reader is to become an observer. One that is offline stays as it is: it
    /// would serve nobody, and could no longer back up its copy.
    async fn until_too_few(&mut self) {
        let is_too_few =
            |members: &Self| members.started_at.len() < enough(members.core.discovery()) / 2;
        loop {
            self.until(is_too_few).await;
            self.core.until_served(Access::LogEntry).await;

            let peers = self.core.discovery().catalog().signed_peers_count();
            let turn = self.core.random().below(peers + 1);
            sleep(JOIN_SPREAD * u32::try_from(turn).unwrap_or(u32::MAX)).await;

            self.refresh();
            if is_too_few(self) && self.core.serves(Access::LogEntry) {
                return;
            }
        }
    }
}

//! The heartbeat that all groups of two nodes share.
//!
//! One task for each heartbeat interval in use lists the groups that this node leads, and sends each
//! peer one request. While nothing changes and every lease is fresh, the request carries only the
//! number of the list and the new commit indexes, and each side advances one [`LeaseStamp`]. An idle group
//! then costs no bytes, and no more time than the load of its commit index. Otherwise both sides look at
//! each group in each interval.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout};

use super::{ServedNode, peer::SharedPeerState, protocol::encode, registry::BondRegistryState};
use crate::{
    groups::{
        consensus::raft::{Heartbeat, LeaseStamp},
        types::ids::MemberId,
    },
    id::PeerId,
    transport::{
        CloseReason, Exchange, Link, ReceiveLimits, RecvStream, SendStream, StreamKind,
        decode_message,
    },
    util::sync::Mutex,
};

/// The limits of a request, sized for a heartbeat for each bond of two nodes. A larger or slower
/// request is refused.
const LIMITS: ReceiveLimits = ReceiveLimits { bytes: 128 * 1024, time: Duration::from_secs(5) };

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct HeartbeatRequest {
    /// The number of the list; it changes whenever the list does.
    pub(super) list: u64,
    /// The heartbeats by the receiver's numbers for the bonds; empty to repeat the list.
    pub(super) heartbeats: Vec<(u64, Heartbeat)>,
    /// The commit indexes that the receiver has not acknowledged, by those numbers. An older node sends none.
    #[serde(deserialize_with = "crate::schema::or_default")]
    pub(super) commits: Vec<(u64, u64)>,
    /// The earliest time that the receiver's own clock can have shown at the sending, in milliseconds since
    /// 1970. A heartbeat may be under way for seconds, and then says little of the present.
    #[serde(deserialize_with = "crate::schema::or_default")]
    pub(super) sent_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct HeartbeatResponse {
    /// The length of the list at the receiver. If it differs, the sender sends the list again.
    pub(super) count: usize,
    /// The bonds whose members do not follow the sender in that term.
    pub(super) refused: BTreeSet<u64>,
    /// The sender's clock, in milliseconds since 1970.
    pub(super) clock_ms: Option<u64>,
}

/// The list of heartbeats for one peer.
struct HeartbeatRound {
    link: Link,
    peer: Arc<SharedPeerState>,
    heartbeats: Vec<(u64, Heartbeat)>,
    /// For each heartbeat, the leader and its follower.
    members: Vec<(Arc<ServedNode>, MemberId)>,
    list: u64,
    /// The time at which the last answered request was sent.
    stamp: LeaseStamp,
    /// The refusals that the groups have been told of; `None` before the first response.
    refused: Mutex<Option<BTreeSet<u64>>>,
    /// For each heartbeat, the commit index that the follower has acknowledged.
    known_commits: Vec<AtomicU64>,
}

/// The conditions under which the groups need not be looked at again.
struct QuietState {
    changes: u64,
    stamps: Vec<LeaseStamp>,
    /// The shortest lease of the groups.
    lease: Duration,
}

impl QuietState {
    fn new(shared: &BondRegistryState) -> Self {
        Self { changes: shared.changes(), stamps: Vec::new(), lease: Duration::MAX }
    }

    fn with(mut self, stamps: Vec<LeaseStamp>, lease: Duration) -> Self {
        for stamp in stamps {
            if !self.stamps.contains(&stamp) {
                self.stamps.push(stamp);
            }
        }
        Self { lease: self.lease.min(lease), ..self }
    }

    fn holds(&self, shared: &BondRegistryState) -> bool {
        self.changes == shared.changes()
            && self.stamps.iter().all(|stamp| stamp.get().elapsed() < self.lease)
    }
}

/// A peer's list of heartbeats.
pub(super) struct ReceivedList {
    number: u64,
    stamp: LeaseStamp,
    /// Present if all its groups have accepted it, with their count.
    accepted: Mutex<Option<(QuietState, usize)>>,
}

/// Sends the heartbeats of all groups that have this interval, until there is no such group.
pub(super) async fn run(shared: Arc<BondRegistryState>, interval: Duration) {
    let mut rounds: BTreeMap<PeerId, Arc<HeartbeatRound>> = BTreeMap::new();
    let mut quiet: Option<QuietState> = None;
    loop {
        let now = Instant::now();
        if !quiet.as_ref().is_some_and(|quiet| quiet.holds(&shared)) {
            let Some((current, state)) = collect(&shared, interval, now) else { return };
            let mut next = BTreeMap::new();
            for (peer, round) in current {
                let same = rounds.remove(&peer).filter(|last| last.is_same(&round));
                next.insert(peer, same.unwrap_or_else(|| Arc::new(round)));
            }
            rounds = next;
            quiet = state;
        }

        for (peer, round) in &rounds {
            let round = round.clone();
            let registry = shared.clone();
            let is_quiet = quiet.is_some();
            shared.tasks.for_peer(peer).spawn("groups.heartbeat", async move {
                // A failed heartbeat counts as unacknowledged.
                let _ = timeout(
                    LIMITS.time.max(interval * 4),
                    pin!(round.send(&registry, now, is_quiet)),
                )
                .await;
            });
        }

        sleep_until(now + interval).await;
    }
}

fn collect(
    shared: &BondRegistryState,
    interval: Duration,
    now: Instant,
) -> Option<(BTreeMap<PeerId, HeartbeatRound>, Option<QuietState>)> {
    let mut rounds = BTreeMap::new();
    let mut quiet = Some(QuietState::new(shared));
    for (group, served) in shared.groups_with(interval)? {
        served.tick(now, &mut |member, heartbeat| {
            let Some(state) = group.state_of(&member) else { return };
            let round = rounds.entry(state.peer()).or_insert_with(|| HeartbeatRound {
                link: state.link.clone(),
                peer: state.shared.clone(),
                heartbeats: Vec::new(),
                members: Vec::new(),
                list: shared.next_number(),
                stamp: LeaseStamp::new(now, now),
                refused: Mutex::default(),
                known_commits: Vec::new(),
            });
            round.heartbeats.push((state.their_number, heartbeat));
            round.members.push((served.clone(), member));
            round.known_commits.push(AtomicU64::new(0));
        });

        quiet = quiet
            .and_then(|quiet| Some(quiet.with(served.stamps()?, served.timing().election_max)));
    }
    Some((rounds, quiet))
}

impl HeartbeatRound {
    fn is_same(&self, other: &Self) -> bool {
        let mut pairs = self.members.iter().zip(&other.members);
        self.heartbeats == other.heartbeats
            && !self.link.is_closed()
            && pairs.all(|((leader, follower), (other_leader, other_follower))| {
                Arc::ptr_eq(leader, other_leader) && follower == other_follower
            })
    }

    /// While the node `is_quiet`, the groups are told only of a response that differs from the last.
    async fn send(&self, shared: &BondRegistryState, sent: Instant, is_quiet: bool) -> Option<()> {
        let is_known = self.refused.lock().is_some();
        let mut response = self.exchange(!is_known).await?;
        if response.count != self.heartbeats.len() {
            response = self.exchange(true).await?;
        }
        self.peer.record_response(response.clock_ms, sent);

        let mut refused = self.refused.lock();
        let is_news = refused.as_ref() != Some(&response.refused);
        // A later response has overtaken this one.
        if sent < self.stamp.get() {
            return None;
        }

        // Refusals first: the stamp must not renew their leases.
        if is_news || !is_quiet {
            self.notify_leaders(&response.refused, None);
        }
        self.stamp.advance(sent, sent);
        if is_news || !is_quiet {
            self.notify_leaders(&response.refused, Some(&self.stamp));
        }

        if is_news {
            shared.count_change();
        }
        *refused = Some(response.refused);
        Some(())
    }

    /// Reports the accepted heartbeats to their leaders, or the refused ones if `accepted` is `None`.
    fn notify_leaders(&self, refused: &BTreeSet<u64>, accepted: Option<&LeaseStamp>) {
        for ((bond, heartbeat), (leader, member)) in self.heartbeats.iter().zip(&self.members) {
            if refused.contains(bond) == accepted.is_none() {
                leader.shared_answered(*member, *heartbeat, accepted);
            }
        }
    }

    async fn exchange(&self, with_list: bool) -> Option<HeartbeatResponse> {
        let heartbeats = if with_list { self.heartbeats.clone() } else { Vec::new() };
        let sent_ms = self.peer.clock.lock().map(|clock| clock.earliest_ms(Instant::now()));
        let news = self.new_commits();
        let commits = news.iter().map(|&(at, index)| (self.heartbeats[at].0, index)).collect();
        let response = self
            .request(&HeartbeatRequest { list: self.list, heartbeats, commits, sent_ms })
            .await?;

        let is_accepted = |at: usize| {
            response.count == self.heartbeats.len()
                && !response.refused.contains(&self.heartbeats[at].0)
        };
        for (at, index) in news.into_iter().filter(|(at, _)| is_accepted(*at)) {
            self.known_commits[at].fetch_max(index, Relaxed);
        }
        Some(response)
    }

    /// Returns the commit indexes that the followers may not know, by their positions in the list.
    fn new_commits(&self) -> Vec<(usize, u64)> {
        let mut news = Vec::new();
        for (at, (leader, _)) in self.members.iter().enumerate() {
            if let Some(index) = leader.report_commit(self.known_commits[at].load(Relaxed)) {
                news.push((at, index));
            }
        }
        news
    }

    async fn request(&self, request: &HeartbeatRequest) -> Option<HeartbeatResponse> {
        let request = encode(request);
        let response = self.link.short_request(StreamKind::Heartbeat, None, request).await;
        let response = response
            .map_err(|error| error.to_string())
            .and_then(|bytes| decode_message(&bytes).map_err(|error| error.to_string()));

        let peer = self.link.peer();
        response
            .inspect_err(
                |error| tracing::debug!(peer = %peer.fmt_short(), error, "a heartbeat has failed"),
            )
            .ok()
    }
}

/// Serves one heartbeat of a peer.
pub(super) async fn serve(
    shared: Weak<BondRegistryState>,
    link: Link,
    send: SendStream,
    recv: RecvStream,
) {
    let peer = link.peer();
    let mut exchange = Exchange::new(StreamKind::Heartbeat, link, (send, recv));
    let response = async {
        let Ok(Some(request)) = exchange.receive_within(LIMITS).await else { return None };
        let request = decode_message(&request).ok()?;
        Some(encode(&accept(&*shared.upgrade()?, peer, request)))
    };

    let response = response.await.ok_or(CloseReason::ProtocolViolation);
    // If the response is lost, the peer counts the heartbeat as unacknowledged.
    let _ = exchange.respond(response, Instant::now() + LIMITS.time).await;
}

fn accept(
    shared: &BondRegistryState,
    peer: PeerId,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    record_commits(shared, peer, &request.commits);
    // After a jump of this node's clock, one heartbeat seems older or newer than it is.
    let under_way = request.sent_ms.map_or(0, |sent_ms| shared.clock_ms().saturating_sub(sent_ms));
    let sent = Instant::now().checked_sub(Duration::from_millis(under_way));
    let sent = sent.unwrap_or_else(Instant::now);

    let mut refused = BTreeSet::new();
    let bonds = (peer, 0)..=(peer, u64::MAX);
    let mut quiet = QuietState::new(shared);
    let is_repeated = request.heartbeats.is_empty();

    let mut numbers = shared.numbers.lock();
    let mut lists = numbers.range(bonds.clone()).filter_map(|(_, known)| known.heartbeat.as_ref());
    let list = match lists.find(|(list, _)| list.number == request.list) {
        Some((list, _)) => list.clone(),
        None => Arc::new(ReceivedList {
            number: request.list,
            stamp: LeaseStamp::new(Instant::now(), sent),
            accepted: Mutex::default(),
        }),
    };

    if let Some((quiet, count)) = &*list.accepted.lock()
        && is_repeated
        && quiet.holds(shared)
    {
        list.stamp.advance(Instant::now(), sent);
        return HeartbeatResponse { count: *count, refused, clock_ms: Some(shared.clock_ms()) };
    }

    for (bond, heartbeat) in request.heartbeats {
        match numbers.get_mut(&(peer, bond)) {
            Some(known) => known.heartbeat = Some((list.clone(), heartbeat)),
            None => drop(refused.insert(bond)),
        }
    }

    let listed = numbers.range(bonds).filter_map(|((_, bond), known)| {
        let (_, heartbeat) = known.heartbeat.as_ref().filter(|(of, _)| Arc::ptr_eq(of, &list))?;
        Some((*bond, known.group.upgrade(), *heartbeat))
    });
    let listed: Vec<_> = listed.collect();
    // A group that is dropped below takes this lock.
    drop(numbers);

    let count = refused.len() + listed.len();
    for (bond, group, heartbeat) in listed {
        let follower = group.and_then(|group| group.follower_of(&peer));
        match follower.filter(|(node, from)| node.accept_shared(*from, heartbeat, &list.stamp)) {
            // Shorter than the lease: no promise can end between the check and the renewal.
            Some((node, _)) => {
                quiet = quiet.with(vec![list.stamp.clone()], node.timing().election_min)
            }
            None => drop(refused.insert(bond)),
        }
    }

    list.stamp.advance(Instant::now(), sent);
    *list.accepted.lock() = refused.is_empty().then_some((quiet, count));
    if !is_repeated {
        // It may have taken groups from another list.
        shared.count_change();
    }
    HeartbeatResponse { count, refused, clock_ms: Some(shared.clock_ms()) }
}

fn record_commits(shared: &BondRegistryState, peer: PeerId, commits: &[(u64, u64)]) {
    for &(bond, index) in commits {
        // A group that is dropped below takes this lock.
        let group =
            shared.numbers.lock().get(&(peer, bond)).and_then(|known| known.group.upgrade());
        if let Some((node, from)) = group.and_then(|group| group.follower_of(&peer)) {
            node.on_leader_commit(from, index);
        }
    }
}

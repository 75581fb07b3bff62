//! The heartbeat that all groups of two nodes share.
//!
//! A group has no timer and sends no heartbeat of its own. One task for each heartbeat interval in
//! use asks the groups that this node leads for their terms, and sends each peer one request with
//! the list. While the list stays the same, the request carries only its number, so its size does
//! not depend on the number of groups. Neither side wakes a task of a group unless something has
//! changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    group::lock, protocol::encode, raft_handler::RaftHandler, registry::BondRegistryState,
};
use crate::{
    groups::{member::MemberId, raft::Heartbeat},
    id::PeerId,
    transport::{
        CloseReason, Exchange, Link, ReceiveLimits, RecvStream, SendStream, StreamKind,
        decode_message,
    },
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
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct HeartbeatResponse {
    /// The length of the list at the receiver. If it differs, the sender sends the list again.
    pub(super) count: usize,
    /// The bonds whose members do not follow the sender in that term.
    pub(super) refused: BTreeSet<u64>,
}

/// The heartbeats of one interval for one peer.
struct HeartbeatRound {
    link: Link,
    heartbeats: Vec<(u64, Heartbeat)>,
    /// For each heartbeat, the leader and its follower.
    members: Vec<(Arc<dyn RaftHandler>, MemberId)>,
}

/// Sends the heartbeats of all groups that have this interval, until there is no such group.
pub(super) async fn run(shared: Arc<BondRegistryState>, interval: Duration) {
    let mut lists: BTreeMap<PeerId, HeartbeatRequest> = BTreeMap::new();
    loop {
        let now = Instant::now();
        let Some(rounds) = collect(&shared, interval, now) else { return };
        lists.retain(|peer, _| rounds.contains_key(peer));
        for (peer, round) in rounds {
            let request = match lists.get(&peer) {
                Some(last) if last.heartbeats == round.heartbeats => {
                    HeartbeatRequest { list: last.list, heartbeats: Vec::new() }
                }
                _ => {
                    let request = HeartbeatRequest {
                        list: shared.next_number(),
                        heartbeats: round.heartbeats.clone(),
                    };
                    lists.insert(peer, request.clone());
                    request
                }
            };
            shared.tasks.spawn("groups.heartbeat", async move {
                // A failed heartbeat counts as unacknowledged.
                let _ =
                    timeout(LIMITS.time.max(interval * 4), pin!(round.send(request, now))).await;
            });
        }
        sleep_until(now + interval).await;
    }
}

fn collect(
    shared: &BondRegistryState,
    interval: Duration,
    now: Instant,
) -> Option<BTreeMap<PeerId, HeartbeatRound>> {
    let mut rounds = BTreeMap::new();
    for (group, served) in shared.groups_with(interval)? {
        served.tick(now, &mut |member, heartbeat| {
            let Some(line) = group.line_of(&member) else { return };
            let round = rounds.entry(line.peer()).or_insert_with(|| HeartbeatRound {
                link: line.link.clone(),
                heartbeats: Vec::new(),
                members: Vec::new(),
            });
            round.heartbeats.push((line.their_number, heartbeat));
            round.members.push((served.clone(), member));
        });
    }
    Some(rounds)
}

impl HeartbeatRound {
    async fn send(self, mut request: HeartbeatRequest, sent: Instant) -> Option<()> {
        let mut response = self.exchange(&request).await?;
        if response.count != self.heartbeats.len() {
            request.heartbeats.clone_from(&self.heartbeats);
            response = self.exchange(&request).await?;
        }
        for ((bond, heartbeat), (leader, member)) in self.heartbeats.iter().zip(&self.members) {
            let accepted = (!response.refused.contains(bond)).then_some(sent);
            leader.heartbeat_answered(*member, *heartbeat, accepted);
        }
        Some(())
    }

    async fn exchange(&self, request: &HeartbeatRequest) -> Option<HeartbeatResponse> {
        let response = self.link.short_request(StreamKind::Heartbeat, None, encode(request)).await;
        decode_message(&response.ok()?).ok()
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
        let request = decode_message(&exchange.receive_within(LIMITS).await.ok()??).ok()?;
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
    let (mut refused, mut listed) = (BTreeSet::new(), Vec::new());
    let mut numbers = lock(&shared.numbers);
    for (bond, heartbeat) in request.heartbeats {
        match numbers.get_mut(&(peer, bond)) {
            Some(known) => known.heartbeat = Some((request.list, heartbeat)),
            None => drop(refused.insert(bond)),
        }
    }
    for ((_, bond), known) in numbers.range((peer, 0)..=(peer, u64::MAX)) {
        if let Some((_, heartbeat)) = known.heartbeat.filter(|(list, _)| *list == request.list) {
            listed.push((*bond, known.group.upgrade(), heartbeat));
        }
    }
    // A group that is dropped below takes this lock.
    drop(numbers);
    let (count, now) = (refused.len() + listed.len(), Instant::now());
    for (bond, group, heartbeat) in listed {
        let follower = group.and_then(|group| Some((group.served()?, group.member_of(&peer)?)));
        if !follower.is_some_and(|(node, from)| node.accept_heartbeat(from, heartbeat, now)) {
            refused.insert(bond);
        }
    }
    HeartbeatResponse { count, refused }
}

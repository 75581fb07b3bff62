//! Idle groups: they cost no traffic of their own, and wake without delay.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mosaik::{
    Group, Network, UniqueId,
    discovery::PeerEntry,
    groups::{ConsensusConfig, Consistency, GroupEvent, GroupKey, Quorum},
    testing::LinkQuality,
    tickets::{Expiration, InvalidTicket, Ticket, TicketClass, TicketValidator},
};
use mosaik_tests::{
    Counter,
    groups::{all_equal, all_online, builder, event, founded, join, one_leader},
    secs, within,
};
use tokio::time::{Instant, sleep};

async fn named(nodes: &[Network], name: &str) -> Vec<Group<Counter>> {
    let member = |node: &Network| {
        let builder = node.groups().with_key(GroupKey::from_secret(name));
        builder.with_state_machine(Counter::default()).with_quorum(Quorum::Strict(3)).join()
    };
    let groups: Vec<_> = nodes.iter().map(member).collect();
    all_online(&groups).await;
    groups
}

#[test]
#[ignore = "long"]
fn further_idle_groups_send_nothing_once_each_node_leads_one() {
    mosaik::testing::simulate(1, |simulation| async move {
        let mut nodes: Vec<Network> = Vec::new();
        for _ in 0..3 {
            let node = simulation.builder().build().await.unwrap();
            if let Some(first) = nodes.first() {
                node.discovery().dial(first.local().addr()).await;
            }
            nodes.push(node);
        }
        let sent = || nodes.iter().map(|node| simulation.traffic(node).bytes).sum::<u64>();
        let bytes_in_a_minute = async || {
            sleep(secs(30)).await;
            let before = sent();
            sleep(secs(60)).await;
            sent() - before
        };

        // Each node that leads sends its own heartbeats.
        let mut groups: Vec<Vec<Group<Counter>>> = Vec::new();
        while !(0..3).all(|node| groups.iter().any(|group| group[node].is_leader())) {
            assert!(groups.len() < 20, "the leaders do not spread");
            groups.push(named(&nodes, &groups.len().to_string()).await);
        }
        let few = bytes_in_a_minute().await;

        for _ in 0..20 {
            groups.push(named(&nodes, &groups.len().to_string()).await);
        }
        let many = bytes_in_a_minute().await;

        // Discovery's share varies.
        assert!(many < few * 5 / 4, "{few} bytes, and {many} with {} groups", groups.len());
    });
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn first_write_and_read_after_a_pause_take_no_extra_round_trip(nodes: [Network; 3]) {
    const ROUND_TRIP: Duration = Duration::from_millis(100);
    let groups = named(&nodes[..], "idle").await;
    let leader = one_leader(&groups).await;
    nodes.set_links(LinkQuality::default().with_latency(ROUND_TRIP / 2));
    let round_trips = |begun: Instant| begun.elapsed().div_duration_f64(ROUND_TRIP).round();
    for (group, write) in [(&groups[leader], 1.0), (&groups[(leader + 1) % 3], 2.0)] {
        sleep(secs(20)).await;
        let begun = Instant::now();
        group.execute(1).await.unwrap();
        assert_eq!(round_trips(begun), write);
        sleep(secs(20)).await;
        let begun = Instant::now();
        group.query((), Consistency::Strong).await.unwrap();
        assert_eq!(round_trips(begun), 1.0);
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 5)]
async fn idle_group_replaces_its_leader_within_two_seconds(nodes: [Network; 3]) {
    let groups = named(&nodes[..], "idle").await;
    let leader = one_leader(&groups).await;
    sleep(secs(20)).await;
    nodes.crash(leader);
    let begun = Instant::now();
    within(secs(10), "a leader", groups[(leader + 1) % 3].when().leader_changed()).await;
    let soonest = ConsensusConfig::default().election_timeout;
    assert!((soonest..Duration::from_secs(2)).contains(&begun.elapsed()), "{:?}", begun.elapsed());
}

#[mosaik::network_test(sim, seed = 1)]
async fn idle_group_removes_a_silent_member(nodes: [Network; 3]) {
    let groups = nodes.each_ref().map(join);
    all_online(&groups).await;
    let leader = one_leader(&groups).await;
    sleep(secs(20)).await;
    let mut events = groups[leader].events();
    nodes.crash((leader + 1) % 3);
    event(&mut events, |event| matches!(event, GroupEvent::MemberRemoved(..)).then_some(())).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn followers_apply_the_last_write_of_a_burst(nodes: [Network; 3]) {
    let groups = founded(&nodes).await;
    let leader = &groups[one_leader(&groups).await];
    sleep(secs(2)).await;
    for number in 0..50 {
        leader.execute(number).await.unwrap();
    }
    assert_eq!(all_equal(&groups).await.len(), 50);
}

/// Passes every ticket, and counts them.
#[derive(Clone, Default)]
struct CountingValidator(Arc<AtomicUsize>);

impl TicketValidator for CountingValidator {
    fn class(&self) -> TicketClass {
        "counted".into()
    }

    fn signature(&self) -> UniqueId {
        self.class()
    }

    fn validate(&self, _: &[u8], _: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(Expiration::Never)
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn idle_group_rarely_validates_tickets_and_sees_a_change_at_once(nodes: [Network; 3]) {
    let validator = CountingValidator::default();
    let groups = nodes.each_ref().map(|node| {
        node.discovery().add_ticket(Ticket::new(validator.class(), "any".into())).unwrap();
        builder(node).require_ticket(validator.clone()).join()
    });
    sleep(secs(35)).await;
    let leader = one_leader(&groups).await;
    validator.0.store(0, Ordering::Relaxed);
    sleep(secs(60)).await;
    let validations = validator.0.load(Ordering::Relaxed);
    assert!((9..200).contains(&validations), "{validations}");
    nodes[leader].discovery().remove_tickets_of(validator.class());
    within(secs(2), "a transfer", groups[leader].when().is_follower()).await;
}

//! Clients that reach the followers, but not the leader.

use std::time::Duration;

use futures::future::try_join_all;
use mosaik::{
    Network,
    groups::Connect,
    tickets::{Expiration, SharedKey},
};
use tokio::time::{Instant, sleep};

use super::{found, key, pass, position, within};

fn staff() -> SharedKey {
    SharedKey::new("the key of the staff at the desk")
}

#[mosaik::group_state("tests.detours", quorum = 3)]
#[derive(Clone, Default)]
struct Desk(i64);

#[mosaik::group_state]
impl Desk {
    pub fn pay(&mut self) -> i64 {
        self.0 += 1;
        self.0
    }

    #[require_ticket(staff())]
    pub fn refund(&mut self) {
        self.0 -= 1;
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn follower_passes_on_a_ticket_that_the_leader_cannot_fetch(nodes: [Network; 4]) {
    let members = found(&nodes, |node| Desk::join(node, key())).await;
    let client = Desk::client(&nodes[3], key());
    within(client.online()).await;
    pass(10).await;

    let leader = position(&nodes, members[0].leader());
    nodes.cut(3, leader);
    nodes.cut(leader, 3);
    assert!(client.refund().await.unwrap_err().to_string().contains("requires a ticket"));

    let ticket = staff().issue(&nodes[3].local().id(), Expiration::Never);
    nodes[3].discovery().add_ticket(ticket).unwrap();
    pass(20).await;
    client.refund().await.unwrap();
    assert_eq!(client.pay().await.unwrap(), 0);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn busy_client_goes_around_a_broken_link_in_the_time_of_an_election(nodes: [Network; 4]) {
    let members = found(&nodes, |node| Desk::join(node, key())).await;
    let client = Desk::client(&nodes[3], key());
    pass(10).await;
    client.pay().await.unwrap();

    let leader = position(&nodes, members[0].leader());
    nodes.cut(3, leader);
    nodes.cut(leader, 3);
    let calls = (0..40).map(async |number| {
        sleep(Duration::from_millis(50 * number)).await;
        let started = Instant::now();
        client.pay().await.map(|_| started.elapsed())
    });

    let slowest = try_join_all(calls).await.unwrap().into_iter().max().unwrap();
    assert!(slowest < Duration::from_millis(1400), "{slowest:?}");
    assert_eq!(client.pay().await.unwrap(), 42);
}

//! `require_cursor_ticket`.

use futures::StreamExt;
use mosaik::{
    Network,
    collections::{ConnectStruct, Topic},
    groups::{Connect, Offset, Outbox, OutboxError, Subscription},
};

use super::{builder, customers, issue, staff, within};

#[mosaik::group_state("guards.shop", quorum = 1, require_ticket = staff(), clients = customers(), require_cursor_ticket = staff())]
#[derive(Clone, Default)]
struct Shop {
    #[outbox(keep = "64 MiB")]
    sales: Outbox<u8>,
}

#[mosaik::group_state]
impl Shop {
    pub fn buy(&mut self, seat: u8) {
        self.sales.push(seat);
    }
}

#[mosaik::replicated("guards.office", quorum = 1, require_cursor_ticket = staff())]
struct Office {
    news: Topic<u8>,
}

async fn take(mut subscription: Subscription<u8>) -> Result<u8, OutboxError> {
    let item = within(subscription.next()).await.unwrap()?.done().await?;
    subscription.flush().await.map(|()| item)
}

#[mosaik::network_test(sim)]
async fn client_changes_the_cursors_of_an_outbox_only_with_the_ticket(nodes: [Network; 3]) {
    nodes[1..].iter().for_each(|node| issue(&customers(), node));
    nodes[..2].iter().for_each(|node| issue(&staff(), node));
    let member = builder::<Shop>(&nodes[0]).join();
    let [mailer, customer] = [1, 2].map(|node| Shop::client_by_ticket(&nodes[node], *member.id()));
    within(customer.online()).await;
    for seat in 1..=3 {
        customer.buy(seat).await.unwrap();
    }

    let mut running = mailer.sales().subscribe_or_wait("mailer");
    within(running.next()).await.unwrap().unwrap().done().await.unwrap();

    let sales = customer.sales();
    assert_eq!(sales.unsubscribe("mailer").await, Err(OutboxError::NotAllowed));
    assert_eq!(take(sales.subscribe("mailer")).await, Err(OutboxError::NotAllowed));
    assert_eq!(take(sales.subscribe_or_wait("mailer")).await, Err(OutboxError::NotAllowed));
    assert_eq!(take(sales.after(Offset::START)).await, Ok(1));

    assert_eq!(take(running).await, Ok(2));
    assert_eq!(take(mailer.sales().subscribe("mailer")).await, Ok(3));
    mailer.sales().unsubscribe("mailer").await.unwrap();
    assert_eq!(take(mailer.sales().subscribe("mailer")).await, Ok(1));
}

#[mosaik::network_test(sim)]
async fn client_changes_the_cursors_of_a_topic_only_with_the_ticket(nodes: [Network; 3]) {
    issue(&staff(), &nodes[2]);
    let member = Office::writer(&nodes[0]);
    let [stranger, trusted] = [1, 2].map(|node| Office::client(&nodes[node]));
    within(stranger.online()).await;
    for item in 1..=2 {
        stranger.news().push(item).await.unwrap();
    }
    assert_eq!(take(member.news().subscribe("mailer")).await, Ok(1));

    assert_eq!(stranger.news().unsubscribe("mailer").await, Err(OutboxError::NotAllowed));
    assert_eq!(take(stranger.news().subscribe("mailer")).await, Err(OutboxError::NotAllowed));
    assert_eq!(take(trusted.news().subscribe("mailer")).await, Ok(2));
}

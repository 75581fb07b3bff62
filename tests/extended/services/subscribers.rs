//! Named subscribers that stop, start again, and run as replicas.

use std::{
    cell::RefCell,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::StreamExt;
use mosaik::jiff::Timestamp;
use mosaik::{
    Network,
    collections::{CollectionConfig, Topic},
    groups::{
        ApplyContext, CommandError, Connect, GroupKey, Keep, Outbox, OutboxError, Subscription,
    },
};
use mosaik_tests::{node_log::NodeLog, secs};
use tokio::time::{Instant, sleep, timeout};

use super::{Journal, journals, key, open, pass, position, run_and_stop, within};

async fn sales(nodes: &[Network], count: u64) -> Vec<Topic<u64>> {
    let config = CollectionConfig::default().keep(Keep::Items(1000));
    let topics =
        open(nodes, |node| Topic::new_with_config(node, "sales", config.clone()), Topic::when)
            .await;
    topics[0].extend(0..count).await.unwrap();
    topics
}

fn replica(node: &Network) -> Subscription<u64> {
    Topic::client(node, "sales").subscribe_or_wait("mailer")
}

/// The guide's loop. An item counts from the start of its work.
async fn mail(mut sales: Subscription<u64>, mailed: &RefCell<Vec<u64>>) -> Result<(), OutboxError> {
    while let Some(sale) = sales.next().await {
        let sale = sale?;
        mailed.borrow_mut().push(*sale);
        sleep(Duration::from_millis(30)).await;
        sale.done().await?;
    }
    Ok(())
}

fn assert_each_once(mailed: RefCell<Vec<u64>>, at_least: usize) {
    let mailed = mailed.into_inner();
    assert_eq!(mailed, Vec::from_iter(0..mailed.len().max(at_least) as u64));
}

#[mosaik::network_test(sim, seed = 1)]
async fn subscriber_that_ends_at_trimmed_items_starts_again_behind_them(nodes: [Network; 4]) {
    let topics = sales(&nodes, 1).await;
    drop(within(topics[0].subscribe("mailer").next()).await);
    topics[0].extend(1..1500).await.unwrap();
    pass(1).await;
    let ended = within(mail(replica(&nodes[3]), &RefCell::default())).await;
    nodes.crash(3);
    assert_eq!(ended, Err(OutboxError::Trimmed { lost: 500 }));
    assert_eq!(*within(topics[0].subscribe("mailer").next()).await.unwrap().unwrap(), 500);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn orderly_stops_repeat_no_item(nodes: [Network; 6]) {
    let topics = sales(&nodes, 1000).await;
    let mailed = RefCell::default();
    let [member, _, _, clients @ ..] = nodes;
    for node in clients {
        run_and_stop(node, async |node| {
            mail(Topic::client(node, "sales").subscribe("mailer"), &mailed).await
        })
        .await;
    }
    run_and_stop(member, async |_| mail(topics[0].subscribe("mailer"), &mailed).await).await;
    assert!(timeout(secs(3), mail(topics[1].subscribe("mailer"), &mailed)).await.is_err());
    assert_each_once(mailed, 150);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn waiting_replica_takes_over_at_a_stop_without_a_repeat(nodes: [Network; 5]) {
    let _topics = sales(&nodes, 1000).await;
    let mailed = RefCell::default();
    let [_, _, _, first, second] = nodes;
    let standby = async {
        sleep(secs(1) / 2).await;
        assert!(timeout(secs(4), mail(replica(&second), &mailed)).await.is_err());
    };
    tokio::join!(run_and_stop(first, async |node| mail(replica(node), &mailed).await), standby);
    assert_each_once(mailed, 100);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn holder_keeps_its_name_across_a_failover_and_loses_it_when_cut_off(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    let log = NodeLog::listen_at(tracing::Level::INFO);
    for line in 0..3 {
        members[0].write(line).await.unwrap();
    }
    let mut holder = Journal::client(&nodes[3], key()).written().subscribe_or_wait("mailer");
    assert_eq!(within(holder.next()).await.unwrap().unwrap().done().await, Ok(0));
    let leader = position(&nodes, members[0].leader());
    let mut standby = members[(leader + 1) % 3].written().subscribe_or_wait("mailer");
    assert!(timeout(secs(15), standby.next()).await.is_err());
    nodes.crash(leader);
    assert!(timeout(secs(30), standby.next()).await.is_err());
    assert_eq!([log.count("is now led by this node"), log.count("takes over")], [1, 0]);

    nodes.partition(&[&[0, 1, 2], &[3]]);
    assert_eq!(*timeout(secs(12), standby.next()).await.unwrap().unwrap().unwrap(), 1);
    assert_eq!(log.count("takes over"), 1);
    assert!(
        timeout(secs(1), holder.next()).await.is_err(),
        "it has the item, and must not yield it"
    );
    nodes.heal();
    assert_eq!(within(holder.next()).await.unwrap().unwrap_err(), OutboxError::Displaced);
}

#[mosaik::network_test(sim, seed = 1)]
async fn dropped_item_is_logged_and_alone_comes_again(nodes: [Network; 4]) {
    let log = NodeLog::listen();
    let _topics = sales(&nodes, 4).await;
    let mut sales = Topic::<u64>::reader(&nodes[3], "sales").subscribe_or_wait("mailer");
    let mut next = async || within(sales.next()).await.unwrap().unwrap();
    let [_in_work, dropped, done] = [next().await, next().await, next().await];
    done.done().await.unwrap();
    drop(dropped);
    let dropped_at = Instant::now();
    assert_eq!(*next().await, 1);
    assert_eq!(next().await.done().await, Ok(1));
    assert_eq!((*next().await, dropped_at.elapsed().as_secs()), (3, 2));
    assert_eq!(log.count("was dropped without `done`"), 1);
}

#[mosaik::group_state("tests.dates", quorum = 1)]
#[derive(Clone, Default)]
struct Dates {
    #[outbox(keep = "64 MiB")]
    dates: Outbox<SystemTime>,
}

#[mosaik::group_state]
impl Dates {
    /// Serde refuses a time before 1970.
    pub fn emit(&mut self) {
        self.dates.push(UNIX_EPOCH - Duration::from_secs(1));
        self.dates.push(UNIX_EPOCH);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn item_that_a_member_cannot_encode_holds_up_no_other(nodes: [Network; 2]) {
    // Only a start value or a migration can bring such an item.
    let mut start = Dates::default();
    start.emit();
    let member = Dates::join_with(&nodes[0], key(), start);
    within(member.when().online()).await;
    std::assert_matches!(member.emit().await, Err(CommandError::Panicked { .. }));

    let mut dates = Dates::client(&nodes[1], key()).dates().subscribe_or_wait("mailer");
    std::assert_matches!(within(dates.next()).await, Some(Err(OutboxError::Undecodable { .. })));
    assert_eq!(*within(dates.next()).await.unwrap().unwrap(), UNIX_EPOCH);
}

#[mosaik::group_state("tests.stalled", quorum = 1)]
#[derive(Clone, Default)]
struct Stalled {
    due: Option<Timestamp>,
    #[outbox(keep = "64 MiB")]
    items: Outbox<u8>,
}

#[mosaik::group_state]
impl Stalled {
    pub fn begin(&mut self, ctx: &ApplyContext) {
        self.due = Some(ctx.timestamp());
        self.items.push(1);
    }

    #[timer(at = self.due)]
    fn close(&mut self) {
        assert!(self.due.is_none(), "on purpose");
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn timer_and_subscriber_that_are_stuck_are_reported(nodes: [Network; 2]) {
    let member = Stalled::join(&nodes[0], key());
    within(member.when().online()).await;
    member.begin().await.unwrap();
    let _in_work = within(member.items().subscribe_or_wait("mailer").next()).await;
    for expected in [&[][..], &[(true, "close"), (false, "mailer")]] {
        pass(40).await;
        let report = nodes[1].inspector().status(nodes[0].local().id()).await.unwrap();
        let delays = report.members[0].services.iter().flat_map(|it| &it.delays).flatten();
        assert_eq!(Vec::from_iter(delays.map(|it| (it.is_timer, &*it.name))), expected);
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 5)]
async fn subscriber_that_stops_with_the_leader_is_replaced_at_once(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    for line in 0..2 {
        members[0].write(line).await.unwrap();
    }
    let leader = position(&nodes, members[0].leader());
    let mut holder = members[leader].written().subscribe_or_wait("mailer");
    assert_eq!(within(holder.next()).await.unwrap().unwrap().done().await, Ok(0));
    let mut standby = Journal::client(&nodes[3], key()).written().subscribe_or_wait("mailer");
    assert!(timeout(secs(5) / 2, standby.next()).await.is_err());

    let mut nodes = Vec::from(nodes);
    let (_, next) = tokio::join!(nodes.remove(leader).shutdown(), timeout(secs(1), standby.next()));
    assert_eq!(*next.unwrap().unwrap().unwrap(), 1);
}

#[mosaik::network_test(sim, seed = 1, seeds = 5)]
async fn name_that_is_released_around_a_change_of_leader_is_free(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    members[0].write(0).await.unwrap();
    let written = Journal::client(&nodes[3], key()).written();

    for ends_first in [true, false, true] {
        let mut holder = Some(written.subscribe_or_wait("mailer"));
        timeout(secs(2), holder.as_mut().unwrap().next()).await.unwrap().unwrap().unwrap();

        holder.take_if(|_| ends_first);
        sleep(secs(1) / 10).await;
        members[position(&nodes, members[0].leader())].step_down().await.unwrap();
    }
}

/// Reads until the subscription is idle. Returns the items, and the number of undecodable ones.
async fn read_all<T>(mut subscription: Subscription<T>) -> (Vec<T>, usize) {
    let (mut items, mut errors) = (Vec::new(), 0);
    while let Ok(next) = timeout(secs(5), subscription.next()).await {
        match next.unwrap() {
            Err(OutboxError::Undecodable { .. }) => errors += 1,
            item => items.push(item.unwrap().done().await.unwrap()),
        }
    }
    (items, errors)
}

#[mosaik::network_test(sim, seed = 1)]
async fn skipped_items_wait_for_a_subscriber_that_can_decode_them(nodes: [Network; 4]) {
    let topics = sales(&nodes, 1).await;
    topics[0].extend([300, 1, 70_000, 2]).await.unwrap();
    let narrow = Topic::<u8>::client(&nodes[3], "sales");
    assert_eq!(read_all(narrow.subscribe("mailer")).await, (vec![0, 1, 2], 2));
    assert_eq!(read_all(narrow.subscribe("mailer")).await, (vec![], 0));

    let (member, key) = (nodes[0].local().id(), GroupKey::from_secret("sales"));
    let cursors =
        nodes[0].inspector().cursors(member, *topics[0].group_id(), &key, "", None).await.unwrap();
    let skipped = Vec::from_iter(cursors[0].skipped.iter().map(|offset| offset.sequence()));
    assert_eq!((cursors.len(), skipped), (1, vec![2, 4]));

    topics[0].push(3).await.unwrap();
    drop(narrow);
    pass(1).await;
    let wider = Topic::<u16>::client(&nodes[3], "sales");
    assert_eq!(read_all(wider.subscribe_or_wait("mailer")).await, (vec![300, 3], 0));
    assert_eq!(read_all(topics[1].subscribe("mailer")).await, (vec![70_000], 0));
    assert_eq!(read_all(topics[1].subscribe("mailer")).await, (vec![], 0));
}

#[mosaik::network_test(sim, seed = 1)]
async fn skipped_items_beyond_the_limit_or_the_retention_are_logged(nodes: [Network; 4]) {
    let topics = sales(&nodes, 856).await;
    let log = NodeLog::listen();
    let narrow = Topic::<u8>::client(&nodes[3], "sales");
    assert_eq!(read_all(narrow.subscribe("mailer")).await.1, 600);
    assert_eq!(log.count("keeps no more undecodable items"), 1);

    topics[0].extend([0; 900]).await.unwrap();
    pass(30).await;
    assert!(log.count("has trimmed items that a subscriber could not decode") > 0);
    let (items, _) = read_all(topics[0].subscribe("mailer")).await;
    assert!(items.into_iter().eq((756..767).chain([0; 900])));
}

#[mosaik::network_test(sim, seed = 1)]
async fn moving_a_cursor_forward_gives_up_its_skipped_items(nodes: [Network; 4]) {
    let topics = sales(&nodes, 258).await;
    assert_eq!(read_all(Topic::<u8>::client(&nodes[3], "sales").subscribe("mailer")).await.1, 2);

    let (member, key) = (nodes[0].local().id(), GroupKey::from_secret("sales"));
    let change = Some(("mailer", mosaik::inspect::CursorChange::MoveToEnd));
    nodes[0].inspector().cursors(member, *topics[0].group_id(), &key, "", change).await.unwrap();
    assert_eq!(read_all(topics[0].subscribe("mailer")).await, (vec![], 0));
}

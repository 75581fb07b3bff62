//! Fields with `#[outbox]`, and their subscribers.

use std::time::Duration;

use futures::{StreamExt, future::join_all};
use mosaik::{
    Network,
    groups::{
        CommandError, Connect, Delivery, GroupKey, JoinError, Offset, Outbox, OutboxError, Quorum,
        Subscription,
    },
    testing::assert_no_divergence,
};
use tokio::time::{Instant, sleep, timeout};

use super::{Journal, JournalHandle, found, journals, key, pass, position, resume, within};

async fn next(subscription: &mut Subscription<u64>) -> Delivery<u64> {
    within(subscription.next()).await.unwrap().unwrap()
}

async fn write(journal: &JournalHandle, lines: std::ops::Range<u64>) {
    for written in within(join_all(lines.map(|line| journal.write(line)))).await {
        resume(written).await;
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn members_and_clients_read_from_an_offset_or_from_now(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    write(&members[0], 0..3).await;
    // Its item is dropped with the rest of the command.
    assert!(within(members[0].write(u64::MAX)).await.is_err());
    let mut offsets = Vec::new();
    for outbox in [members[1].written(), Journal::client(&nodes[3], key()).written()] {
        let first = next(&mut outbox.after(Offset::START)).await;
        assert_eq!((*first, *next(&mut outbox.after(first.offset())).await), (0, 1));
        offsets.push(first.offset());
        let mut from_now = outbox.after(within(outbox.end()).await.unwrap());
        let write_later = async {
            sleep(Duration::from_millis(10_500)).await;
            members[2].write(9).await.map(|_| Instant::now())
        };
        let (item, written) = tokio::join!(next(&mut from_now), write_later);
        assert!(*item == 9 && written.unwrap().elapsed() < Duration::from_millis(100));
    }
    assert_eq!((offsets[0], offsets[0].sequence()), (offsets[1], 1));
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn subscriber_sees_no_gap_or_repeat_while_each_member_is_cut_off(nodes: [Network; 5]) {
    let _members = journals(&nodes).await;
    let (writer, reader) = (Journal::client(&nodes[3], key()), Journal::client(&nodes[4], key()));
    let mut subscription = reader.written().subscribe("reader");
    let writes = async {
        for line in 0..300 {
            while writer.once(line).write(line).await.is_err() {}
            sleep(Duration::from_millis(100)).await;
        }
    };
    let faults = async {
        for member in 0..3 {
            pass(3).await;
            nodes.partition(&[&[member], &Vec::from_iter((0..5).filter(|it| *it != member))]);
            pass(7).await;
            nodes.heal();
        }
    };
    let reads = async {
        for line in 0..300 {
            assert_eq!(next(&mut subscription).await.done().await, Ok(line));
        }
    };
    tokio::join!(writes, faults, reads);
    within(subscription.flush()).await.unwrap();
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn name_resumes_at_the_first_item_that_is_not_done(mut nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    write(&members[0], 0..500).await;
    let before = members[0].committed();
    let mut subscription = Journal::client(&nodes[3], key()).written().subscribe("mailer");
    for line in 0..400 {
        let item = next(&mut subscription).await;
        if line != 300 {
            item.done().await.unwrap();
        }
    }
    within(subscription.flush()).await.unwrap();
    pass(1).await;
    assert!(members[0].committed() < before + 10_u64, "the cursor is written in batches");
    let lags = members[0].read(|it| Vec::from_iter(it.written.lags().map(|(_, lag)| lag)));
    assert_eq!(lags, [200]);

    nodes.restart(3).await;
    let outbox = Journal::client(&nodes[3], key()).written();
    let mut subscription = outbox.subscribe("mailer");
    assert_eq!(next(&mut subscription).await.done().await, Ok(300));
    // Dropping it still writes the cursor.
    drop(subscription);
    pass(1).await;
    assert_eq!(*next(&mut outbox.subscribe("mailer")).await, 301);
    within(outbox.unsubscribe("mailer")).await.unwrap();
    assert_eq!(*next(&mut outbox.subscribe("mailer")).await, 0);
}

#[mosaik::network_test(sim, seed = 1)]
async fn later_subscription_displaces_the_holder_of_a_name(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    write(&members[0], 0..1).await;
    let mut first = Journal::client(&nodes[3], key()).written().subscribe("mailer");
    let held = next(&mut first).await;
    let mut second = members[1].written().subscribe("mailer");
    assert_eq!(*next(&mut second).await, 0);
    held.done().await.unwrap();
    assert_eq!(within(first.flush()).await, Err(OutboxError::Displaced));
    assert_eq!(within(first.next()).await.unwrap().unwrap_err(), OutboxError::Displaced);
    assert!(within(first.next()).await.is_none());
    assert_eq!(*next(&mut members[2].written().subscribe("mailer")).await, 0);

    let too_long = within(members[0].written().subscribe("n".repeat(257)).next()).await;
    assert_eq!(too_long.unwrap().unwrap_err(), OutboxError::NameRefused);
}

#[mosaik::network_test(sim, seed = 1)]
async fn late_subscriber_learns_how_many_items_were_trimmed(nodes: [Network; 3]) {
    let members = journals(&nodes).await;
    write(&members[0], 0..1).await;
    next(&mut members[1].written().subscribe("late")).await.done().await.unwrap();
    write(&members[0], 1..1500).await;
    pass(1).await;
    assert!(members.iter().all(|member| member.read(|it| it.written.len()) == 1000));
    let mut late = members[1].written().subscribe("late");
    assert_eq!(within(late.next()).await.unwrap().unwrap_err(), OutboxError::Trimmed { lost: 499 });
    assert_eq!(*next(&mut late).await, 500);
    assert_no_divergence(&nodes).await;
}

#[mosaik::group_state("tests.events", quorum = 1)]
#[derive(Clone, Default)]
struct Events<T: Clone> {
    #[outbox(keep = "1m")]
    recent: Outbox<T>,
    #[outbox(keep = "1 KiB")]
    small: Outbox<T>,
}

#[mosaik::group_state]
impl<T: Clone> Events<T> {
    pub fn emit(&mut self, event: T) {
        self.recent.push(event.clone());
        self.small.push(event);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn outboxes_are_trimmed_by_age_and_by_size(nodes: [Network; 1]) {
    let events = Events::<String>::join(&nodes[0], key());
    within(events.when().online()).await;
    for _ in 0..20 {
        within(events.emit("x".repeat(119))).await.unwrap();
    }
    pass(59).await;
    assert_eq!(events.read(|it| (it.recent.len(), it.small.len())), (20, 8));
    pass(6).await;
    assert_eq!(events.read(|it| it.recent.len()), 0);

    let elastic = nodes[0].groups().with_key(GroupKey::from_secret("elastic"));
    let refused = elastic
        .with_quorum(Quorum::Majority)
        .with_state_machine(Events::<u8>::default())
        .try_join();
    assert_eq!(refused.err(), Some(JoinError::ElasticOutbox));
}

#[mosaik::network_test(sim, seed = 1)]
async fn restored_group_gives_out_no_offset_twice(nodes: [Network; 3]) {
    let members = journals(&nodes).await;
    write(&members[0], 0..2).await;
    let mut reading = members[0].written().subscribe("early");
    next(&mut reading).await.done().await.unwrap();
    within(reading.flush()).await.unwrap();
    let mut backup = Vec::new();
    within(members[0].backup(&mut backup)).await.unwrap();
    write(&members[0], 2..4).await;
    let seen = within(members[0].written().end()).await.unwrap();

    let restored = found(&nodes, |node| Journal::join(node, GroupKey::from_secret("new"))).await;
    // A subscriber that comes first does not keep it from being restored.
    let mut early = restored[1].written().subscribe("early");
    assert!(timeout(Duration::from_secs(1), early.next()).await.is_err());
    within(restored[0].restore(&backup[..])).await.unwrap();
    write(&restored[0], 10..11).await;
    let item =
        next(&mut restored[position(&nodes, restored[0].leader())].written().after(seen)).await;
    assert!(*item == 10 && item.offset() > seen && item.offset().sequence() == 3, "{item:?}");
    // It continues at the cursor of the backup.
    for line in [1, 10] {
        assert_eq!(next(&mut early).await.done().await, Ok(line));
    }
    within(early.flush()).await.unwrap();
}

#[mosaik::data]
#[derive(Clone, Debug, PartialEq)]
pub enum Rule {
    Always,
    Not(Box<Rule>),
}

#[mosaik::group_state("services.rules", quorum = 1)]
#[derive(Clone, Default)]
struct Rules {
    #[outbox(keep = 10)]
    added: Outbox<Rule>,
}

#[mosaik::group_state]
impl Rules {
    pub fn add(&mut self, negations: u32) {
        self.added.push((0..negations).fold(Rule::Always, |rule, _| Rule::Not(Box::new(rule))));
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn item_that_no_client_could_fetch_fails_its_command(member: Network, user: Network) {
    let _rules = Rules::join(&member, key());
    let client = Rules::client(&user, key());
    within(client.online()).await;

    let error = within(client.add(200)).await.unwrap_err();
    std::assert_matches!(error, CommandError::Panicked { message, .. } if message.contains("deeper"));

    within(client.add(0)).await.unwrap();
    let first = within(client.added().after(Offset::START).next()).await.unwrap().unwrap();
    assert_eq!((&*first, first.offset().sequence()), (&Rule::Always, 1));
}

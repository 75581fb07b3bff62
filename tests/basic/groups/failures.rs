//! State machines that panic, or that do not all do the same.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use mosaik::{
    Bytes, Group, Network, UniqueId,
    futures::FutureExt,
    groups::{
        ApplyContext, CommandError, ConsensusConfig, Consistency, GroupEvent, GroupKey, Index,
        Quorum, StateMachine, decode_state, encode_state,
    },
    primitives::encoding::{DecodeError, EncodeError},
};
use mosaik_tests::{
    Counter, PANIC,
    groups::{
        all_equal, all_online, await_event, builder, builder_of, event, founded, join, one_leader,
    },
    pass, secs, within,
};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

#[mosaik::network_test(sim, seed = 1)]
async fn command_that_panics_is_skipped_and_the_group_stays_online(nodes: [Network; 3]) {
    let groups = founded(&nodes).await;
    let other = &groups[(one_leader(&groups).await + 1) % 3];
    within(secs(5), "a command", other.execute(1)).await.unwrap();
    let mut events: Vec<_> = groups.iter().map(Group::events).collect();
    // The first command has changed the state when the second one panics.
    let bad = within(secs(5), "its answer", other.execute_many([5, PANIC])).await;
    let Err(CommandError::Panicked { index, message }) = bad else { panic!("{bad:?}") };
    assert!(index == 2 && message.contains("on purpose"), "{index} {message}");
    let next = within(secs(5), "a command", other.execute(1)).await.unwrap();
    assert_eq!((next.index(), *next), (Index(4), 2));
    assert_eq!(all_equal(&groups).await, [1, 1]);
    pass(secs(20)).await;
    for events in &mut events {
        let all: Vec<_> = std::iter::from_fn(|| events.try_recv().ok()).collect();
        assert_eq!(all, [GroupEvent::Skipped { index: Index(2) }]);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn readers_see_neither_a_half_changed_state_nor_an_older_one(nodes: [Network; 1]) {
    let group = join(&nodes[0]);
    within(secs(20), "a group's start", group.when().online()).await;
    let (reader, is_done) = (group.clone(), Arc::new(AtomicBool::new(false)));
    let stop = is_done.clone();
    let reading = std::thread::spawn(move || {
        let mut last = 0;
        while !stop.load(Ordering::Relaxed) {
            let sum = reader.read(|state| state.query(()));
            assert!(sum >= last && sum.is_multiple_of(2), "{sum} after {last}");
            last = sum;
        }
    });
    for _ in 0..50 {
        group.execute(2).await.unwrap();
        group.execute_many([1, PANIC]).await.unwrap_err();
    }
    is_done.store(true, Ordering::Relaxed);
    reading.join().unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn member_that_panics_alone_is_reported_as_diverged(nodes: [Network; 3]) {
    let fragile: [Arc<AtomicBool>; 3] = Default::default();
    let groups: Vec<_> = nodes
        .iter()
        .zip(&fragile)
        .map(|(node, fragile)| {
            let machine = Counter { fragile: fragile.clone(), ..Counter::default() };
            builder_of(node, machine).with_quorum(Quorum::Strict(3)).join()
        })
        .collect();
    all_online(&groups).await;
    let leader = one_leader(&groups).await;
    let mut events = groups[leader].events();
    fragile[leader].store(true, Ordering::Relaxed);
    let other = &groups[(leader + 1) % 3];
    assert_eq!(within(secs(5), "a command", other.execute(1)).await.unwrap().index(), 1);
    await_event(&mut events, GroupEvent::Skipped { index: Index(1) }).await;
    event(&mut events, |event| matches!(event, GroupEvent::Diverged { .. }).then_some(())).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn commands_around_one_that_panics_are_applied_once(nodes: [Network; 3]) {
    let groups: Vec<_> = nodes
        .iter()
        .map(|node| builder(node).with_quorum(Quorum::Strict(3)).snapshot_every(5).join())
        .collect();
    all_online(&groups).await;
    let leader = one_leader(&groups).await;
    for number in 1..=12 {
        within(secs(5), "a command", groups[0].execute(number)).await.unwrap();
    }
    let calls = [1, PANIC, 2].map(|number| tokio::spawn(groups[leader].execute(number)));
    let [before, bad, after] = calls;
    assert_eq!(within(secs(5), "an answer", before).await.unwrap().unwrap(), 13);
    let bad = within(secs(5), "an answer", bad).await.unwrap();
    std::assert_matches!(bad, Err(CommandError::Panicked { index, .. }) if index == 14);
    assert_eq!(within(secs(5), "an answer", after).await.unwrap().unwrap(), 15);
    let expected: Vec<u64> = (1..=12).chain([1, 2]).collect();
    assert_eq!(all_equal(&groups).await, expected);
}

#[mosaik::network_test(sim, seed = 1)]
async fn later_member_skips_the_same_command(nodes: [Network; 4]) {
    let mut groups = founded(&nodes[..3]).await;
    within(secs(5), "a command", groups[0].execute(1)).await.unwrap();
    within(secs(5), "its answer", groups[0].execute(PANIC)).await.unwrap_err();
    groups.push(builder(&nodes[3]).with_quorum(Quorum::Strict(3)).join());
    all_online(&groups).await;
    assert_eq!(within(secs(5), "a command", groups[3].execute(1)).await.unwrap().index(), 3);
    assert_eq!(all_equal(&groups).await, [1, 1]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn diverged_member_is_reported(nodes: [Network; 3]) {
    let machine = |place: usize| Counter { error: u64::from(place == 2), ..Counter::default() };
    let groups: Vec<_> = nodes
        .iter()
        .enumerate()
        .map(|(place, node)| builder_of(node, machine(place)).with_quorum(Quorum::Strict(3)).join())
        .collect();
    all_online(&groups).await;
    let mut events: Vec<_> = groups.iter().map(Group::events).collect();
    let other = nodes[2].local().id();
    within(secs(5), "a command", groups[0].execute(1)).await.unwrap();
    for events in &mut events[..2] {
        let index = event(events, |event| match event {
            GroupEvent::Diverged { peer, index } => {
                assert_eq!(*peer, other);
                Some(*index)
            }
            _ => None,
        });
        assert_eq!(index.await, 1);
    }
    let peer = event(&mut events[2], |event| match event {
        GroupEvent::Diverged { peer, .. } => Some(*peer),
        _ => None,
    });
    assert_ne!(peer.await, other);
}

/// Counts down the reads in this process, and refuses the one at zero: by one member of several.
static READS_LEFT: AtomicI64 = AtomicI64::new(-1);

#[derive(Clone, Debug, Serialize)]
struct Fickle(u64);

impl<'de> Deserialize<'de> for Fickle {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = u64::deserialize(deserializer)?;
        match READS_LEFT.fetch_sub(1, Ordering::Relaxed) == 0 {
            true => Err(D::Error::custom("on purpose")),
            false => Ok(Self(number)),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = Fickle;
    type Response = u64;
    type Query = ();
    type QueryResult = u64;

    fn signature(&self) -> UniqueId {
        "tests.sum".into()
    }

    fn apply(&mut self, by: Fickle, _: &ApplyContext) -> u64 {
        self.0 += by.0;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(self)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state(bytes)
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 4)]
async fn command_that_one_member_alone_refuses_is_noticed_soon(nodes: [Network; 3]) {
    let join = |node: &Network| {
        let builder = node.groups().with_key(GroupKey::from_secret("fickle"));
        let builder = builder.with_state_machine(Sum::default()).with_quorum(Quorum::Strict(3));
        builder.with_consensus_config(ConsensusConfig::fast()).join()
    };
    let groups = nodes.each_ref().map(join);
    for group in &groups {
        within(secs(20), "a group's start", group.when().online()).await;
    }
    let mut events = groups.each_ref().map(Group::events);
    within(secs(5), "a command", groups[0].execute(Fickle(1))).await.unwrap();
    // The states were equal when they were compared for the first time.
    pass(secs(5)).await;
    // The first read is the leader's, whose refusal would hold for all.
    READS_LEFT.store(1, Ordering::Relaxed);
    let _ = within(secs(5), "a command", groups[0].execute(Fickle(1))).await;
    for events in &mut events {
        event(events, |event| matches!(event, GroupEvent::Diverged { .. }).then_some(())).await;
    }
}

/// Answers even numbers only.
#[mosaik::group_state("tests.picky", quorum = 1)]
#[derive(Clone, Default)]
struct Picky;

#[mosaik::group_state]
impl Picky {
    pub fn half(&self, number: u64) -> u64 {
        assert!(number.is_multiple_of(2), "on purpose");
        number / 2
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn query_panic_propagates_to_the_caller(node: Network) {
    let group = Picky::join(&node, GroupKey::from_secret("picky"));
    within(secs(20), "a group's start", group.when().online()).await;
    assert!(AssertUnwindSafe(group.half(3)).catch_unwind().await.is_err());
    assert_eq!(within(secs(5), "an answer", group.half(4)).await.unwrap(), 2);
}

#[mosaik::network_test(sim, seed = 1)]
async fn read_panic_propagates_to_the_caller(nodes: [Network; 1]) {
    let group = join(&nodes[0]);
    within(secs(20), "a group's start", group.when().online()).await;
    let read = AssertUnwindSafe(|| group.read(|_| panic!("on purpose")));
    assert!(catch_unwind(read).is_err());
    assert_eq!(*within(secs(5), "a command", group.execute(2)).await.unwrap(), 2);
    assert_eq!(*group.query((), Consistency::Strong).await.unwrap(), 2);
}

#[mosaik::network_test(sim, seed = 1)]
async fn identical_members_never_report_divergence(nodes: [Network; 3]) {
    let groups: Vec<_> = nodes
        .iter()
        .map(|node| builder(node).with_quorum(Quorum::Strict(3)).snapshot_every(10).join())
        .collect();
    all_online(&groups).await;
    let mut events: Vec<_> = groups.iter().map(Group::events).collect();
    for round in 0..20 {
        for number in 0..10 {
            let group = &groups[number as usize % 3];
            within(secs(5), "a command", group.execute(number)).await.unwrap();
        }
        pass(secs(2)).await;
        if round % 5 == 0 {
            let leader = one_leader(&groups).await;
            let _ = within(secs(5), "the transfer", groups[leader].step_down()).await;
        }
    }
    all_equal(&groups).await;
    for events in &mut events {
        while let Ok(event) = events.try_recv() {
            assert!(!matches!(event, GroupEvent::Diverged { .. }), "{event:?}");
        }
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn checkpoints_of_successive_leaders_are_kept_apart(nodes: [Network; 3]) {
    let groups = founded(&nodes).await;
    let mut events: Vec<_> = groups.iter().map(Group::events).collect();
    within(secs(5), "a command", groups[0].execute(1)).await.unwrap();
    // Nobody says anything any more.
    for _ in 0..6 {
        pass(secs(3)).await;
        let leader = one_leader(&groups).await;
        let _ = within(secs(5), "the transfer", groups[leader].step_down()).await;
    }
    pass(secs(11)).await;
    for events in &mut events {
        while let Ok(event) = events.try_recv() {
            assert!(!matches!(event, GroupEvent::Diverged { .. }), "{event:?}");
        }
    }
}

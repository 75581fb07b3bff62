//! Types that serde alone would write as one value and read as another.

use std::time::Instant;

use mosaik::{
    Network,
    collections::{self, Abort, CellCommand, Map, MapCommand, QueueCommand, TxError},
    futures::StreamExt,
    groups::{CommandError, GroupKey, JoinError},
    primitives::encoding::EncodeError,
    streams::producer::{BuilderError, SendError},
};
use mosaik_tests::{secs, within};
use serde::{Deserialize, Serialize};

/// A variant that is not for the wire stands before others, and the macro sees it.
#[mosaik::stream("tests.macros.command")]
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    Start,
    #[serde(skip)]
    Internal(Instant),
    Stop,
    Delete {
        force: bool,
    },
}

/// Here no macro sees it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Action {
    Start,
    #[expect(dead_code, reason = "it never travels")]
    #[serde(skip)]
    Internal,
    Stop,
    Delete,
}

const FAULT: &str = "`Action::Stop` is read as `Action::Delete`";

#[mosaik::stream("tests.macros.order")]
#[derive(Debug, Clone, PartialEq)]
pub struct Order {
    actions: Vec<Action>,
}

/// An id with a checksum: nobody can make one up, and so nothing is known of what is beside it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
struct Checksummed(u64);

impl TryFrom<u64> for Checksummed {
    type Error = &'static str;

    fn try_from(id: u64) -> Result<Self, Self::Error> {
        if id % 1_000_003 == 7 { Ok(Self(id)) } else { Err("the checksum is another one") }
    }
}

impl From<Checksummed> for u64 {
    fn from(id: Checksummed) -> Self {
        id.0
    }
}

#[mosaik::stream("tests.macros.job")]
#[derive(Debug, Clone, PartialEq)]
pub struct Job {
    id: Checksummed,
    action: Action,
}

#[mosaik::group_state("tests.macros.commands", quorum = 1)]
#[derive(Clone, Default)]
struct Commanded(u64);

#[mosaik::group_state]
impl Commanded {
    pub fn act(&mut self, action: Action) {
        self.0 += u64::from(action == Action::Stop);
    }
}

#[mosaik::group_state("tests.macros.kept", quorum = 1)]
#[derive(Clone, Default)]
struct Kept(Option<Action>);

#[mosaik::group_state]
impl Kept {
    pub fn stop(&mut self) {
        self.0 = Some(Action::Stop);
    }
}

#[mosaik::group_state("tests.macros.answering", quorum = 1)]
#[derive(Clone, Default)]
struct Answering(u64);

#[mosaik::group_state]
impl Answering {
    pub fn next(&mut self, stop: bool) -> Job {
        let action = if stop { Action::Stop } else { Action::Start };
        Job { id: Checksummed(7), action }
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn variants_after_a_skipped_one_round_trip([a, b]: [Network; 2]) {
    let producer = Command::producer(&a);
    let mut consumer = Command::consumer(&b);
    let map = Map::<u8, Command>::new(&a, "tests.macros.commands");
    let commands = [Command::Start, Command::Stop, Command::Delete { force: true }];
    for (key, command) in (0..).zip(commands) {
        within(secs(20), "a send", producer.send(command.clone())).await.unwrap();
        assert_eq!(within(secs(20), "its arrival", consumer.next()).await, Some(command.clone()));
        within(secs(20), "the map", map.when().online()).await;
        within(secs(20), "a write", map.insert(key, command.clone())).await.unwrap();
        assert_eq!(map.get(&key), Some(command));
    }
    let refused = producer.send(Command::Internal(Instant::now())).await;
    std::assert_matches!(refused, Err(SendError::Encoding(..)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn producer_of_values_that_do_not_round_trip_is_refused([node]: [Network; 1]) {
    let refused = node.streams().producer::<Order>().build();
    let Err(BuilderError::Unreadable { reason, .. }) = refused else { panic!("{refused:?}") };
    assert!(reason.contains(FAULT) && reason.contains("`#[mosaik::data]`"), "{reason}");
    let by_name = node.streams().producer::<Action>().with_stream_id("tests.macros.action").build();
    std::assert_matches!(by_name, Err(BuilderError::Unreadable { .. }));
    let sent = Order::producer(&node).send(Order { actions: vec![Action::Stop] }).await;
    std::assert_matches!(sent, Err(SendError::Closed(Some(_))));
}

#[mosaik::network_test(sim, seed = 1)]
async fn value_that_escapes_the_upfront_check_is_refused_on_send([a, b]: [Network; 2]) {
    let (producer, mut consumer) = (Job::producer(&a), Job::consumer(&b));
    let map = Map::<u8, Job>::new(&a, "tests.macros.jobs");
    let job = |action| Job { id: Checksummed(7), action };
    for (key, action, is_sound) in
        [(0, Action::Start, true), (1, Action::Stop, false), (2, Action::Delete, false)]
    {
        let sent = within(secs(20), "a send", producer.send(job(action.clone()))).await;
        let written = within(secs(20), "a write", map.insert(key, job(action))).await;
        if is_sound {
            assert_eq!((sent, written.is_ok()), (Ok(()), true));
            let arrived = within(secs(20), "its arrival", consumer.next()).await;
            assert_eq!(arrived, Some(job(Action::Start)));
        } else {
            let Err(SendError::Encoding(_, error)) = sent else { panic!("{sent:?}") };
            assert!(error.to_string().contains("`#[mosaik::data]`"), "{error}");
            std::assert_matches!(written, Err(collections::Error::Encoding(..)));
        }
    }
    assert_eq!(map.len(), 1);
}

#[mosaik::replicated("tests.macros.board")]
pub struct Board {
    jobs: Map<u8, Job>,
    last: Job,
    queue: PriorityQueue<u8, u8, Job>,
}

#[mosaik::network_test(sim, seed = 1)]
async fn every_write_method_refuses_unreadable_values([node]: [Network; 1]) {
    let job = |action| Job { id: Checksummed(7), action };
    let (sound, bad) = (|| job(Action::Start), || job(Action::Stop));
    let board = Board::writer(&node);
    within(secs(20), "the board", board.when().online()).await;
    let queue = board.queue();
    within(secs(20), "a write", queue.insert(1, 1, sound())).await.unwrap();
    within(secs(20), "a write", board.last().write(sound())).await.unwrap();
    within(secs(20), "a write", board.jobs().insert(1, sound())).await.unwrap();

    let refused = |error: Option<EncodeError>| {
        let Some(EncodeError::Unreadable(reason)) = error else { panic!("{error:?}") };
        assert!(reason.contains("`#[mosaik::data]`"), "{reason}");
    };
    macro_rules! refuses {
        ($($write:expr),* $(,)?) => {$(
            match within(secs(20), "a write", $write).await {
                Err(collections::Error::Encoding(_, error)) => refused(Some(error)),
                other => panic!("{}: {other:?}", stringify!($write)),
            }
        )*};
    }
    refuses![
        queue.update_value(&1, bad()),
        queue.try_exchange_value(&1, sound(), Some(bad())),
        queue.execute(QueueCommand::UpdateValue(1, bad())),
        queue.execute_many(vec![
            QueueCommand::Insert(1, 2, sound()),
            QueueCommand::Insert(1, 2, bad())
        ]),
        board.last().update(|_| Some(bad())),
        board.jobs().entry(1).update(|_| Some(bad())),
        board.jobs().extend([(2, sound()), (3, bad())]),
        board.execute(BoardCommand::Jobs(MapCommand::Insert(1, bad()))),
        board.execute_many(vec![BoardCommand::Last(CellCommand::Write(bad()))]),
    ];
    macro_rules! aborts {
        ($(|$tx:ident| $write:expr),* $(,)?) => {$(
            let written = board.transaction(|$tx| {
                let _ = $write;
                Ok::<_, Abort>(())
            });
            match within(secs(20), "a transaction", written).await {
                Err(TxError::Encoding(error)) => refused(Some(error)),
                other => panic!("{}: {other:?}", stringify!($write)),
            }
        )*};
    }
    aborts![
        |tx| tx.queue().insert(1, 2, bad()),
        |tx| tx.queue().extend([(1, 2, bad())]),
        |tx| tx.queue().update_value(&1, bad()),
        |tx| tx.queue().try_exchange_value(&1, &sound(), Some(&bad())),
        |tx| tx.last().set(bad()),
        |tx| tx.jobs().insert(1, bad()),
        |tx| tx.jobs().insert_and_get(1, bad()),
        |tx| tx.jobs().try_exchange(&1, None, Some(&bad())),
    ];
    assert_eq!(board.last().read(), Some(sound()));
    assert_eq!(board.jobs().iter().collect::<Vec<_>>(), [(1, sound())]);
    assert_eq!((queue.len(), queue.get(&1)), (1, Some(sound())));
}

#[mosaik::network_test(sim, seed = 1)]
async fn collection_refuses_values_that_do_not_round_trip([node]: [Network; 1]) {
    let map = Map::<u8, Action>::new(&node, "tests.macros.actions");
    let written = within(secs(20), "a refusal", map.insert(1, Action::Stop)).await;
    std::assert_matches!(written, Err(collections::Error::Failed(_)));
    assert_eq!(map.get(&1), None);
}

#[mosaik::network_test(sim, seed = 1)]
async fn group_whose_types_do_not_round_trip_is_not_joined([node]: [Network; 1]) {
    let key = GroupKey::from_secret("unreadable");
    let groups = node.groups();
    for refused in [
        groups.with_key(key).with_state_machine(Commanded::default()).try_join().map(drop),
        groups.with_key(key).with_state_machine(Kept::default()).try_join().map(drop),
    ] {
        let Err(JoinError::Unreadable(reason)) = refused else { panic!("{refused:?}") };
        assert!(reason.contains(FAULT), "{reason}");
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn response_that_does_not_round_trip_is_an_error([node]: [Network; 1]) {
    let group = Answering::join(&node, GroupKey::from_secret("unreadable"));
    let answered = within(secs(20), "an answer", group.next(false)).await;
    assert_eq!(answered.unwrap(), Job { id: Checksummed(7), action: Action::Start });
    let answered = within(secs(20), "an answer", group.next(true)).await;
    std::assert_matches!(answered, Err(CommandError::Undecodable { .. }));
}

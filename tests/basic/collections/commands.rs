//! Writes that are values.

use std::{ops::Bound, time::Duration};

use mosaik::{
    Network,
    collections::{
        Cell, CellCommand, Error, Map, MapCommand, Once, OnceCommand, PriorityQueue, QueueCommand,
        Set, SetCommand, Vec, VecCommand,
    },
    futures::FutureExt,
    groups::ConsensusConfig,
    primitives::encoding,
};
use mosaik_tests::{eventually, secs};

use super::{config, done, online, reach};

/// Work that is to be done, and what came of it.
#[mosaik::replicated("tests.works", consensus = ConsensusConfig::fast())]
pub struct Works {
    /// By their numbers.
    pub open_jobs: Map<u64, String>,
    pub log: Vec<String>,
    pub paused: bool,
}

#[mosaik::network_test(sim, seed = 1)]
async fn commands_on_several_fields_apply_together(nodes: [Network; 2]) {
    let works = Works::writer(&nodes[0]);
    let reader = Works::reader(&nodes[1]);
    online(works.when()).await;
    let commands = vec![
        WorksCommand::OpenJobs(MapCommand::Insert(1, "dig".into())),
        WorksCommand::Log(VecCommand::PushBack("to dig".into())),
        WorksCommand::Paused(CellCommand::Write(true)),
        WorksCommand::OpenJobs(MapCommand::Insert(2, "fill".into())),
    ];
    // They are kept, or come from elsewhere.
    let sent = encoding::encode(&commands).unwrap();
    let commands: std::vec::Vec<WorksCommand> = encoding::decode(&sent).unwrap();
    assert_eq!(format!("{:?}", commands[0]), "OpenJobs");
    let before = works.version();
    let version = done(works.execute_many(commands)).await;
    assert_eq!(version.0, before.0 + 1_u64, "they have one version");
    reach(reader.when(), version).await;
    let all = reader.read(|works| {
        (works.open_jobs.len(), works.log.iter().cloned().collect::<String>(), works.paused.get())
    });
    assert_eq!(all, (2, "to dig".into(), Some(true)));
    done(works.execute(WorksCommand::OpenJobs(MapCommand::Remove(1)))).await;
    assert_eq!(works.open_jobs().keys().collect::<std::vec::Vec<_>>(), [2]);
    // The accessors take commands of their own field.
    done(works.log().execute(VecCommand::PushBack("now".into()))).await;
    let more = ["and", "then"].map(|text| VecCommand::PushBack(text.into()));
    done(works.log().execute_many(more.into())).await;
    done(works.paused().execute(CellCommand::Clear)).await;
    let log: std::vec::Vec<_> = works.log().iter().map(|line| line.to_string()).collect();
    assert_eq!(log, ["to dig", "now", "and", "then"]);
    assert_eq!((works.open_jobs().len(), works.paused().read()), (1, None));
    let version = works.version();
    assert_eq!(done(works.execute_many(vec![])).await, version, "nothing is logged");
}

#[mosaik::network_test(sim, seed = 1)]
async fn command_matches_the_method_of_the_same_name(node: Network) {
    let map = Map::<u8, u8>::new_with_config(&node, "map", config());
    let set = Set::<u8>::new_with_config(&node, "set", config());
    let vec = Vec::<u8>::new_with_config(&node, "vec", config());
    let cell = Cell::<u8>::new_with_config(&node, "cell", config());
    let once = Once::<u8>::new_with_config(&node, "once", config());
    let queue = PriorityQueue::<u8, u8, u8>::new_with_config(&node, "queue", config());
    for when in [map.when(), set.when(), vec.when(), cell.when(), once.when(), queue.when()] {
        online(when).await;
    }

    use MapCommand as M;
    let long = Duration::from_secs(3_600);
    done(map.execute_many(vec![M::Insert(0, 0), M::Clear, M::Insert(1, 1), M::Insert(2, 2)])).await;
    done(map.execute(M::CompareExchange(1, Some(1), Some(5)))).await;
    done(map.execute(M::CompareExchange(2, Some(9), None))).await;
    done(map.execute_many(vec![M::InsertFor(3, 3, long), M::InsertWhileMember(4, 4)])).await;
    done(map.execute(M::Remove(2))).await;
    assert_eq!(map.iter_sorted().collect::<std::vec::Vec<_>>(), [(1, 5), (3, 3), (4, 4)]);

    use SetCommand as S;
    done(set.execute_many(vec![S::Insert(0), S::Clear, S::Insert(1), S::Insert(2)])).await;
    done(set.execute_many(vec![S::InsertFor(3, long), S::InsertWhileMember(4), S::Remove(1)]))
        .await;
    let mut all: std::vec::Vec<_> = set.iter().collect();
    all.sort_unstable();
    assert_eq!(all, [2, 3, 4]);

    use VecCommand as V;
    done(vec.execute_many(vec![V::PushBack(9), V::Clear, V::PushBack(1), V::PushFront(2)])).await;
    done(vec.execute_many(vec![V::Insert(1, 3), V::Insert(3, 4), V::PushBack(5)])).await;
    assert_eq!(vec.iter().collect::<std::vec::Vec<_>>(), [2, 3, 1, 4, 5]);
    done(vec.execute_many(vec![V::Swap(0, 2), V::Remove(1), V::PopFront])).await;
    assert_eq!(vec.iter().collect::<std::vec::Vec<_>>(), [2, 4, 5]);
    done(vec.execute_many(vec![V::PopBack, V::Truncate(1)])).await;
    assert_eq!(vec.iter().collect::<std::vec::Vec<_>>(), [2]);

    done(cell.execute(CellCommand::CompareExchange(None, Some(1)))).await;
    assert_eq!(cell.read(), Some(1));
    done(cell.execute(CellCommand::Clear)).await;
    assert_eq!(cell.read(), None);
    done(once.execute_many(vec![OnceCommand::Write(1), OnceCommand::Write(2)])).await;
    assert_eq!(once.read(), Some(1));

    use QueueCommand as Q;
    done(queue.execute_many(vec![Q::Insert(0, 0, 0), Q::Clear])).await;
    done(queue.execute_many((1..=6).map(|n| Q::Insert(n, n, n)).collect())).await;
    done(queue.execute_many(vec![Q::PopMin, Q::PopMax, Q::Remove(2), Q::UpdateValue(3, 7)])).await;
    done(queue.execute(Q::UpdatePriority(5, 1))).await;
    done(queue.execute(Q::CompareExchangeValue(4, 4, Some(8)))).await;
    assert_eq!(queue.iter().collect::<std::vec::Vec<_>>(), [(1, 5, 5), (3, 3, 7), (4, 4, 8)]);
    done(queue.execute(Q::RemoveRange(Bound::Excluded(1), Bound::Included(3)))).await;
    assert_eq!(queue.iter().collect::<std::vec::Vec<_>>(), [(1, 5, 5), (4, 4, 8)]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn failed_commands_are_returned(node: Network) {
    let works = Works::writer(&node);
    online(works.when()).await;
    let large = vec![WorksCommand::Log(VecCommand::PushBack("x".repeat(9 << 20)))];
    let refused = works.execute_many(large).await;
    let Err(Error::TooLarge { value, .. }) = refused else { panic!("{refused:?}") };
    assert_eq!(value.len(), 1);
    drop(node);
    eventually(secs(5), "its end", || works.when().offline().now_or_never().is_some()).await;
    let ended = works.execute(WorksCommand::Paused(CellCommand::Clear)).await;
    std::assert_matches!(ended, Err(Error::NetworkDown));
}

#[mosaik::network_test(sim, seed = 1)]
async fn transactions_insert_expiring_entries(nodes: [Network; 1]) {
    let works = Works::writer(&nodes[0]);
    online(works.when()).await;
    let inserted = works.transaction(|tx| {
        tx.open_jobs().insert_for(1, "soon over".into(), secs(5));
        tx.open_jobs().insert_while_member(2, "for as long as I am here".into());
        Ok(tx.open_jobs().len())
    });
    assert_eq!(done(inserted).await, 2);
    eventually(secs(20), "the end of one", || works.open_jobs().len() == 1).await;
    assert!(works.open_jobs().contains_key(&2));
}

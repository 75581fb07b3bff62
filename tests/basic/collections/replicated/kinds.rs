//! A replicated struct with a field of every collection kind.

use mosaik::{Network, groups::ConsensusConfig};

use super::key;
use crate::{done, online, reach};

type Seats = mosaik::collections::Map<u32, String>;

/// A field of each kind.
#[mosaik::replicated("tests.theatre", consensus = ConsensusConfig::fast(), version = 2)]
#[derive(Debug, PartialEq)]
pub struct Theatre {
    /// Declared through a type alias, which only the compiler can resolve.
    pub seats: Seats,
    pub queue: PriorityQueue<u32, String, u8>,
    pub best: mosaik::collections::PriorityQueue<u32, String, (), 2>,
    pub shown: Vec<String>,
    pub closed: Set<u32>,
    pub play: Cell<String>,
    pub founded: Once<u32>,
    pub motd: String,
    pub bytes: std::vec::Vec<u8>,
}

/// The same type as a stand-alone collection.
fn count(map: &mosaik::collections::Map<u32, String>) -> usize {
    map.len()
}

#[mosaik::network_test(sim, seed = 1)]
async fn field_may_be_of_any_kind(nodes: [Network; 2]) {
    let theatre = Theatre::writer(&nodes[0]);
    let reader = Theatre::reader(&nodes[1]);
    online(theatre.when()).await;
    done(theatre.seats().insert(1, key("ann"))).await;
    done(theatre.queue().insert(3, key("bob"), 1)).await;
    done(theatre.best().extend((1..5).map(|n| (n, n.to_string(), ())))).await;
    done(theatre.shown().push_back(key("hamlet"))).await;
    done(theatre.closed().insert(7)).await;
    done(theatre.play().write(key("faust"))).await;
    done(theatre.founded().write(1900)).await;
    done(theatre.motd().write(key("welcome"))).await;
    let version = done(theatre.bytes().write(vec![1, 2])).await;
    assert_eq!(count(theatre.seats()), 1);
    reach(reader.when(), version).await;
    reader.read(|theatre| {
        assert_eq!(theatre.seats.get(&1), Some(key("ann")));
        assert_eq!(theatre.queue.get_min(), Some((3, key("bob"), 1)));
        assert_eq!(theatre.best.len(), 2);
        assert_eq!(theatre.shown.front(), Some(key("hamlet")));
        assert!(theatre.closed.contains(&7));
        assert_eq!(theatre.play.get(), Some(key("faust")));
        assert_eq!(theatre.founded.get(), Some(1900));
        assert_eq!(theatre.motd.get(), Some(key("welcome")));
        assert_eq!(theatre.bytes.get(), Some(vec![1, 2]));
    });
    assert_eq!(reader.motd().read(), Some(key("welcome")));
}

#[mosaik::network_test(sim, seed = 1)]
async fn all_kinds_take_part_in_transactions(nodes: [Network; 2]) {
    let theatre = Theatre::writer(&nodes[0]);
    let reader = Theatre::reader(&nodes[1]);
    online(theatre.when()).await;
    done(theatre.shown().extend([key("a"), key("b"), key("c")])).await;
    done(theatre.queue().extend([(1, key("x"), 1), (2, key("y"), 2), (3, key("z"), 3)])).await;
    let done = theatre
        .transaction(|tx| {
            let shown = tx.shown();
            assert_eq!(
                (shown.len(), shown.front(), shown.back()),
                (3, Some(key("a")), Some(key("c")))
            );
            assert_eq!((shown.index_of(&key("b")), shown.contains(&key("d"))), (Some(1), false));
            assert!(shown.insert(1, key("i")) && !shown.insert(9, key("j")));
            shown.swap(0, 1);
            assert_eq!(shown.elements(), [key("i"), key("a"), key("b"), key("c")]);
            assert_eq!(
                (shown.take(1), shown.pop_front(), shown.pop_back()),
                (Some(key("a")), Some(key("i")), Some(key("c")))
            );
            shown.push_front(key("f"));
            shown.push_back(key("g"));
            shown.remove(9);
            shown.truncate(2);
            let queue = tx.queue();
            assert_eq!(
                (queue.len(), queue.get(&key("y")), queue.get_priority(&key("y"))),
                (3, Some(2), Some(2))
            );
            assert_eq!(
                (queue.get_min(), queue.get_max()),
                (Some((1, key("x"), 1)), Some((3, key("z"), 3)))
            );
            queue.update_priority(&key("x"), 9);
            queue.update_value(&key("x"), 8);
            assert!(queue.try_exchange_value(&key("x"), &8, Some(&7)));
            assert_eq!(
                (queue.pop_max(), queue.pop_min()),
                (Some((9, key("x"), 7)), Some((2, key("y"), 2)))
            );
            assert!(queue.contains_key(&key("z")) && queue.take(&key("z")) == Some((3, 3)));
            assert!(queue.is_empty());
            queue.extend([(5, key("n"), 5), (6, key("o"), 6)]);
            assert_eq!(queue.entries(), [(5, key("n"), 5), (6, key("o"), 6)]);
            assert_eq!(queue.range(6..), [(6, key("o"), 6)]);
            queue.remove_range(..6);
            let closed = tx.closed();
            assert!(closed.try_insert(1) && !closed.try_insert(1) && closed.contains(&1));
            closed.insert(2);
            assert!(closed.take(&1) && !closed.take(&1));
            assert_eq!((closed.elements(), closed.len()), (vec![2], 1));
            let play = tx.play();
            assert!(play.is_none() && play.set_and_get(key("p")).is_none());
            assert!(play.try_exchange(Some(&key("p")), Some(&key("q"))));
            assert_eq!(
                (play.get(), play.take(), play.is_some()),
                (Some(key("q")), Some(key("q")), false)
            );
            play.set(key("r"));
            let founded = tx.founded();
            founded.set(1);
            founded.set(2);
            assert_eq!((founded.get(), founded.is_some()), (Some(1), true));
            tx.motd().set(key("m"));
            tx.best().insert(1, key("b"), ());
            Ok(())
        })
        .await;
    assert_eq!(done, Ok(()));
    reach(reader.when(), theatre.version()).await;
    reader.read(|theatre| {
        assert_eq!(theatre.shown.iter().collect::<Vec<_>>(), ["f", "b"]);
        assert_eq!(theatre.queue.get_min(), Some((6, key("o"), 6)));
        assert_eq!((theatre.queue.len(), theatre.best.len()), (1, 1));
        assert_eq!(theatre.closed.iter().collect::<Vec<_>>(), [&2]);
        assert_eq!((theatre.play.get(), theatre.founded.get()), (Some(key("r")), Some(1)));
        assert_eq!(theatre.motd.get(), Some(key("m")));
    });
}

#[test]
fn struct_is_a_plain_value() {
    let theatre = Theatre::default();
    let copy = theatre.clone();
    assert_eq!((copy.seats.len(), copy.motd.get()), (0, None));
    assert_eq!(copy, theatre);
    assert!(format!("{theatre:?}").starts_with("Theatre { seats: {}"));
}

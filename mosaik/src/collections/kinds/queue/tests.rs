//! Queues against a list.

use std::ops::{Bound, RangeBounds};

use proptest::{collection::vec, prelude::*, sample::Index};

use super::{QueueChange, QueueIter, QueueKind, QueueRange, range::positions, step::op};
use crate::collections::{
    store::CollectionKind,
    testing::{CollectionReplica, RawCommand, words},
    types::version::Version,
};

type Queue<const CAP: u64> = CollectionReplica<QueueKind<i32, String, u16, CAP>>;
type Entry = (i32, String, u16);
type Range = (Bound<i32>, Bound<i32>);
type Change = QueueChange<i32, String, u16>;

#[derive(Clone, Debug)]
enum Command {
    Insert(Entry),
    Extend(Vec<Entry>),
    UpdatePriority(String, i32),
    UpdateValue(String, u16),
    Exchange(String, u16, Option<u16>),
    Remove(String),
    RemoveAndGet(String),
    RemoveKeys(Vec<String>),
    RemoveRange(Range),
    PopMin,
    PopMax,
    Clear,
    /// A member is restored from another one's snapshot.
    Restore,
}

fn range() -> impl Strategy<Value = Range> {
    let bound = || {
        let bounds: [fn(i32) -> Bound<i32>; 3] =
            [Bound::Included, Bound::Excluded, |_| Bound::Unbounded];
        (-4..5, 0..3_usize).prop_map(move |(priority, kind)| bounds[kind](priority))
    };
    (bound(), bound())
}

fn commands(len: usize) -> impl Strategy<Value = Vec<Command>> {
    let key = || "[a-c]{0,3}";
    let value = || 0..3_u16;
    let entry = || (-3..4, key(), value());
    let command = prop_oneof![
        16 => entry().prop_map(Command::Insert),
        3 => vec(entry(), 0..10).prop_map(Command::Extend),
        4 => (key(), -3..4).prop_map(|(key, priority)| Command::UpdatePriority(key, priority)),
        4 => (key(), value()).prop_map(|(key, value)| Command::UpdateValue(key, value)),
        5 => (key(), value(), proptest::option::of(value())).prop_map(|(key, expected, new)| {
            Command::Exchange(key, expected, new)
        }),
        2 => key().prop_map(Command::Remove),
        2 => key().prop_map(Command::RemoveAndGet),
        1 => vec(key(), 0..8).prop_map(Command::RemoveKeys),
        2 => range().prop_map(Command::RemoveRange),
        3 => Just(Command::PopMin),
        3 => Just(Command::PopMax),
        1 => Just(Command::Clear),
        3 => Just(Command::Restore),
    ];
    vec(command, 0..len)
}

fn put_entry(words: RawCommand, (priority, key, value): &Entry) -> RawCommand {
    words.value(priority).value(key).value(value)
}

fn put_range(words: RawCommand, range: &Range) -> RawCommand {
    [range.0, range.1].into_iter().fold(words, |words, bound| match bound {
        Bound::Unbounded => words.byte(0),
        Bound::Included(priority) => words.byte(1).value(&priority),
        Bound::Excluded(priority) => words.byte(2).value(&priority),
    })
}

fn encode(command: &Command) -> RawCommand {
    match command {
        Command::Insert(entry) => put_entry(words(op::INSERT), entry),
        Command::Extend(entries) => entries.iter().fold(words(op::EXTEND), put_entry),
        Command::UpdatePriority(key, priority) => {
            words(op::UPDATE_PRIORITY).value(key).value(priority)
        }
        Command::UpdateValue(key, value) => words(op::UPDATE_VALUE).value(key).value(value),
        Command::Exchange(key, expected, new) => {
            words(op::COMPARE_EXCHANGE).value(key).value(expected).option(new.as_ref())
        }
        Command::Remove(key) => words(op::REMOVE).value(key),
        Command::RemoveAndGet(key) => words(op::REMOVE | op::RETURN_PREVIOUS).value(key),
        Command::RemoveKeys(keys) => {
            keys.iter().fold(words(op::REMOVE_KEYS), |all, key| all.value(key))
        }
        Command::RemoveRange(range) => put_range(words(op::REMOVE_RANGE), range),
        Command::PopMin => words(op::POP_MIN),
        Command::PopMax => words(op::POP_MAX),
        Command::Clear | Command::Restore => words(op::CLEAR),
    }
}

/// Returns true if the range contains the priority, by std's definition.
fn within(range: &Range, priority: i32) -> bool {
    range.contains(&priority)
}

/// A queue that is a list: of each entry the number of the write that gave it its priority.
#[derive(Default)]
struct Model {
    entries: Vec<(i32, u64, String, u16)>,
    next: u64,
    changes: Vec<Change>,
}

impl Model {
    fn find(&self, key: &str) -> Option<usize> {
        self.entries.iter().position(|(_, _, stored, _)| stored == key)
    }

    fn get(&self, key: &str) -> Option<(i32, u16)> {
        let (priority, _, _, value) = &self.entries[self.find(key)?];
        Some((*priority, *value))
    }

    fn put(&mut self, (priority, key, value): Entry, seq: Option<u64>) {
        let before = self.find(&key).map(|at| self.entries.remove(at));
        let before = before.map(|(priority, _, _, value)| (priority, value));
        let seq = seq.unwrap_or(self.next);
        self.next += 1;
        self.entries.push((priority, seq, key.clone(), value));
        self.entries.sort();
        self.changes.push(QueueChange::Inserted { priority, key, value, before });
    }

    fn remove(&mut self, at: Option<usize>) -> Option<Entry> {
        let (priority, _, key, value) = self.entries.remove(at?);
        self.changes.push(QueueChange::Removed { priority, key: key.clone(), value });
        Some((priority, key, value))
    }

    fn evict(&mut self, capacity: u64) {
        while self.entries.len() as u64 > capacity {
            let (priority, _, key, value) = self.entries.remove(0);
            self.changes.push(QueueChange::Evicted { priority, key, value });
        }
    }

    fn clear(&mut self) {
        if !self.entries.is_empty() {
            self.entries.clear();
            self.changes.push(QueueChange::Cleared);
        }
    }

    /// Of the highest priority the one that is first.
    fn max(&self) -> Option<usize> {
        let highest = self.entries.last()?.0;
        self.entries.iter().position(|(priority, ..)| *priority == highest)
    }

    fn min(&self) -> Option<usize> {
        (!self.entries.is_empty()).then_some(0)
    }

    fn entry(&self, at: Option<usize>) -> Option<Entry> {
        let (priority, _, key, value) = self.entries[at?].clone();
        Some((priority, key, value))
    }

    fn all(&self) -> Vec<Entry> {
        (0..self.entries.len()).filter_map(|at| self.entry(Some(at))).collect()
    }

    /// Applies a command and returns the changes that it should emit.
    fn step(&mut self, command: &Command, capacity: u64) -> Vec<Change> {
        match command.clone() {
            Command::Insert(entry) => self.put(entry, None),
            Command::Extend(entries) => {
                entries.into_iter().for_each(|entry| self.put(entry, None));
            }
            Command::UpdatePriority(key, priority) => {
                if let Some((_, value)) = self.get(&key) {
                    self.put((priority, key, value), None);
                }
            }
            Command::UpdateValue(key, value) => self.replace(key, value),
            Command::Exchange(key, expected, new) => match (self.get(&key), new) {
                (Some((_, value)), Some(new)) if value == expected => self.replace(key, new),
                (Some((_, value)), None) if value == expected => {
                    self.remove(self.find(&key));
                }
                _ => {}
            },
            Command::Remove(key) | Command::RemoveAndGet(key) => {
                self.remove(self.find(&key));
            }
            Command::RemoveKeys(keys) => {
                for key in keys {
                    self.remove(self.find(&key));
                }
            }
            Command::RemoveRange((Bound::Unbounded, Bound::Unbounded)) => self.clear(),
            Command::RemoveRange(range) => {
                let is_in = |entry: &(i32, u64, String, u16)| within(&range, entry.0);
                while let Some(at) = self.entries.iter().position(is_in) {
                    self.remove(Some(at));
                }
            }
            Command::PopMin => drop(self.remove(self.min())),
            Command::PopMax => drop(self.remove(self.max())),
            Command::Clear => self.clear(),
            Command::Restore => {}
        }
        if let Command::Insert(_) | Command::Extend(_) = command {
            self.evict(capacity);
        }
        std::mem::take(&mut self.changes)
    }

    /// Another value in the same place.
    fn replace(&mut self, key: String, value: u16) {
        if let Some(at) = self.find(&key) {
            let (priority, seq, ..) = self.entries[at];
            self.put((priority, key, value), Some(seq));
        }
    }
}

fn list<const CAP: u64>(queue: &Queue<CAP>) -> Vec<Entry> {
    queue.state.iter().map(|(priority, key, value)| (*priority, key.clone(), *value)).collect()
}

fn descending(ascending: &[Entry]) -> Vec<Entry> {
    let mut all = ascending.to_vec();
    all.sort_by_key(|(priority, ..)| std::cmp::Reverse(*priority));
    all
}

fn keep<const CAP: u64>(queue: &Queue<CAP>) -> (super::QueueState<i32, String, u16>, Version) {
    (queue.state.clone(), Version::default())
}

fn check_reads<const CAP: u64>(queue: &mut Queue<CAP>, model: &Model) -> Result<(), TestCaseError> {
    let all = model.all();
    prop_assert_eq!(list(queue), &all[..]);
    prop_assert_eq!(QueueIter::new(keep(queue), false).collect::<Vec<_>>(), &all[..]);
    let down = QueueIter::new(keep(queue), true);
    prop_assert_eq!(down.len(), all.len());
    prop_assert_eq!(down.collect::<Vec<_>>(), descending(&all));
    let borrowed =
        queue.state.iter_desc().map(|(priority, key, value)| (*priority, key.clone(), *value));
    prop_assert_eq!(borrowed.collect::<Vec<_>>(), descending(&all));
    let (min, max) = (model.entry(model.min()), model.entry(model.max()));
    prop_assert_eq!(queue.state.get_min(), min.clone());
    prop_assert_eq!(queue.state.get_max(), max.clone());
    prop_assert_eq!(queue.state.min_priority(), min.as_ref().map(|min| min.0));
    prop_assert_eq!(queue.state.max_priority(), max.as_ref().map(|max| max.0));
    prop_assert_eq!(queue.state.len(), all.len());
    let mut request = |words: RawCommand| queue.run(words.bytes()).unwrap();
    prop_assert_eq!(request(words(op::MIN)).response::<Option<Entry>>(), min);
    prop_assert_eq!(request(words(op::MAX)).response::<Option<Entry>>(), max);
    prop_assert_eq!(request(words(op::LEN)).response::<usize>(), all.len());
    let changes = all.iter().fold(words(0), put_entry);
    let all_entries = request(words(op::ALL));
    prop_assert_eq!(all_entries.bytes(), &changes.bytes()[1..]);
    for key in ["", "a", "abc", "cc"].map(str::to_owned) {
        let (priority, value) = model.get(&key).unzip();
        let (get, priority_of) = (words(op::GET).value(&key), words(op::GET_PRIORITY).value(&key));
        prop_assert_eq!(request(get).response::<Option<u16>>(), value);
        prop_assert_eq!(request(priority_of).response::<Option<i32>>(), priority);
        let contains = request(words(op::CONTAINS).value(&key)).response::<bool>();
        prop_assert_eq!(contains, value.is_some());
    }
    for key in ["", "a", "abc", "cc"].map(str::to_owned) {
        let (priority, value) = model.get(&key).unzip();
        prop_assert_eq!(queue.state.get(&key), value);
        prop_assert_eq!(queue.state.get_priority(&key), priority);
        prop_assert_eq!(queue.state.contains_key(&key), value.is_some());
    }
    Ok(())
}

fn check_against_model<const CAP: u64>(commands: &[Command]) -> Result<(), TestCaseError> {
    let (mut one, mut other) = (Queue::<CAP>::new(), Queue::<CAP>::new());
    let mut model = Model::default();
    for command in commands {
        if let Command::Restore = command {
            other = one.restored();
            prop_assert_eq!(list(&one), list(&other));
            continue;
        }
        let former = (one.state.clone(), list(&one));
        let before = (model.entry(model.min()), model.entry(model.max()));
        let existing = match command {
            Command::RemoveAndGet(key) | Command::Exchange(key, ..) => model.get(key),
            _ => None,
        };
        let changes = model.step(command, CAP);
        let words = encode(command);
        let done = one.run(words.bytes()).unwrap();
        prop_assert_eq!(&done.changes, &changes);
        match command {
            Command::PopMin => prop_assert_eq!(done.response::<Option<Entry>>(), before.0),
            Command::PopMax => prop_assert_eq!(done.response::<Option<Entry>>(), before.1),
            Command::RemoveAndGet(_) => {
                prop_assert_eq!(done.response::<Option<(i32, u16)>>(), existing);
            }
            Command::Exchange(_, expected, _) => {
                let is_equal = existing.is_some_and(|(_, value)| value == *expected);
                prop_assert_eq!(done.response::<bool>(), is_equal);
            }
            _ => prop_assert!(done.bytes().is_empty()),
        }
        let same = other.run(words.bytes()).unwrap();
        prop_assert_eq!((&same.changes, same.bytes()), (&changes, done.bytes()));
        prop_assert!(one.state.len() as u64 <= CAP);
        check_reads(&mut one, &model)?;
        check_reads(&mut other, &model)?;
        prop_assert_eq!(one.encoded(), other.encoded());
        prop_assert!(one.state == other.state);
        prop_assert_eq!(one.state == former.0, list(&one) == former.1);
    }
    Ok(())
}

fn takes_any_bytes<const CAP: u64>(
    commands: &[Command],
    random: Vec<Vec<u8>>,
    cut: Index,
    flip: (Index, u8),
) -> Result<(), TestCaseError> {
    let mut queue = Queue::<CAP>::new();
    for command in commands {
        let words = encode(command);
        prop_assert!(queue.try_run(words.bytes()));
        let mut bytes = words.bytes().to_vec();
        queue.try_run(&bytes[..cut.index(bytes.len())]);
        *flip.0.get_mut(&mut bytes) ^= flip.1;
        queue.try_run(&bytes);
    }
    for mut bytes in random {
        queue.try_run(&bytes);
        if let Some(op) = bytes.first_mut() {
            *op %= 20;
        }
        queue.try_run(&bytes);
    }
    let mut restored = queue.restored();
    prop_assert_eq!(restored.encoded(), queue.encoded());
    prop_assert_eq!(list(&restored), list(&queue));
    prop_assert!(restored.try_run(words(op::CLEAR).bytes()));
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn queue_matches_reference_model(commands in commands(60)) {
        check_against_model::<{ u64::MAX }>(&commands)?;
    }

    #[test]
    fn bounded_queue_matches_reference_model(commands in commands(60)) {
        check_against_model::<5>(&commands)?;
    }

    #[test]
    fn queues_of_capacity_one_and_zero_match_reference_model(commands in commands(30)) {
        check_against_model::<1>(&commands)?;
        check_against_model::<0>(&commands)?;
    }

    /// Many entries: more than a node of the tree has, and than are fetched at once.
    #[test]
    fn ranges_are_those_of_std(
        priorities in vec(-3..4_i32, 0..300),
        ranges in vec(range(), 1..8),
    ) {
        let mut queue = Queue::<{ u64::MAX }>::new();
        let entries = priorities.iter().enumerate();
        let entries: Vec<Entry> =
            entries.map(|(at, priority)| (*priority, at.to_string(), at as u16)).collect();
        queue.run(encode(&Command::Extend(entries.clone())).bytes()).unwrap();
        let mut ascending = entries;
        ascending.sort_by_key(|(priority, ..)| *priority);
        let down: Vec<_> = QueueIter::new(keep(&queue), true).collect();
        prop_assert_eq!(down, descending(&ascending));
        for range in &ranges {
            let is_in = |entry: &&Entry| within(range, entry.0);
            let expected: Vec<_> = ascending.iter().filter(is_in).cloned().collect();
            let found: Vec<_> = QueueRange::new(keep(&queue), positions(range)).collect();
            prop_assert_eq!(&found, &expected, "{:?}", range);
            let changes = expected.iter().fold(words(0), put_entry);
            let fetched = queue.run(put_range(words(op::RANGE), range).bytes()).unwrap();
            prop_assert_eq!(fetched.bytes(), &changes.bytes()[1..]);
        }
        for range in &ranges {
            let left: Vec<_> =
                ascending.iter().filter(|entry| !within(range, entry.0)).cloned().collect();
            let mut copy = queue.restored();
            copy.run(encode(&Command::RemoveRange(*range)).bytes()).unwrap();
            prop_assert_eq!(list(&copy), left);
        }
    }

    #[test]
    fn arbitrary_commands_fail_without_changes(
        commands in commands(30),
        random in vec(vec(any::<u8>(), 0..20), 0..20),
        cut: Index,
        flip: (Index, u8),
    ) {
        takes_any_bytes::<{ u64::MAX }>(&commands, random.clone(), cut, flip)?;
        takes_any_bytes::<3>(&commands, random, cut, flip)?;
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes: Vec<u8>) {
        let _ = QueueKind::<i32, String, u16, 2>::decode((&bytes).into());
    }
}

#[test]
fn a_snapshot_of_more_than_the_bound_is_refused() {
    let mut large = Queue::<3>::new();
    let all = (0..3).map(|at| (at, at.to_string(), 0)).collect();
    large.run(encode(&Command::Extend(all)).bytes()).unwrap();
    assert!(QueueKind::<i32, String, u16, 3>::decode((&large.encoded()).into()).is_ok());
    assert!(QueueKind::<i32, String, u16, 2>::decode((&large.encoded()).into()).is_err());
}

#[test]
fn the_bound_is_part_of_the_name() {
    assert_eq!(QueueKind::<i32, String, u16, { u64::MAX }>::name(), "queue");
    assert_eq!(QueueKind::<i32, String, u16, 8>::name(), "queue/8");
}

/// A priority that is greater than itself: whatever becomes of the order, nothing goes round for
/// ever.
#[test]
fn inconsistent_ordering_terminates() {
    use std::cmp::Ordering;

    #[derive(Clone, serde::Serialize, serde::Deserialize, PartialEq, Eq)]
    struct Odd(u8);

    impl PartialOrd for Odd {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }

    impl Ord for Odd {
        fn cmp(&self, other: &Self) -> Ordering {
            if (self.0 ^ other.0) & 1 == 0 { Ordering::Greater } else { Ordering::Less }
        }
    }

    let mut queue = CollectionReplica::<QueueKind<Odd, u8, u8, 40>>::new();
    for number in 0..200_u8 {
        let insert = words(op::INSERT).value(&Odd(number)).value(&(number % 90)).value(&0_u8);
        let _ = queue.run(insert.bytes());
        let _ = queue.run(words([op::POP_MIN, op::POP_MAX][usize::from(number % 2)]).bytes());
        let keep = || (queue.state.clone(), Version::default());
        let count = QueueIter::new(keep(), true).count() + QueueIter::new(keep(), false).count();
        assert!(count <= 2 * 200);
    }
    queue.run(words(op::REMOVE_RANGE).byte(1).value(&Odd(1)).byte(0).bytes()).unwrap();
}

//! Maps against std's.

use std::collections::HashMap;

use proptest::{collection::vec, prelude::*, sample::Index};

use super::{MapChange, MapKind};
use crate::collections::{
    store::{CollectionKind, CommandOrigin, ExpiryTrigger},
    table::op,
    testing::{CollectionReplica, EntryLifetime, ExpiryModel, RawCommand, trigger, words},
    types::wire::CommandReader,
};

type Map = CollectionReplica<MapKind<String, u16>>;

/// Std's map, and when which of its entries end.
#[derive(Default)]
struct Model {
    entries: HashMap<String, u16>,
    ends: ExpiryModel<String>,
}

#[derive(Clone, Debug)]
enum Command {
    Insert(String, u16),
    InsertAndGet(String, u16),
    InsertExpiring(String, u16, EntryLifetime),
    /// With the value that is expected to be there.
    Renew(String, u16, u64),
    Extend(Vec<(String, u16)>),
    Exchange(String, Option<u16>, Option<u16>),
    Remove(String),
    RemoveAndGet(String),
    RemoveMany(Vec<String>),
    Clear,
    Get(String),
    Contains(String),
    Len,
    All,
    /// An expiry, which the store itself submits.
    End(ExpiryTrigger),
    /// A member is restored from another one's snapshot.
    Restore,
}

fn commands() -> impl Strategy<Value = Vec<Command>> {
    let key = || "[a-d]{0,2}";
    let value = || 0..4_u16;
    let option = || proptest::option::of(value());
    let command = prop_oneof![
        6 => (key(), value()).prop_map(|(key, value)| Command::Insert(key, value)),
        2 => (key(), value()).prop_map(|(key, value)| Command::InsertAndGet(key, value)),
        4 => (key(), value(), EntryLifetime::any()).prop_map(|(key, value, lifetime)| {
            Command::InsertExpiring(key, value, lifetime)
        }),
        3 => (key(), value(), 0..3_u64).prop_map(|(key, value, time)| {
            Command::Renew(key, value, time * 1_000_000_000)
        }),
        2 => vec((key(), value()), 0..8).prop_map(Command::Extend),
        5 => (key(), option(), option()).prop_map(|(key, expected, new)| {
            Command::Exchange(key, expected, new)
        }),
        2 => key().prop_map(Command::Remove),
        2 => key().prop_map(Command::RemoveAndGet),
        1 => vec(key(), 0..8).prop_map(Command::RemoveMany),
        1 => Just(Command::Clear),
        1 => key().prop_map(Command::Get),
        1 => key().prop_map(Command::Contains),
        1 => Just(Command::Len),
        1 => Just(Command::All),
        2 => trigger().prop_map(Command::End),
        2 => Just(Command::Restore),
    ];
    vec(command, 0..80)
}

fn encode(command: &Command) -> RawCommand {
    match command {
        Command::Insert(key, value) => words(op::INSERT).value(key).value(value),
        Command::InsertAndGet(key, value) => {
            words(op::INSERT | op::RETURN_PREVIOUS).value(key).value(value)
        }
        Command::InsertExpiring(key, value, EntryLifetime::For(time)) => {
            words(op::INSERT_FOR).value(key).value(value).number(*time)
        }
        Command::InsertExpiring(key, value, EntryLifetime::WhileMember(life)) => {
            words(op::INSERT_WHILE_MEMBER).value(key).value(value).number(*life)
        }
        Command::Renew(key, value, time) => {
            words(op::INSERT_FOR | op::RETURN_PREVIOUS).value(key).value(value).number(*time)
        }
        Command::Extend(entries) => {
            let all = words(op::EXTEND);
            entries.iter().fold(all, |all, (key, value)| all.value(key).value(value))
        }
        Command::Exchange(key, expected, new) => {
            let exchange = words(op::COMPARE_EXCHANGE).value(key);
            exchange.option(expected.as_ref()).option(new.as_ref())
        }
        Command::Remove(key) => words(op::REMOVE).value(key),
        Command::RemoveAndGet(key) => words(op::REMOVE | op::RETURN_PREVIOUS).value(key),
        Command::RemoveMany(keys) => {
            keys.iter().fold(words(op::REMOVE_MANY), |all, key| all.value(key))
        }
        Command::Get(key) => words(op::GET).value(key),
        Command::Contains(key) => words(op::CONTAINS).value(key),
        Command::Len => words(op::LEN),
        Command::All => words(op::ALL),
        Command::Clear | Command::End(_) | Command::Restore => words(op::CLEAR),
    }
}

impl Model {
    fn put(&mut self, key: &str, value: u16) -> MapChange<String, u16> {
        let before = self.entries.insert(key.to_owned(), value);
        MapChange::Inserted { key: key.to_owned(), value, before }
    }

    fn take(&mut self, key: &str) -> Option<MapChange<String, u16>> {
        let value = self.entries.remove(key)?;
        Some(MapChange::Removed { key: key.to_owned(), value })
    }

    /// Applies a command and returns the changes that it should emit.
    fn step(&mut self, command: &Command, at: &CommandOrigin) -> Vec<MapChange<String, u16>> {
        if let Command::Renew(key, value, time) = command {
            let change = self.put(key, *value);
            self.ends.write(key, Some(EntryLifetime::For(*time)), at);
            let is_equal =
                matches!(&change, MapChange::Inserted { before, .. } if *before == Some(*value));
            return if is_equal { Vec::new() } else { vec![change] };
        }
        let changes = self.change(command);
        for change in &changes {
            match (change, command) {
                (MapChange::Inserted { key, .. }, Command::InsertExpiring(_, _, lifetime)) => {
                    self.ends.write(key, Some(*lifetime), at);
                }
                (MapChange::Inserted { key, .. }, _) => self.ends.write(key, None, at),
                (MapChange::Removed { key, .. }, _) => self.ends.remove(key),
                (MapChange::Cleared, _) => self.ends.clear(),
            }
        }
        changes
    }

    fn change(&mut self, command: &Command) -> Vec<MapChange<String, u16>> {
        match command {
            Command::Insert(key, value)
            | Command::InsertAndGet(key, value)
            | Command::InsertExpiring(key, value, _) => vec![self.put(key, *value)],
            Command::Extend(entries) => {
                entries.iter().map(|(key, value)| self.put(key, *value)).collect()
            }
            Command::Exchange(key, expected, new) => {
                match (self.entries.get(key) == expected.as_ref(), new) {
                    (false, _) => Vec::new(),
                    (true, Some(value)) => vec![self.put(key, *value)],
                    (true, None) => self.take(key).into_iter().collect(),
                }
            }
            Command::Remove(key) | Command::RemoveAndGet(key) => {
                self.take(key).into_iter().collect()
            }
            Command::RemoveMany(keys) => keys.iter().filter_map(|key| self.take(key)).collect(),
            Command::Clear => {
                let cleared = (!self.entries.is_empty()).then_some(MapChange::Cleared);
                self.entries.clear();
                cleared.into_iter().collect()
            }
            Command::End(trigger) => {
                let ended = self.ends.end(trigger);
                ended.iter().filter_map(|key| self.take(key)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the expected response, given the state before the command.
    fn response(before: &HashMap<String, u16>, command: &Command) -> Option<Vec<u8>> {
        let encode = |value| crate::schema::encode(&value).unwrap().to_vec();
        Some(match command {
            Command::InsertAndGet(key, _)
            | Command::Renew(key, ..)
            | Command::RemoveAndGet(key)
            | Command::Get(key) => encode(before.get(key).copied()),
            Command::Exchange(key, expected, _) => {
                vec![u8::from(before.get(key) == expected.as_ref())]
            }
            Command::Contains(key) => vec![u8::from(before.contains_key(key))],
            Command::Len => vec![before.len() as u8],
            Command::All => return None,
            _ => Vec::new(),
        })
    }

    fn sorted(&self) -> Vec<(String, u16)> {
        let mut all: Vec<_> = self.entries.clone().into_iter().collect();
        all.sort_unstable();
        all
    }
}

fn listed(map: &Map) -> Vec<(String, u16)> {
    map.state.iter().map(|(key, value)| (key.clone(), *value)).collect()
}

/// Decodes the entries of a response, in order.
fn decoded_entries(mut bytes: CommandReader<'_>) -> Vec<(String, u16)> {
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        let [key, value] = [bytes.bytes().unwrap(), bytes.bytes().unwrap()];
        entries.push((crate::schema::decode(key).unwrap(), crate::schema::decode(value).unwrap()));
    }
    entries
}

proptest! {
    #[test]
    fn map_matches_reference_model(commands in commands()) {
        let (mut one, mut other) = (Map::new(), Map::new());
        let mut model = Model::default();
        for command in &commands {
            let before = (model.entries.clone(), one.state.clone());
            if let Command::Restore = command {
                other = one.restored();
            } else if let Command::End(trigger) = command {
                let mut changes = one.end(trigger);
                prop_assert_eq!(&other.end(trigger), &changes);
                // By their deadlines, or by what the keys are encoded to.
                changes.sort_by_key(|change| format!("{change:?}"));
                let mut expected = model.step(command, &one.at());
                expected.sort_by_key(|change| format!("{change:?}"));
                prop_assert_eq!(changes, expected);
            } else {
                let words = encode(command);
                let done = one.run(words.bytes()).unwrap();
                let changes = model.step(command, &one.at());
                prop_assert_eq!(&done.changes, &changes);
                match Model::response(&before.0, command) {
                    Some(response) => prop_assert_eq!(done.bytes(), &response[..]),
                    None => prop_assert_eq!(decoded_entries(CommandReader(done.bytes())), listed(&one)),
                }
                let same = other.run(words.bytes()).unwrap();
                prop_assert_eq!((&same.changes, same.bytes()), (&changes, done.bytes()));
            }
            prop_assert!(one.state.iter().eq(other.state.iter()), "the order is the same");
            prop_assert!(one.state == other.state);
            prop_assert_eq!(one.state == before.1, model.entries == before.0);
            prop_assert_eq!(one.encoded(), other.encoded());
            prop_assert_eq!(MapKind::<String, u16>::expiries(&one.state), MapKind::expiries(&other.state));
            let mut sorted = listed(&one);
            sorted.sort_unstable();
            prop_assert_eq!(sorted, model.sorted());
            prop_assert_eq!(one.state.len(), model.entries.len());
            for key in ["", "a", "ab", "d"] {
                let key = key.to_owned();
                prop_assert_eq!(one.state.get(&key), model.entries.get(&key).copied());
                prop_assert_eq!(one.state.contains_key(&key), model.entries.contains_key(&key));
            }
        }
    }

    #[test]
    fn arbitrary_commands_fail_without_changes(
        commands in commands(),
        random in vec(vec(any::<u8>(), 0..20), 0..20),
        cut: Index,
        flip: (Index, u8),
    ) {
        let mut map = Map::new();
        for command in &commands {
            let words = encode(command);
            prop_assert!(map.try_run(words.bytes()));
            let mut bytes = words.bytes().to_vec();
            map.try_run(&bytes[..cut.index(bytes.len())]);
            *flip.0.get_mut(&mut bytes) ^= flip.1;
            map.try_run(&bytes);
        }
        for mut bytes in random {
            map.try_run(&bytes);
            if let Some(op) = bytes.first_mut() {
                *op %= 12;
            }
            map.try_run(&bytes);
        }
        prop_assert_eq!(map.restored().encoded(), map.encoded());
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes: Vec<u8>) {
        let _ = MapKind::<String, u16>::decode((&bytes).into());
    }
}

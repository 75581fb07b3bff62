//! Vectors beside std's, command by command.

use bytes::{BufMut, BytesMut};
use proptest::{collection::vec, prelude::*};
use serde::de::DeserializeOwned;

use super::{VecChange, VecKind, VecState, step::op};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::CollectionKind,
        testing::{apply_command, check_decoding_over, copied, encoded},
        types::{
            value::Value,
            wire::{CommandReader, put_number, put_value},
        },
    },
    schema,
};

type Plain<T> = std::vec::Vec<T>;

/// The commands of a vector.
#[derive(Clone, Debug)]
enum Command {
    PushBack(u16),
    PushFront(u16),
    Extend(Plain<u16>),
    Insert(u64, u16),
    Remove(u64),
    Swap(u64, u64),
    Truncate(u64),
    PopBack,
    PopFront,
    Clear,
    Get(u64),
    Back,
    Contains(u16),
    IndexOf(u16),
    Len,
    All,
    /// No command: the other member begins again, with a snapshot of this one.
    Snapshot,
}

/// Elements and indices of which many are met again.
fn commands(len: usize, extend: usize) -> impl Strategy<Value = Command> {
    let value = || 0_u16..200;
    let index = move || prop_oneof![20 => 0..len as u64, 1 => any::<u64>()];
    prop_oneof![
        4 => value().prop_map(Command::PushBack),
        4 => value().prop_map(Command::PushFront),
        3 => vec(value(), 0..extend).prop_map(Command::Extend),
        6 => (index(), value()).prop_map(|(index, value)| Command::Insert(index, value)),
        4 => index().prop_map(Command::Remove),
        3 => (index(), index()).prop_map(|(one, other)| Command::Swap(one, other)),
        2 => index().prop_map(Command::Truncate),
        2 => Just(Command::PopBack),
        2 => Just(Command::PopFront),
        1 => Just(Command::Clear),
        1 => index().prop_map(Command::Get),
        1 => Just(Command::Back),
        1 => value().prop_map(Command::Contains),
        1 => value().prop_map(Command::IndexOf),
        1 => Just(Command::Len),
        1 => Just(Command::All),
        2 => Just(Command::Snapshot),
    ]
}

fn command(op: u8, numbers: &[u64], values: &[u16]) -> BytesMut {
    let mut out = BytesMut::new();
    out.put_u8(op);
    numbers.iter().for_each(|number| put_number(&mut out, *number));
    values.iter().for_each(|value| put_value(&mut out, value).unwrap());
    out
}

fn decoded<T: DeserializeOwned>(response: &[u8]) -> T {
    schema::decode(response).unwrap()
}

/// A vector on two members, std's beside it, and a mirror built from its changes.
#[derive(Default)]
struct Twins {
    state: VecState<u16>,
    other: VecState<u16>,
    plain: Plain<u16>,
    mirror: Plain<u16>,
}

impl Twins {
    fn send(&mut self, command: &[u8]) -> BytesMut {
        let before = self.state.clone();
        let [(response, events), (same, others)] = [&mut self.state, &mut self.other]
            .map(|state| apply_command::<VecKind<u16>>(state, command).unwrap());
        let changes: Plain<_> = events.into_iter().map(VecKind::to_change).collect();
        assert_eq!(
            (&same, others.into_iter().map(VecKind::to_change).collect()),
            (&response, changes.clone())
        );
        assert_eq!(self.state == before, self.state.iter().eq(before.iter()));
        if before.len() < 100 {
            check_decoding_over::<VecKind<u16>>(&self.state, &before);
        }
        for change in changes {
            match change {
                VecChange::Inserted { index, value } => self.mirror.insert(index as usize, value),
                VecChange::Removed { index, value } => {
                    assert_eq!(self.mirror.remove(index as usize), value);
                }
                VecChange::Swapped { one, other } => self.mirror.swap(one as usize, other as usize),
                VecChange::Truncated { len } => self.mirror.truncate(len as usize),
                VecChange::Cleared => self.mirror.clear(),
            }
        }
        response
    }

    /// Applies a command to the vector and the model, and compares their responses.
    fn run(&mut self, what: &Command) {
        let (len, response) = (self.plain.len() as u64, op::RETURN_PREVIOUS);
        match what {
            Command::PushBack(value) => {
                assert!(self.send(&command(op::PUSH_BACK, &[], &[*value])).is_empty());
                self.plain.push(*value);
            }
            Command::PushFront(value) => {
                assert!(self.send(&command(op::PUSH_FRONT, &[], &[*value])).is_empty());
                self.plain.insert(0, *value);
            }
            Command::Extend(values) => {
                assert!(self.send(&command(op::EXTEND, &[], values)).is_empty());
                self.plain.extend(values);
            }
            Command::Insert(index, value) => {
                let reply = self.send(&command(op::INSERT, &[*index], &[*value]));
                assert_eq!(decoded::<bool>(&reply), *index <= len);
                if *index <= len {
                    self.plain.insert(*index as usize, *value);
                }
            }
            Command::Remove(index) => {
                let reply = self.send(&command(op::REMOVE | response, &[*index], &[]));
                let removed = (*index < len).then(|| self.plain.remove(*index as usize));
                assert_eq!(decoded::<Option<u16>>(&reply), removed);
            }
            Command::Swap(one, other) => {
                assert!(self.send(&command(op::SWAP, &[*one, *other], &[])).is_empty());
                if *one.max(other) < len {
                    self.plain.swap(*one as usize, *other as usize);
                }
            }
            Command::Truncate(len) => {
                assert!(self.send(&command(op::TRUNCATE, &[*len], &[])).is_empty());
                self.plain.truncate(usize::try_from(*len).unwrap_or(usize::MAX));
            }
            Command::PopBack => {
                let reply = self.send(&command(op::POP_BACK | response, &[], &[]));
                assert_eq!(decoded::<Option<u16>>(&reply), self.plain.pop());
            }
            Command::PopFront => {
                let reply = self.send(&command(op::POP_FRONT | response, &[], &[]));
                let first = (len > 0).then(|| self.plain.remove(0));
                assert_eq!(decoded::<Option<u16>>(&reply), first);
            }
            Command::Clear => {
                assert!(self.send(&command(op::CLEAR, &[], &[])).is_empty());
                self.plain.clear();
            }
            Command::Snapshot => self.other = copied::<VecKind<u16>>(&self.state),
            what => self.query(what),
        }
    }

    fn query(&mut self, what: &Command) {
        let plain = self.plain.clone();
        match what {
            Command::Get(index) => {
                let reply = self.send(&command(op::GET, &[*index], &[]));
                let found = usize::try_from(*index).ok().and_then(|index| plain.get(index));
                assert_eq!(decoded::<Option<u16>>(&reply), found.copied());
            }
            Command::Back => {
                let reply = self.send(&command(op::BACK, &[], &[]));
                assert_eq!(decoded::<Option<u16>>(&reply), plain.last().copied());
            }
            Command::Contains(value) => {
                let reply = self.send(&command(op::CONTAINS, &[], &[*value]));
                assert_eq!(decoded::<bool>(&reply), plain.contains(value));
            }
            Command::IndexOf(value) => {
                let reply = self.send(&command(op::INDEX_OF, &[], &[*value]));
                let index = plain.iter().position(|element| element == value);
                assert_eq!(decoded::<Option<u64>>(&reply), index.map(|index| index as u64));
            }
            Command::Len => {
                let reply = self.send(&command(op::LEN, &[], &[]));
                assert_eq!(decoded::<u64>(&reply), plain.len() as u64);
            }
            Command::All => {
                let reply = self.send(&command(op::ALL, &[], &[]));
                let mut input = CommandReader(&reply);
                for value in plain {
                    assert_eq!(decoded::<u16>(input.bytes().unwrap()), value);
                }
                assert!(input.is_empty());
            }
            other => panic!("{other:?} changes something"),
        }
    }

    /// Asserts that every read gives the same result on all three.
    fn compare(&self) {
        let Self { state, other, plain, mirror } = self;
        assert!(state.iter().eq(plain) && mirror == plain && state == other);
        assert_eq!(encoded::<VecKind<u16>>(other), encoded::<VecKind<u16>>(state));
        assert_eq!((state.len(), state.is_empty()), (plain.len(), plain.is_empty()));
        assert_eq!(state.front(), plain.first().copied());
        assert_eq!(state.back(), plain.last().copied());
        for index in [0, plain.len() / 2, plain.len().saturating_sub(1), plain.len()] {
            assert_eq!(state.get(index as u64), plain.get(index).copied());
        }
        assert_eq!((state.get(u64::MAX), state.contains(&u16::MAX)), (None, false));
        if let Some(last) = plain.last() {
            let index = plain.iter().position(|element| element == last).unwrap();
            assert_eq!(state.index_of(last), Some(index as u64));
        }
    }
}

/// Random bytes, of which many begin like a command.
fn bytes() -> impl Strategy<Value = Plain<u8>> {
    let like = (0_u8..17, any::<bool>(), vec(prop_oneof![0_u8..6, any::<u8>()], 0..12));
    let like = like.prop_map(|(op, response, mut rest)| {
        rest.insert(0, op | if response { op::RETURN_PREVIOUS } else { 0 });
        rest
    });
    prop_oneof![like, vec(any::<u8>(), 0..20)]
}

/// Checks that malformed commands change nothing, and that valid ones leave a state of their size.
fn check_malformed_commands<T: Value>(begin: &Plain<T>, commands: &[Plain<u8>]) {
    let mut state = VecState::<T>::default();
    let mut extend = BytesMut::from(&[op::EXTEND][..]);
    begin.iter().for_each(|value| put_value(&mut extend, value).unwrap());
    apply_command::<VecKind<T>>(&mut state, &extend).unwrap();
    for command in commands {
        let before = encoded::<VecKind<T>>(&state);
        let done = apply_command::<VecKind<T>>(&mut state, command);
        let after = encoded::<VecKind<T>>(&state);
        assert!(done.is_ok() || before == after);
        assert!(done.is_err() || state.len() == copied::<VecKind<T>>(&state).len());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn matches_std_vec(commands in vec(commands(40, 30), 0..60)) {
        let mut twins = Twins::default();
        for command in &commands {
            twins.run(command);
            twins.compare();
        }
    }

    #[test]
    fn malformed_commands_change_nothing(
        texts in vec(".{0,3}", 0..6),
        numbers in vec(any::<u64>(), 0..6),
        commands in vec(bytes(), 0..20),
    ) {
        check_malformed_commands::<String>(&texts, &commands);
        check_malformed_commands::<u64>(&numbers, &commands);
        check_malformed_commands::<()>(&vec![(); numbers.len()], &commands);
    }

    #[test]
    fn accepted_snapshots_encode_to_the_same_bytes(bytes in vec(prop_oneof![0_u8..4, any::<u8>()], 0..30)) {
        if let Ok(state) = VecKind::<String>::decode((&bytes).into()) {
            prop_assert_eq!(&encoded::<VecKind<String>>(&state)[..], &bytes);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// The tree is several levels high.
    #[test]
    fn long_vectors_match_std_vec(commands in vec(commands(9000, 3000), 0..40)) {
        let mut twins = Twins::default();
        twins.run(&Command::Extend((0..9000).collect()));
        for command in commands.iter().filter(|what| !matches!(what, Command::Clear)) {
            twins.run(command);
        }
        twins.compare();
    }
}

#[test]
fn overlong_and_truncated_commands_are_malformed() {
    let mut state = VecState::<u16>::default();
    apply_command::<VecKind<u16>>(&mut state, &command(op::EXTEND, &[], &[1, 2, 3])).unwrap();
    let commands = [
        command(op::PUSH_BACK, &[], &[1]),
        command(op::PUSH_FRONT, &[], &[1]),
        command(op::INSERT, &[0], &[1]),
        command(op::INSERT, &[100], &[1]),
        command(op::REMOVE, &[0], &[]),
        command(op::SWAP, &[0, 1], &[]),
        command(op::TRUNCATE, &[0], &[]),
        command(op::POP_BACK, &[], &[]),
        command(op::POP_FRONT, &[], &[]),
        command(op::CLEAR, &[], &[]),
        command(op::GET, &[0], &[]),
        command(op::BACK, &[], &[]),
        command(op::CONTAINS, &[], &[1]),
        command(op::INDEX_OF, &[], &[1]),
        command(op::LEN, &[], &[]),
        command(op::ALL, &[], &[]),
    ];
    for mut command in commands {
        assert!(apply_command::<VecKind<u16>>(&mut state.clone(), &command).is_ok(), "{command:?}");
        command.put_u8(0);
        assert!(apply_command::<VecKind<u16>>(&mut state, &command).is_err(), "{command:?}");
        command.truncate(command.len() - 2);
        assert!(apply_command::<VecKind<u16>>(&mut state, &command).is_err(), "{command:?}");
    }
    // The first elements are good.
    let mut extend = command(op::EXTEND, &[], &[7, 8]);
    extend.extend_from_slice(&[1, 0x80]);
    assert!(apply_command::<VecKind<u16>>(&mut state, &extend).is_err());
    assert!(state.iter().eq(&[1, 2, 3]));
}

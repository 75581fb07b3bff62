//! Cells beside an `Option`, command by command.

use bytes::{BufMut, BytesMut};
use proptest::{collection::vec, prelude::*};
use serde::de::DeserializeOwned;

use super::{CellChange, CellKind, CellState, command::op};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::CollectionKind,
        testing::{apply_command, copied, encoded},
        types::{
            value::Value,
            wire::{put_option, put_value},
        },
    },
    schema,
};

#[derive(Clone, Debug)]
enum Command {
    Write(u16),
    Clear,
    Exchange(Option<u16>, Option<u16>),
    Get,
    IsSome,
    Snapshot,
}

fn commands() -> impl Strategy<Value = Command> {
    let value = || 0_u16..3;
    let option = move || proptest::option::of(value());
    prop_oneof![
        3 => value().prop_map(Command::Write),
        1 => Just(Command::Clear),
        4 => (option(), option()).prop_map(|(current, new)| Command::Exchange(current, new)),
        1 => Just(Command::Get),
        1 => Just(Command::IsSome),
        1 => Just(Command::Snapshot),
    ]
}

fn written<T: Value>(op: u8, value: &T) -> BytesMut {
    let mut out = BytesMut::from(&[op][..]);
    put_value(&mut out, value).unwrap();
    out
}

fn exchanged(current: Option<u16>, new: Option<u16>) -> BytesMut {
    let mut out = BytesMut::from(&[op::COMPARE_EXCHANGE][..]);
    put_option(&mut out, current.as_ref()).unwrap();
    put_option(&mut out, new.as_ref()).unwrap();
    out
}

fn decoded<T: DeserializeOwned>(response: &[u8]) -> T {
    schema::decode(response).unwrap()
}

/// A cell on two members, an `Option` beside it, and a mirror built from its changes.
#[derive(Default)]
struct Twins {
    state: CellState<u16>,
    other: CellState<u16>,
    plain: Option<u16>,
    mirror: Option<u16>,
}

impl Twins {
    fn send(&mut self, command: &[u8]) -> BytesMut {
        let before = self.state.clone();
        let [(response, events), (same, others)] = [&mut self.state, &mut self.other]
            .map(|state| apply_command::<CellKind<u16>>(state, command).unwrap());
        assert_eq!((same, others.len()), (response.clone(), events.len()));
        assert_eq!(self.state == before, self.state.get() == before.get());
        for event in events {
            match CellKind::to_change(event) {
                CellChange::Written { value, before } => {
                    assert_eq!(self.mirror.replace(value), before);
                }
                CellChange::Cleared { before } => assert_eq!(self.mirror.take(), Some(before)),
            }
        }
        response
    }

    fn run(&mut self, what: &Command) {
        match what {
            Command::Write(value) => {
                let reply = self.send(&written(op::WRITE | op::RETURN_PREVIOUS, value));
                assert_eq!(decoded::<Option<u16>>(&reply), self.plain.replace(*value));
                assert!(self.send(&written(op::WRITE, value)).is_empty());
            }
            Command::Clear => {
                let reply = self.send(&[op::CLEAR | op::RETURN_PREVIOUS]);
                assert_eq!(decoded::<Option<u16>>(&reply), self.plain.take());
                assert!(self.send(&[op::CLEAR]).is_empty());
            }
            Command::Exchange(current, new) => {
                let reply = self.send(&exchanged(*current, *new));
                assert_eq!(decoded::<bool>(&reply), self.plain == *current);
                if self.plain == *current {
                    self.plain = *new;
                }
            }
            Command::Get => {
                let reply = self.send(&[op::GET]);
                assert_eq!(decoded::<Option<u16>>(&reply), self.plain);
            }
            Command::IsSome => {
                let reply = self.send(&[op::IS_SOME]);
                assert_eq!(decoded::<bool>(&reply), self.plain.is_some());
            }
            Command::Snapshot => self.other = copied::<CellKind<u16>>(&self.state),
        }
    }

    fn compare(&self) {
        let Self { state, other, plain, mirror } = self;
        assert!(state == other);
        assert_eq!((state.get(), mirror), (*plain, plain));
        assert_eq!((state.is_some(), state.is_none()), (plain.is_some(), plain.is_none()));
        assert_eq!(encoded::<CellKind<u16>>(other), encoded::<CellKind<u16>>(state));
    }
}

/// Checks that malformed commands change nothing.
fn check_malformed_commands<T: Value>(begin: Option<&T>, commands: &[Vec<u8>]) {
    let mut state = CellState::<T>::default();
    if let Some(begin) = begin {
        apply_command::<CellKind<T>>(&mut state, &written(op::WRITE, begin)).unwrap();
    }
    for command in commands {
        let before = encoded::<CellKind<T>>(&state);
        let done = apply_command::<CellKind<T>>(&mut state, command);
        assert!(done.is_ok() || encoded::<CellKind<T>>(&state) == before);
        copied::<CellKind<T>>(&state);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn matches_option_model(commands in vec(commands(), 0..60)) {
        let mut twins = Twins::default();
        for command in &commands {
            twins.run(command);
            twins.compare();
        }
    }

    #[test]
    fn malformed_commands_change_nothing(
        text in proptest::option::of(".{0,3}"),
        number: Option<u64>,
        commands in vec((0_u8..6, any::<bool>(), vec(prop_oneof![0_u8..4, any::<u8>()], 0..9)), 0..20),
    ) {
        let command = |(op, response, rest): (u8, bool, Vec<u8>)| {
            let op = if response { op | op::RETURN_PREVIOUS } else { op };
            [vec![op], rest].concat()
        };
        let mut commands: Vec<Vec<u8>> = commands.into_iter().map(command).collect();
        commands.push(Vec::new());
        check_malformed_commands::<String>(text.as_ref(), &commands);
        check_malformed_commands::<u64>(number.as_ref(), &commands);
        check_malformed_commands::<()>(number.map(drop).as_ref(), &commands);
    }

    #[test]
    fn accepted_snapshots_encode_to_the_same_bytes(bytes in vec(prop_oneof![0_u8..3, any::<u8>()], 0..9)) {
        if let Ok(state) = CellKind::<String>::decode((&bytes).into()) {
            prop_assert_eq!(&encoded::<CellKind<String>>(&state)[..], &bytes);
        }
    }
}

#[test]
fn overlong_and_truncated_commands_are_malformed() {
    let mut state = CellState::<u16>::default();
    apply_command::<CellKind<u16>>(&mut state, &written(op::WRITE, &1_u16)).unwrap();
    let plain = [op::CLEAR, op::GET, op::IS_SOME].map(|op| BytesMut::from(&[op][..]));
    let others = [written(op::WRITE, &2_u16), exchanged(Some(1), Some(2)), exchanged(None, None)];
    for mut command in plain.into_iter().chain(others) {
        assert!(apply_command::<CellKind<u16>>(&mut state.clone(), &command).is_ok());
        command.put_u8(0);
        assert!(apply_command::<CellKind<u16>>(&mut state, &command).is_err(), "{command:?}");
        command.truncate(command.len() - 2);
        assert!(apply_command::<CellKind<u16>>(&mut state, &command).is_err(), "{command:?}");
    }
    assert_eq!(state.get(), Some(1));
}

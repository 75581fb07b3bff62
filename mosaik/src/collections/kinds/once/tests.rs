//! Compares `Once` with an `Option`, command by command.

use bytes::{BufMut, BytesMut};
use proptest::{collection::vec, prelude::*};
use serde::de::DeserializeOwned;

use super::{OnceChange, OnceKind, OnceState, command::op};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::CollectionKind,
        testing::{apply_command, copied, encoded},
        types::{value::Value, wire::put_value},
    },
    schema,
};

#[derive(Clone, Debug)]
enum Command {
    TryWrite(u16),
    WriteAndGet(u16),
    Get,
    IsSome,
    Snapshot,
}

fn commands() -> impl Strategy<Value = Command> {
    prop_oneof![
        any::<u16>().prop_map(Command::TryWrite),
        any::<u16>().prop_map(Command::WriteAndGet),
        Just(Command::Get),
        Just(Command::IsSome),
        Just(Command::Snapshot),
    ]
}

fn written<T: Value>(op: u8, value: &T) -> BytesMut {
    let mut out = BytesMut::from(&[op][..]);
    put_value(&mut out, value).unwrap();
    out
}

fn decoded<T: DeserializeOwned>(response: &[u8]) -> T {
    schema::decode(response).unwrap()
}

/// A once on two members, an `Option` beside it, and a mirror built from its changes.
#[derive(Default)]
struct Twins {
    state: OnceState<u16>,
    other: OnceState<u16>,
    plain: Option<u16>,
    mirror: Option<u16>,
}

impl Twins {
    fn send(&mut self, command: &[u8]) -> BytesMut {
        let before = self.state.clone();
        let [(response, events), (same, others)] = [&mut self.state, &mut self.other]
            .map(|state| apply_command::<OnceKind<u16>>(state, command).unwrap());
        assert_eq!((same, others.len()), (response.clone(), events.len()));
        assert_eq!(self.state == before, self.state.get() == before.get());
        for event in events {
            let OnceChange::Written { value } = OnceKind::to_change(event);
            assert_eq!(self.mirror.replace(value), None, "it is told once");
        }
        response
    }

    fn run(&mut self, what: &Command) {
        match what {
            Command::TryWrite(value) => {
                let reply = self.send(&written(op::WRITE, value));
                assert_eq!(decoded::<bool>(&reply), self.plain.is_none());
                self.plain.get_or_insert(*value);
            }
            Command::WriteAndGet(value) => {
                let reply = self.send(&written(op::WRITE | op::RETURN_PREVIOUS, value));
                assert_eq!(decoded::<Option<u16>>(&reply), self.plain);
                self.plain.get_or_insert(*value);
            }
            Command::Get => {
                let reply = self.send(&[op::GET]);
                assert_eq!(decoded::<Option<u16>>(&reply), self.plain);
            }
            Command::IsSome => {
                let reply = self.send(&[op::IS_SOME]);
                assert_eq!(decoded::<bool>(&reply), self.plain.is_some());
            }
            Command::Snapshot => self.other = copied::<OnceKind<u16>>(&self.state),
        }
    }

    fn compare(&self) {
        let Self { state, other, plain, mirror } = self;
        assert!(state == other);
        assert_eq!((state.get(), mirror), (*plain, plain));
        assert_eq!((state.is_some(), state.is_none()), (plain.is_some(), plain.is_none()));
        assert_eq!(encoded::<OnceKind<u16>>(other), encoded::<OnceKind<u16>>(state));
    }
}

/// Checks that malformed commands change nothing.
fn check_malformed_commands<T: Value>(begin: Option<&T>, commands: &[Vec<u8>]) {
    let mut state = OnceState::<T>::default();
    if let Some(begin) = begin {
        apply_command::<OnceKind<T>>(&mut state, &written(op::WRITE, begin)).unwrap();
    }
    for command in commands {
        let before = encoded::<OnceKind<T>>(&state);
        let done = apply_command::<OnceKind<T>>(&mut state, command);
        assert!((done.is_ok() && begin.is_none()) || encoded::<OnceKind<T>>(&state) == before);
        copied::<OnceKind<T>>(&state);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn matches_option_model(commands in vec(commands(), 0..30)) {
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
        commands in vec((0_u8..4, any::<bool>(), vec(prop_oneof![0_u8..4, any::<u8>()], 0..9)), 0..20),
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
        if let Ok(state) = OnceKind::<String>::decode((&bytes).into()) {
            prop_assert_eq!(&encoded::<OnceKind<String>>(&state)[..], &bytes);
        }
    }
}

#[test]
fn overlong_and_truncated_commands_are_malformed() {
    for begin in [None, Some(1_u16)] {
        let mut state = OnceState::<u16>::default();
        if let Some(begin) = &begin {
            apply_command::<OnceKind<u16>>(&mut state, &written(op::WRITE, begin)).unwrap();
        }
        let plain = [op::GET, op::IS_SOME].map(|op| BytesMut::from(&[op][..]));
        for mut command in plain.into_iter().chain([written(op::WRITE, &2_u16)]) {
            assert!(apply_command::<OnceKind<u16>>(&mut state.clone(), &command).is_ok());
            command.put_u8(0);
            assert!(apply_command::<OnceKind<u16>>(&mut state, &command).is_err(), "{command:?}");
            command.truncate(command.len() - 2);
            assert!(apply_command::<OnceKind<u16>>(&mut state, &command).is_err(), "{command:?}");
        }
        assert_eq!(state.get(), begin);
    }
}

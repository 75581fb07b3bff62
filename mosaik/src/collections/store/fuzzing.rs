//! The decoders of a whole store: the calls that another member forwards, and snapshots.

mod translation;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{
    expiry::{Owner, put_owner},
    machine::StoreMachine,
    root::{PublishedStore, Root},
    spec::{FieldKind, FieldSpec},
    transaction::{self, RecordedStep, digest},
    values::StoreValues,
    wire::{EXPIRE, GONE},
};
use crate::{
    collections::{
        fuzzing::{CommandSamples, Tree, origin, raw_command::RawCommand},
        kinds::{
            cell::CellKind, map::MapKind, once::OnceKind, queue::QueueKind, set::SetKind,
            vec::VecKind,
        },
        types::wire::put_number,
    },
    groups::{
        ApplyContext, Cursor, EncodedRun, ErasedMachine, Index, MachineResponse, RunBuilder,
        SessionId, Term, replica::format::ValueCheck,
    },
    id::{GroupId, NetworkId},
    system::tasks::Tasks,
    test_hooks::decoder::Decoder,
};

type Texts = MapKind<String, u16>;
type Numbers = SetKind<u64>;
type Trees = VecKind<Tree>;
type Jobs = QueueKind<i32, String, u16, 3>;

const FIELDS: [FieldKind; 6] = [
    FieldKind::of::<Texts>(),
    FieldKind::of::<Numbers>(),
    FieldKind::of::<Trees>(),
    FieldKind::of::<CellKind<Tree>>(),
    FieldKind::of::<OnceKind<String>>(),
    FieldKind::of::<Jobs>(),
];

/// The only member of a group.
pub(super) struct Member {
    pub(super) machine: StoreMachine,
    published: Arc<PublishedStore>,
    values: StoreValues,
}

impl Member {
    pub(super) fn new(kinds: &[FieldKind]) -> Self {
        let published = Arc::new(FieldKind::publish(kinds));
        let machine = StoreMachine::new(kinds, published.clone(), Tasks::new());
        let fields = Vec::from_iter(kinds.iter().map(|kind| FieldSpec { name: "", kind: *kind }));
        Self { machine, published, values: StoreValues::new(&fields) }
    }

    /// Returns the published state.
    pub(super) fn root(&self) -> Arc<Root> {
        self.published.root()
    }

    pub(super) fn snapshot(&self) -> Bytes {
        self.machine.freeze().encode().expect("it can be encoded")
    }

    /// Restores a snapshot. Returns false if it is invalid.
    pub(super) fn restore(&mut self, state: &[u8], applied: Index) -> bool {
        self.machine.restore(state.into(), applied).is_ok()
    }

    /// Applies the calls of one log entry, and returns the index, response and note of each.
    pub(super) fn apply(&mut self, run: &EncodedRun) -> Vec<(Index, MachineResponse, Vec<u8>)> {
        let mut ctx = ApplyContext::new(GroupId::zero(), NetworkId::zero());
        let before = self.root().version();
        ctx.begin(Cursor::new(Term(1), before), Term(1), run.commands(), origin().time_us);
        ctx.set_caller(origin().caller);

        let mut responses = Vec::new();
        if let Some(run) = run.view() {
            run.calls.flatten().for_each(|command| _ = self.values.command(command));
            let on_response = &mut |index, response, note: &[u8]| {
                responses.push((index, response, note.to_vec()))
            };
            self.machine.apply(run.calls, &mut ctx, on_response).expect("nothing panics");
        }

        self.machine.publish(before + run.commands());
        responses
    }
}

/// Encodes one call for each command.
pub(super) fn calls<C: AsRef<[u8]>>(commands: impl IntoIterator<Item = C>) -> EncodedRun {
    let mut run = RunBuilder::new(SessionId(7), 1, 1);
    commands.into_iter().for_each(|command| run.push(command.as_ref()));
    run.finish()
}

/// Builds a command for the field or store-wide operation with this number.
pub(super) fn command(number: usize, rest: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    put_number(&mut out, number as u64);
    out.extend_from_slice(rest);
    out
}

/// Returns calls that populate every field.
fn begin() -> EncodedRun {
    let fields = [
        Texts::begin(),
        Numbers::begin(),
        Trees::begin(),
        CellKind::<Tree>::begin(),
        OnceKind::<String>::begin(),
        Jobs::begin(),
    ];
    calls(fields.iter().enumerate().map(|(field, words)| command(field, words.bytes())))
}

/// Commands of all fields.
fn commands() -> Vec<(usize, RawCommand)> {
    fn of<K: CommandSamples>(field: usize) -> impl Iterator<Item = (usize, RawCommand)> {
        K::samples().into_iter().map(move |sample| (field, sample))
    }
    of::<Texts>(0)
        .chain(of::<Numbers>(1))
        .chain(of::<Trees>(2))
        .chain(of::<CellKind<Tree>>(3))
        .chain(of::<OnceKind<String>>(4))
        .chain(of::<Jobs>(5))
        .collect()
}

/// A command that concerns all fields.
fn of_all(number: u64, rest: &[u8]) -> BytesMut {
    command(FIELDS.len() + number as usize, rest)
}

/// A transaction with the commands of all fields, each of which expects the response `seen`.
fn transaction_of_all(keep: bool, seen: Option<&[u8]>) -> BytesMut {
    let steps = commands().into_iter().map(|(field, words)| RecordedStep {
        field: u32::try_from(field).unwrap_or_default(),
        command: words.bytes().into(),
        seen: seen.map(digest),
    });
    transaction::encode(FIELDS.len() as u64, keep, false, &Vec::from_iter(steps)).into()
}

/// Returns sample transactions and expiry commands.
fn commands_of_all() -> Vec<BytesMut> {
    let mut owner = BytesMut::new();
    put_owner(&mut owner, &Owner { peer: origin().caller, life: 7 });

    vec![
        transaction_of_all(true, None),
        transaction_of_all(false, None),
        transaction_of_all(true, Some(&[])),
        of_all(EXPIRE, &[]),
        of_all(GONE, &owner),
    ]
}

/// Applies calls on two members, one of them restored from the other's snapshot.
fn take_calls(bytes: &[u8]) -> bool {
    let Some(run) = EncodedRun::parse(Bytes::copy_from_slice(bytes)) else { return false };
    let mut one = Member::new(&FIELDS);
    let mut other = Member::new(&FIELDS);
    one.apply(&begin());
    assert!(other.restore(&one.snapshot(), one.root().version()), "it was encoded");

    assert_eq!(one.apply(&run), other.apply(&run), "members answer the same");
    assert_eq!(one.snapshot(), other.snapshot(), "members have the same state");
    true
}

fn take_snapshot(bytes: &[u8]) -> bool {
    let mut member = Member::new(&FIELDS);
    let checked = member.values.state(bytes);
    if !member.restore(bytes, Index(7)) {
        return false;
    }
    assert_eq!(checked, Ok(()), "it was restored");

    member.apply(&calls([of_all(EXPIRE, &[])]));
    let mut other = Member::new(&FIELDS);
    assert!(other.restore(&member.snapshot(), member.root().version()), "it was encoded");
    assert_eq!(other.snapshot(), member.snapshot());
    true
}

pub(in crate::collections) fn decoders() -> Vec<Decoder> {
    let all = || commands().into_iter().map(|(field, words)| command(field, words.bytes()));
    let mut several = RunBuilder::new(SessionId(7), 1, 1);
    several.push_many(&all().collect::<Vec<_>>());
    several.push_many(&commands_of_all());
    let mut forwarded = Decoder::new("collections/calls", take_calls)
        .sample(calls(all()).bytes().to_vec())
        .sample(several.finish().bytes().to_vec());
    for command in commands_of_all() {
        forwarded = forwarded.sample(calls([command]).bytes().to_vec());
    }

    let mut member = Member::new(&FIELDS);
    member.apply(&begin());
    let mut snapshots =
        Decoder::new("collections/snapshot", take_snapshot).sample(member.snapshot());
    for command in all() {
        member.apply(&calls([command]));
        snapshots = snapshots.sample(member.snapshot());
    }

    [forwarded, snapshots].into_iter().chain(translation::decoders()).collect()
}

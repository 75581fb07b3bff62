//! The translation of a store's commands, states and formats, checked against members that apply them.

use std::sync::{Arc, LazyLock};

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{Member, calls, command};
use crate::{
    collections::{
        fuzzing::{CommandSamples, Tree},
        kinds::{
            cell::CellKind, locks::LockKind, map::MapKind, once::OnceKind, queue::QueueKind,
            set::SetKind, topic::TopicKind, vec::VecKind, work::WorkKind,
        },
        store::{
            CollectionKind, FieldKind, FieldSpec,
            format::declared_formats,
            transaction::{self, RecordedStep, digest},
            wire::TRANSACTION,
        },
        types::wire::CommandReader,
    },
    groups::{
        ErasedMachine, Index, MachineResponse,
        replica::format::{DeclaredFormats, Format, FormatBinding},
    },
    schema::evolution::Fidelity::{Lossless, Lossy},
    test_hooks::decoder::Decoder,
};

/// A later version of [`Tree`].
#[derive(Clone, Serialize, Deserialize)]
enum Forest {
    Many(Vec<Forest>),
    Empty,
    Leaf,
}

const fn field<K: CollectionKind>(name: &'static str) -> FieldSpec {
    FieldSpec { name, kind: FieldKind::of::<K>() }
}

/// The samples' strings are read as `Vec<u8>`, which can be widened.
const OLD: [FieldSpec; 9] = [
    field::<MapKind<String, u16>>("map"),
    field::<SetKind<u64>>("set"),
    field::<VecKind<Tree>>("vec"),
    field::<CellKind<Tree>>("cell"),
    field::<OnceKind<Vec<u8>>>("once"),
    field::<QueueKind<i32, String, u16, 3>>("queue"),
    field::<WorkKind<Vec<u8>>>("work"),
    field::<TopicKind<Vec<u8>>>("topic"),
    field::<LockKind<String>>("locks"),
];

/// Each value has another encoding, and each field another number.
const NEW: [FieldSpec; 12] = [
    field::<WorkKind<Vec<i16>>>("work"),
    field::<MapKind<String, i32>>("map"),
    field::<SetKind<u64>>("set"),
    field::<VecKind<Forest>>("vec"),
    field::<CellKind<Forest>>("cell"),
    field::<OnceKind<Vec<i16>>>("once"),
    field::<QueueKind<i32, String, i32, 3>>("queue"),
    field::<WorkKind<String>>("added"),
    field::<TopicKind<Vec<i16>>>("topic"),
    field::<LockKind<String>>("locks"),
    field::<TopicKind<String>>("added topic"),
    field::<LockKind<String>>("added locks"),
];

struct Versions {
    new: DeclaredFormats,
    /// A new writer in an old group.
    writer: Arc<FormatBinding>,
    /// An old reader of a new group.
    reader: Arc<FormatBinding>,
}

static VERSIONS: LazyLock<Versions> = LazyLock::new(|| {
    let old = declared_formats(0, &OLD).for_reader(true);
    let new = declared_formats(0, &NEW);
    let bind = |ours: &DeclaredFormats, agreed| Arc::new(ours.bind(agreed).expect("it holds it"));
    Versions { writer: bind(&new, &old.own), reader: bind(&old, &new.own), new }
});

fn member(fields: &[FieldSpec]) -> Member {
    Member::new(&Vec::from_iter(fields.iter().map(|field| field.kind)))
}

/// Returns, for each old field, the command that fills it and then its samples.
fn samples() -> [Vec<BytesMut>; 9] {
    fn of<K: CommandSamples>() -> Vec<BytesMut> {
        [K::begin()].into_iter().chain(K::samples()).map(|sample| sample.bytes().into()).collect()
    }
    [
        of::<MapKind<String, u16>>(),
        of::<SetKind<u64>>(),
        of::<VecKind<Tree>>(),
        of::<CellKind<Tree>>(),
        of::<OnceKind<String>>(),
        of::<QueueKind<i32, String, u16, 3>>(),
        of::<WorkKind<String>>(),
        of::<TopicKind<String>>(),
        of::<LockKind<String>>(),
    ]
}

fn filled() -> Member {
    static STATE: LazyLock<Bytes> = LazyLock::new(|| {
        let mut old = member(&OLD);
        old.apply(&calls(
            samples().iter().enumerate().map(|(at, commands)| command(at, &commands[0])),
        ));
        old.snapshot()
    });

    let mut old = member(&OLD);
    assert!(old.restore(&STATE, Index(7)));
    old
}

/// Applies a command on an old member, and its translation on a new one and on an old reader of that.
fn take_command(command: &[u8]) -> bool {
    let Versions { writer, reader, .. } = &*VERSIONS;
    let (up, down) = writer.machine_translations().expect("the formats differ");
    let Ok(translated) = up.commands([command], Lossless) else { return false };

    let mut old = filled();
    let mut new = member(&NEW);
    let state = up.whole_state(&old.snapshot(), Lossless).expect("it was encoded");
    new.machine.set_format(writer);
    assert!(new.restore(&state, Index(7)));

    let (_, expected, expected_note) = old.apply(&calls([command])).remove(0);
    let (_, response, note) = new.apply(&calls(&translated)).remove(0);
    assert_eq!(down.whole_state(&new.snapshot(), Lossless), Ok(old.snapshot()));
    // Three members would take more memory than a decoder may.
    drop(old);

    let MachineResponse::Applied(reply) = &response else {
        assert_eq!(response, expected);
        return false;
    };
    assert_eq!(
        down.reply(&[command], reply.as_bytes()).map(MachineResponse::Applied),
        Ok(expected)
    );

    let mut agreed_note = BytesMut::new();
    assert!(note.is_empty() || down.note(command, &note, &mut agreed_note).is_ok());
    assert_eq!(agreed_note, expected_note);

    // The digests of a transaction are those of the old format.
    if CommandReader(command).number() != Ok(OLD.len() as u64 + TRANSACTION) {
        let mut partial = member(&OLD);
        partial.machine.set_format(reader);
        assert!(partial.restore(&state, Index(7)));
        assert_eq!(partial.apply(&calls(&translated)).remove(0).1, response);
        assert_eq!(partial.snapshot(), new.snapshot());
    }
    true
}

fn take_state(state: &[u8]) -> bool {
    let (up, down) = VERSIONS.writer.machine_translations().expect("the formats differ");
    let _ = down.whole_state(state, Lossy);
    let Ok(translated) = up.whole_state(state, Lossless) else { return false };
    assert!(down.whole_state(&translated, Lossless).is_ok(), "the way back loses nothing");
    true
}

fn take_format(bytes: &[u8]) -> bool {
    let Some(Ok(binding)) = Format::decode(bytes).map(|format| VERSIONS.new.bind(&format)) else {
        return false;
    };
    binding.up.is_none_or(|up| up.whole_state(&filled().snapshot(), Lossless).is_ok())
}

pub(super) fn decoders() -> [Decoder; 3] {
    let mut commands = Decoder::new("collections/translated-command", take_command);
    let mut states = Decoder::new("collections/translated-state", take_state);

    for (field, samples) in (0..).zip(samples()) {
        for sample in samples {
            let alone = command(field as usize, &sample);
            let mut old = filled();
            let MachineResponse::Applied(reply) = old.apply(&calls([&alone])).remove(0).1 else {
                continue;
            };

            let step =
                RecordedStep { field, command: sample, seen: Some(digest(reply.as_bytes())) };
            commands = commands.sample(alone).sample(transaction::encode(
                OLD.len() as u64,
                true,
                false,
                &[step],
            ));
            states = states.sample(old.snapshot());
        }
    }

    let restated = filled().machine.freeze().rebuild().unwrap_or_default();
    let formats =
        Decoder::new("collections/format", take_format).sample(VERSIONS.writer.agreed.encode());
    [restated.into_iter().fold(commands, Decoder::sample), states, formats]
}

//! The positions of the values in the commands, responses, notes and states of each kind.
//!
//! An opcode that is not listed carries no element that members decode.

use super::{
    cell::{self, CellKind},
    element::Opaque,
    locks::{self, LockKind},
    map::MapKind,
    once::{self, OnceKind},
    queue,
    set::SetKind,
    store::{
        EncodingPart::{self, Bare, Compared, Key, Optional, Repeated, Skip, Value},
        EncodingParts, FieldKind, KindEncoding, VALUE,
    },
    table,
    topic::{self, TopicKind},
    vec::{self, VecKind},
    work::{self, JobOptions, WorkKind},
};

/// Returns the encodings of the kind with this name.
pub(super) fn encoding_of(kind: &str) -> Option<&'static KindEncoding> {
    // The name of a bounded queue ends in `/CAPACITY`.
    Some(match kind.split('/').next()? {
        "map" => &MAP,
        "set" => &SET,
        "vec" => &VEC,
        "cell" => &CELL,
        "once" => &ONCE,
        "queue" => &QUEUE,
        "work queue" => &WORK_QUEUE,
        "topic" => &TOPIC,
        "locks" => &LOCKS,
        _ => return None,
    })
}

/// Returns the roles of the layouts of the kind with this name, such as `key`.
pub(crate) fn roles_of(kind: &str) -> &'static [&'static str] {
    encoding_of(kind).map_or(&[], |encoding| encoding.roles)
}

const NUMBER: EncodingPart = Skip(|input| input.number().map(drop));
/// A byte string with its length in front.
const BYTES: EncodingPart = Skip(|input| input.bytes().map(drop));
const KEY: EncodingPart = Key(0);
const EXPIRY: EncodingPart = Skip(|input| table::take_expiry(input).map(drop));
const OPTIONAL_VALUE: EncodingPart = Optional(&[Value]);
const VALUES: EncodingParts = &[Repeated(&[Value])];
/// An `Option` of the only element type.
const ELEMENT: EncodingParts = &[Optional(&[Bare(0)])];

const MAP_ENTRIES: EncodingParts = &[Repeated(&[KEY, Value, EXPIRY])];

const MAP: KindEncoding = {
    use table::op::*;
    KindEncoding {
        roles: &["key", VALUE],
        overwrites: true,
        arguments: |op| match op & !RETURN_PREVIOUS {
            INSERT | INSERT_FOR | INSERT_WHILE_MEMBER => &[KEY, Value],
            EXTEND => &[Repeated(&[KEY, Value])],
            COMPARE_EXCHANGE => &[KEY, Optional(&[Compared]), OPTIONAL_VALUE],
            _ => &[],
        },
        response: |op| match (op & !RETURN_PREVIOUS, op & RETURN_PREVIOUS != 0) {
            (INSERT | INSERT_FOR | INSERT_WHILE_MEMBER | REMOVE, true) | (GET, _) => {
                &[Optional(&[Bare(1)])]
            }
            (ALL, _) => &[Repeated(&[KEY, Value])],
            _ => &[],
        },
        note: &[],
        entries: MAP_ENTRIES,
        state: MAP_ENTRIES,
        empty_state: &[],
        opaque: Some(FieldKind::of::<MapKind<Opaque, Opaque>>()),
    }
};

const SET: KindEncoding = KindEncoding {
    roles: &["element"],
    overwrites: false,
    arguments: |op| match op & !table::op::RETURN_PREVIOUS {
        table::op::INSERT | table::op::INSERT_FOR | table::op::INSERT_WHILE_MEMBER => &[KEY],
        table::op::EXTEND => &[Repeated(&[KEY, BYTES])],
        _ => &[],
    },
    response: |_| &[],
    note: &[],
    entries: &[],
    state: &[Repeated(&[KEY, BYTES, EXPIRY])],
    empty_state: &[],
    opaque: Some(FieldKind::of::<SetKind<Opaque>>()),
};

const VEC: KindEncoding = {
    use vec::op::*;
    KindEncoding {
        overwrites: false,
        roles: &[VALUE],
        arguments: |op| match op & !RETURN_PREVIOUS {
            PUSH_BACK | PUSH_FRONT | EXTEND => VALUES,
            CONTAINS | INDEX_OF => &[Compared],
            INSERT => &[NUMBER, Value],
            _ => &[],
        },
        response: |op| match (op & !RETURN_PREVIOUS, op & RETURN_PREVIOUS != 0) {
            (REMOVE | POP_BACK | POP_FRONT, true) | (GET | BACK, _) => ELEMENT,
            (ALL, _) => VALUES,
            _ => &[],
        },
        note: VALUES,
        entries: VALUES,
        state: VALUES,
        empty_state: &[],
        opaque: Some(FieldKind::of::<VecKind<Opaque>>()),
    }
};

const CELL: KindEncoding = {
    use cell::op::*;
    KindEncoding {
        overwrites: true,
        roles: &[VALUE],
        arguments: |op| match op & !RETURN_PREVIOUS {
            WRITE => &[Value],
            COMPARE_EXCHANGE => &[Optional(&[Compared]), OPTIONAL_VALUE],
            _ => &[],
        },
        response: |op| match (op & !RETURN_PREVIOUS, op & RETURN_PREVIOUS != 0) {
            (WRITE | CLEAR, true) | (GET, _) => ELEMENT,
            _ => &[],
        },
        note: &[],
        entries: ELEMENT,
        state: ELEMENT,
        empty_state: &[0],
        opaque: Some(FieldKind::of::<CellKind<Opaque>>()),
    }
};

const ONCE: KindEncoding = {
    use once::op::*;
    KindEncoding {
        overwrites: false,
        arguments: |op| if op & !RETURN_PREVIOUS == WRITE { &[Value] } else { &[] },
        response: |op| match (op & !RETURN_PREVIOUS, op & RETURN_PREVIOUS != 0) {
            (WRITE, true) | (GET, _) => ELEMENT,
            _ => &[],
        },
        opaque: Some(FieldKind::of::<OnceKind<Opaque>>()),
        ..CELL
    }
};

const QUEUE_ENTRIES: EncodingParts = &[Repeated(&[Key(0), Key(1), Value])];

const QUEUE: KindEncoding = {
    use queue::op::*;
    KindEncoding {
        overwrites: true,
        roles: &["priority", "key", VALUE],
        arguments: |op| match op {
            INSERT | EXTEND => QUEUE_ENTRIES,
            UPDATE_PRIORITY => &[Key(1), Key(0)],
            REMOVE_RANGE => &[Optional(&[Key(0)]), Optional(&[Key(0)])],
            UPDATE_VALUE => &[Key(1), Value],
            COMPARE_EXCHANGE => &[Key(1), Compared, OPTIONAL_VALUE],
            _ => &[],
        },
        response: |op| match op {
            POP_MIN | POP_MAX | MIN | MAX => &[Optional(&[Bare(0), Bare(1), Bare(2)])],
            GET => &[Optional(&[Bare(2)])],
            ALL | RANGE => QUEUE_ENTRIES,
            _ if op == REMOVE | RETURN_PREVIOUS => &[Optional(&[Bare(0), Bare(2)])],
            _ => &[],
        },
        note: &[Repeated(&[KEY, Value])],
        entries: QUEUE_ENTRIES,
        state: QUEUE_ENTRIES,
        empty_state: &[],
        // The order of the priorities is the program's `Ord`.
        opaque: None,
    }
};

const JOBS: EncodingPart = Repeated(&[Skip(work::skip_job_head), Value]);
const NEW_JOBS: EncodingParts =
    &[Skip(|input| JobOptions::take(input).map(drop)), Repeated(&[Value])];

const WORK_QUEUE: KindEncoding = {
    use work::op::*;
    KindEncoding {
        overwrites: false,
        roles: &[VALUE],
        arguments: |op| if matches!(op, PUSH | EXTEND) { NEW_JOBS } else { &[] },
        response: |op| if op == TAKE { &[Optional(&[NUMBER, NUMBER, Bare(0)])] } else { &[] },
        note: &[],
        entries: &[JOBS],
        state: &[NUMBER, JOBS],
        empty_state: &[0],
        opaque: Some(FieldKind::of::<WorkKind<Opaque>>()),
    }
};

const TOPIC: KindEncoding = KindEncoding {
    roles: &[VALUE],
    overwrites: false,
    arguments: |op| if op == topic::op::PUSH { VALUES } else { &[] },
    response: |_| &[],
    note: &[],
    entries: &[],
    state: &[BYTES, Repeated(&[NUMBER, Value])],
    empty_state: &[4, 0, 0, 0, 0],
    opaque: Some(FieldKind::of::<TopicKind<Opaque>>()),
};

const LOCKS: KindEncoding = KindEncoding {
    roles: &["key"],
    arguments: |op| if matches!(op, locks::op::LOCK | locks::op::TRY_LOCK) { &[KEY] } else { &[] },
    state: &[NUMBER, Repeated(&[KEY, Skip(locks::skip_holding)])],
    empty_state: &[0],
    opaque: Some(FieldKind::of::<LockKind<Opaque>>()),
    ..SET
};

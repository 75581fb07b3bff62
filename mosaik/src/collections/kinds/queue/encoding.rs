//! The positions of the values in the commands, responses, notes and states of this kind.

use crate::collections::{
    kinds::parts::{KEY, OPTIONAL_VALUE},
    store::{
        EncodingPart::{Bare, Compared, Key, Optional, Repeated, Value},
        EncodingParts, KindEncoding, VALUE,
    },
};

const QUEUE_ENTRIES: EncodingParts = &[Repeated(&[Key(0), Key(1), Value])];

pub(crate) const QUEUE: KindEncoding = {
    use super::op::*;
    KindEncoding {
        name: "queue",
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

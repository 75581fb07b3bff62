//! The positions of the values in the commands, responses, notes and states of this kind.

use super::MapKind;
use crate::collections::{
    kinds::parts::{EXPIRY, KEY, OPTIONAL_VALUE},
    store::{
        EncodingPart::{Bare, Compared, Optional, Repeated, Value},
        EncodingParts, FieldKind, KindEncoding, VALUE,
        element::Opaque,
    },
};

const MAP_ENTRIES: EncodingParts = &[Repeated(&[KEY, Value, EXPIRY])];

pub(crate) const MAP: KindEncoding = {
    use crate::collections::table::op::*;
    KindEncoding {
        name: "map",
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

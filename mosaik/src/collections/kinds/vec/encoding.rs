//! The positions of the values in the commands, responses, notes and states of this kind.

use super::VecKind;
use crate::collections::{
    kinds::parts::{ELEMENT, NUMBER, VALUES},
    store::{
        EncodingPart::{Compared, Value},
        FieldKind, KindEncoding, VALUE,
        element::Opaque,
    },
};

pub(crate) const VEC: KindEncoding = {
    use super::op::*;
    KindEncoding {
        name: "vec",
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

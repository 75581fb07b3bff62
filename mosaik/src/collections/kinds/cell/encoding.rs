//! The positions of the values in the commands, responses, notes and states of this kind.

use super::CellKind;
use crate::collections::{
    kinds::parts::{ELEMENT, OPTIONAL_VALUE},
    store::{
        EncodingPart::{Compared, Optional, Value},
        FieldKind, KindEncoding, VALUE,
        element::Opaque,
    },
};

pub(crate) const CELL: KindEncoding = {
    use super::op::*;
    KindEncoding {
        name: "cell",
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

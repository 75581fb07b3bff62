//! The positions of the values in the commands, responses, notes and states of this kind.

use super::OnceKind;
use crate::collections::{
    kinds::{cell::encoding::CELL, parts::ELEMENT},
    store::{EncodingPart::Value, FieldKind, KindEncoding, element::Opaque},
};

pub(crate) const ONCE: KindEncoding = {
    use super::op::*;
    KindEncoding {
        name: "once",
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

//! The positions of the values in the commands, responses, notes and states of this kind.

use super::SetKind;
use crate::collections::{
    kinds::parts::{BYTES, EXPIRY, KEY},
    store::{EncodingPart::Repeated, FieldKind, KindEncoding, element::Opaque},
    table,
};

pub(crate) const SET: KindEncoding = KindEncoding {
    name: "set",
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

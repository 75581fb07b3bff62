//! The positions of the values in the commands, responses, notes and states of this kind.

use super::TopicKind;
use crate::collections::{
    kinds::parts::{BYTES, NUMBER, VALUES},
    store::{
        EncodingPart::{Repeated, Value},
        FieldKind, KindEncoding, VALUE,
        element::Opaque,
    },
};

pub(crate) const TOPIC: KindEncoding = KindEncoding {
    name: "topic",
    roles: &[VALUE],
    overwrites: false,
    arguments: |op| if op == super::op::PUSH { VALUES } else { &[] },
    response: |_| &[],
    note: &[],
    entries: &[],
    state: &[BYTES, Repeated(&[NUMBER, Value])],
    empty_state: &[4, 0, 0, 0, 0],
    opaque: Some(FieldKind::of::<TopicKind<Opaque>>()),
};

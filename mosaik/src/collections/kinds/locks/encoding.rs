//! The positions of the values in the commands, responses, notes and states of this kind.

use super::LockKind;
use crate::collections::{
    kinds::{
        parts::{KEY, NUMBER},
        set::encoding::SET,
    },
    store::{
        EncodingPart::{Repeated, Skip},
        FieldKind, KindEncoding,
        element::Opaque,
    },
};

pub(crate) const LOCKS: KindEncoding = KindEncoding {
    name: "locks",
    roles: &["key"],
    arguments: |op| if matches!(op, super::op::LOCK | super::op::TRY_LOCK) { &[KEY] } else { &[] },
    state: &[NUMBER, Repeated(&[KEY, Skip(super::skip_holding)])],
    empty_state: &[0],
    opaque: Some(FieldKind::of::<LockKind<Opaque>>()),
    ..SET
};

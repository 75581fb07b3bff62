//! Finds a kind by its name. A peer's format may have kinds that this program does not open.

use super::{
    cell::encoding::CELL, locks::encoding::LOCKS, map::encoding::MAP, once::encoding::ONCE,
    queue::encoding::QUEUE, set::encoding::SET, topic::encoding::TOPIC, vec::encoding::VEC,
    work::encoding::WORK_QUEUE,
};
use crate::collections::store::KindEncoding;

const KINDS: [&KindEncoding; 9] =
    [&MAP, &SET, &VEC, &CELL, &ONCE, &QUEUE, &WORK_QUEUE, &TOPIC, &LOCKS];

/// Returns the encodings of the kind with this name.
pub(crate) fn encoding_of(kind: &str) -> Option<&'static KindEncoding> {
    // The name of a bounded queue ends in `/CAPACITY`.
    let name = kind.split('/').next()?;
    KINDS.into_iter().find(|encoding| encoding.name == name)
}

/// Returns the roles of the layouts of the kind with this name, such as `key`.
pub(crate) fn roles_of(kind: &str) -> &'static [&'static str] {
    encoding_of(kind).map_or(&[], |encoding| encoding.roles)
}

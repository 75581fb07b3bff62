//! Commands of a map.

use super::MapKind;
use crate::collections::{
    fuzzing::{
        CommandSamples,
        raw_command::{RawCommand, words},
    },
    table::op,
};

impl CommandSamples for MapKind<String, u16> {
    fn begin() -> RawCommand {
        let all = words(op::EXTEND).value(&"alice").value(&1_u16).value(&"bob").value(&300_u16);
        all.value(&"").value(&3_u16)
    }

    fn samples() -> Vec<RawCommand> {
        let entry = |op, key: &str, value: u16| words(op).value(&key).value(&value);
        let key = |op, key: &str| words(op).value(&key);
        vec![
            entry(op::INSERT, "carol", 4),
            entry(op::INSERT | op::RETURN_PREVIOUS, "bob", 5),
            entry(op::INSERT_FOR, "alice", 6).number(1_000_000),
            entry(op::INSERT_FOR, "dave", 6).number(u64::MAX),
            entry(op::INSERT_WHILE_MEMBER, "alice", 7).number(u64::MAX),
            key(op::COMPARE_EXCHANGE, "alice").option(Some(&1_u16)).option(Some(&8_u16)),
            key(op::COMPARE_EXCHANGE, "alice").option(Some(&1_u16)).option(None::<&u16>),
            key(op::REMOVE, "alice"),
            key(op::REMOVE | op::RETURN_PREVIOUS, "bob"),
            key(op::REMOVE_MANY, "alice").value(&"nobody").value(&"bob"),
            words(op::CLEAR),
            key(op::GET, "alice"),
            key(op::CONTAINS, "alice"),
            words(op::LEN),
            words(op::ALL),
        ]
    }
}

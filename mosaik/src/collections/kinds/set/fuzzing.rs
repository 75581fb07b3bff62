//! Commands of a set.

use super::SetKind;
use crate::collections::{
    fuzzing::{
        CommandSamples,
        raw_command::{RawCommand, words},
    },
    table::op,
};

impl CommandSamples for SetKind<u64> {
    fn begin() -> RawCommand {
        let all = words(op::EXTEND).value(&1_u64).value(&()).value(&300_u64).value(&());
        all.value(&u64::MAX).value(&())
    }

    fn samples() -> Vec<RawCommand> {
        let entry = |op, value: u64| words(op).value(&value).value(&());
        let value = |op, value: u64| words(op).value(&value);
        vec![
            entry(op::INSERT, 4),
            entry(op::INSERT | op::RETURN_PREVIOUS, 1),
            entry(op::INSERT_FOR, 1).number(u64::MAX),
            entry(op::INSERT_WHILE_MEMBER, 300).number(7),
            value(op::REMOVE, 1),
            value(op::REMOVE | op::RETURN_PREVIOUS, 300),
            value(op::REMOVE_MANY, 1).value(&2_u64),
            words(op::CLEAR),
            value(op::CONTAINS, 1),
            words(op::LEN),
            words(op::ALL),
        ]
    }
}

//! Commands of a queue.

use super::{QueueKind, step::op};
use crate::collections::fuzzing::{
    CommandSamples,
    raw_command::{RawCommand, words},
};

fn entry(words: RawCommand, priority: i32, key: &str, value: u16) -> RawCommand {
    words.value(&priority).value(&key).value(&value)
}

impl<const CAP: u64> CommandSamples for QueueKind<i32, String, u16, CAP> {
    fn begin() -> RawCommand {
        let all = entry(words(op::EXTEND), 5, "resize", 1);
        entry(entry(all, 9, "alert", 2), -300, "sweep", 3)
    }

    fn samples() -> Vec<RawCommand> {
        let key = |op, key: &str| words(op).value(&key);
        let exchange = || key(op::COMPARE_EXCHANGE, "alert").value(&2_u16);
        let range = |op| words(op).byte(1).value(&-3_i32).byte(2).value(&9_i32);
        vec![
            entry(words(op::INSERT), 5, "mop", 300),
            entry(words(op::INSERT), i32::MIN, "resize", 300),
            key(op::UPDATE_PRIORITY, "resize").value(&i32::MAX),
            key(op::UPDATE_VALUE, "resize").value(&7_u16),
            exchange().option(Some(&300_u16)),
            exchange().option(None::<&u16>),
            key(op::REMOVE, "resize"),
            key(op::REMOVE | op::RETURN_PREVIOUS, "alert"),
            key(op::REMOVE_KEYS, "alert").value(&"nobody"),
            range(op::REMOVE_RANGE),
            words(op::REMOVE_RANGE).byte(0).byte(0),
            words(op::POP_MIN),
            words(op::POP_MAX),
            words(op::CLEAR),
            key(op::GET, "alert"),
            key(op::GET_PRIORITY, "alert"),
            key(op::CONTAINS, "alert"),
            range(op::RANGE),
            words(op::LEN),
            words(op::ALL),
            words(op::MIN),
            words(op::MAX),
        ]
    }
}

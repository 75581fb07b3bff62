//! Commands of locks.

use super::{LockKind, op};
use crate::collections::fuzzing::{
    CommandSamples,
    raw_command::{RawCommand, words},
};

fn claim(op: u8, key: &str, number: u64) -> RawCommand {
    words(op).value(&key).number(number)
}

impl CommandSamples for LockKind<String> {
    fn begin() -> RawCommand {
        claim(op::LOCK, "held", 1).number(7).number(0)
    }

    fn samples() -> Vec<RawCommand> {
        vec![
            claim(op::LOCK, "held", 2).number(8).number(1000),
            claim(op::TRY_LOCK, "free", 3).number(7).number(1000),
            claim(op::RENEW, "held", 1),
            claim(op::RELEASE, "held", 1),
            words(op::TOKEN).value(&"held"),
            words(op::REVOKE).value(&"held"),
        ]
    }
}

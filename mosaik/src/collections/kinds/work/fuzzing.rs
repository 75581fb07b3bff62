//! Commands of a work queue.

use super::{WorkKind, step::op};
use crate::collections::fuzzing::{
    CommandSamples,
    raw_command::{RawCommand, words},
};

fn push(priority: u64, delay: u64) -> RawCommand {
    words(op::PUSH).number(priority).number(delay).number(2)
}

impl CommandSamples for WorkKind<String> {
    fn begin() -> RawCommand {
        words(op::EXTEND).number(0).number(0).number(1).value(&"first").value(&"second")
    }

    fn samples() -> Vec<RawCommand> {
        let assignment = 7;
        vec![
            push(7, 0).value(&"third"),
            push(u64::from(u32::MAX), 1000).value(&"later"),
            words(op::TAKE).number(1).number(assignment).number(0),
            words(op::TAKE).number(1).number(assignment).number(1000),
            words(op::PROLONG).number(2).number(assignment).number(9),
            words(op::DONE).number(2).number(assignment),
            words(op::GIVE_BACK).number(0).number(assignment).number(0),
            words(op::PUT_BACK).number(1).number(assignment),
            words(op::PUSH_AGAIN).number(0),
            words(op::COUNTS),
            words(op::REMOVE).number(1),
            words(op::CLEAR),
        ]
    }
}

//! Commands of a topic.

use super::{TopicKind, op};
use crate::collections::{
    fuzzing::{
        CommandSamples,
        raw_command::{RawCommand, words},
    },
    store::OF_SUBSCRIBER,
};

impl CommandSamples for TopicKind<String> {
    fn begin() -> RawCommand {
        words(op::PUSH).value(&"first").value(&"second")
    }

    fn samples() -> Vec<RawCommand> {
        let operation = |variant| words(OF_SUBSCRIBER).byte(variant);
        vec![
            words(op::PUSH).value(&"third"),
            operation(0).encoded(b"mailer"),
            operation(1).encoded(b"mailer").number(u64::MAX - 1).number(u64::MAX - 1).number(2),
            operation(3).number(u64::MAX - 1).number(1),
            operation(2).encoded(b"mailer"),
        ]
    }
}

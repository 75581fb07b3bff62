//! Commands of a value that is written once.

use super::{OnceKind, command::op};
use crate::collections::fuzzing::{
    CommandSamples,
    raw_command::{RawCommand, words},
};

impl CommandSamples for OnceKind<String> {
    fn begin() -> RawCommand {
        words(op::WRITE).value(&"first")
    }

    fn samples() -> Vec<RawCommand> {
        vec![
            words(op::WRITE).value(&"first"),
            words(op::WRITE | op::RETURN_PREVIOUS).value(&"second"),
            words(op::GET),
            words(op::IS_SOME),
        ]
    }
}

//! Commands of a cell.

use super::{CellKind, command::op};
use crate::collections::fuzzing::{
    CommandSamples, Tree,
    raw_command::{RawCommand, words},
};

impl CommandSamples for CellKind<Tree> {
    fn begin() -> RawCommand {
        words(op::WRITE).value(&Tree::of(3))
    }

    fn samples() -> Vec<RawCommand> {
        let exchange = || words(op::COMPARE_EXCHANGE);
        let old = Tree::of(3);
        let new = Tree::of(9);
        vec![
            words(op::WRITE).value(&old),
            words(op::WRITE | op::RETURN_PREVIOUS).value(&new),
            words(op::CLEAR),
            words(op::CLEAR | op::RETURN_PREVIOUS),
            exchange().option(Some(&old)).option(Some(&new)),
            exchange().option(Some(&old)).option(None::<&Tree>),
            exchange().option(None::<&Tree>).option(Some(&new)),
            words(op::GET),
            words(op::IS_SOME),
        ]
    }

    fn refused() -> Vec<RawCommand> {
        vec![words(op::WRITE).encoded(&Tree::too_deep())]
    }
}

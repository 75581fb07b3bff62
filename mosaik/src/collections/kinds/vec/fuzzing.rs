//! Commands of a vector.

use super::{VecKind, step::op};
use crate::collections::fuzzing::{
    CommandSamples, Tree,
    raw_command::{RawCommand, words},
};

impl CommandSamples for VecKind<Tree> {
    fn begin() -> RawCommand {
        let all = words(op::EXTEND).value(&Tree::of(0)).value(&Tree::of(3));
        all.value(&Tree::of(20)).value(&Tree::of(100))
    }

    fn samples() -> std::vec::Vec<RawCommand> {
        let value = |op, levels| words(op).value(&Tree::of(levels));
        let index = |op, index| words(op).number(index);
        vec![
            value(op::PUSH_BACK, 1),
            value(op::PUSH_FRONT, 2),
            index(op::INSERT, 3).value(&Tree::of(3)),
            index(op::INSERT, u64::MAX).value(&Tree::of(3)),
            index(op::REMOVE, 1),
            index(op::REMOVE | op::RETURN_PREVIOUS, 2),
            index(op::SWAP, 0).number(2),
            index(op::TRUNCATE, 1),
            words(op::POP_BACK),
            words(op::POP_FRONT | op::RETURN_PREVIOUS),
            words(op::CLEAR),
            index(op::GET, 1),
            words(op::BACK),
            value(op::CONTAINS, 3),
            value(op::INDEX_OF, 20),
            words(op::LEN),
            words(op::ALL),
        ]
    }

    fn refused() -> std::vec::Vec<RawCommand> {
        vec![words(op::PUSH_BACK).encoded(&Tree::too_deep())]
    }
}

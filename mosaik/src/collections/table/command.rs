//! The commands of a table. They are read apart from the element types, so that this code is compiled
//! only once.

use super::op;
use crate::collections::{
    store::{CommandOrigin, EntryExpiry, Owner},
    types::wire::{CommandReader, Malformed},
};

/// A command whose keys and values are still encoded.
pub(super) enum TableCommand<'a> {
    Insert {
        key: &'a [u8],
        value: &'a [u8],
        expiry: Option<EntryExpiry>,
        returns_previous: bool,
        /// True for a [renewal](super::renewal).
        is_renewal: bool,
    },
    /// Keys and values in turn, which may be malformed.
    Extend(CommandReader<'a>),
    Remove {
        key: &'a [u8],
        returns_previous: bool,
    },
    /// Well-formed keys.
    RemoveMany(CommandReader<'a>),
    Clear,
    CompareExchange {
        key: &'a [u8],
        expected: Option<&'a [u8]>,
        new: Option<&'a [u8]>,
    },
    Get(&'a [u8]),
    Contains(&'a [u8]),
    Len,
    All,
}

impl<'a> TableCommand<'a> {
    pub(super) fn read(
        mut input: CommandReader<'a>,
        at: &CommandOrigin,
    ) -> Result<Self, Malformed> {
        let first = input.byte()?;
        let returns_previous = first & op::RETURN_PREVIOUS != 0;

        Ok(match first & !op::RETURN_PREVIOUS {
            opcode @ (op::INSERT | op::INSERT_FOR | op::INSERT_WHILE_MEMBER) => {
                let key = input.bytes()?;
                let value = input.bytes()?;
                let expiry = match opcode {
                    op::INSERT_FOR => {
                        Some(EntryExpiry::Until(at.time_us.saturating_add(input.number()?)))
                    }
                    op::INSERT_WHILE_MEMBER => {
                        Some(EntryExpiry::Of(Owner { peer: at.caller, life: input.number()? }))
                    }
                    _ => None,
                };
                input.finish()?;

                let is_renewal = opcode == op::INSERT_FOR && returns_previous;
                Self::Insert { key, value, expiry, returns_previous, is_renewal }
            }
            op::EXTEND => Self::Extend(input),
            op::REMOVE => {
                let key = input.bytes()?;
                input.finish()?;
                Self::Remove { key, returns_previous }
            }
            op::REMOVE_MANY => {
                let keys = input;
                while !input.is_empty() {
                    input.bytes()?;
                }
                Self::RemoveMany(keys)
            }
            op::CLEAR => {
                input.finish()?;
                Self::Clear
            }
            op::COMPARE_EXCHANGE => {
                let key = input.bytes()?;
                let expected = input.option()?;
                let new = input.option()?;
                input.finish()?;
                Self::CompareExchange { key, expected, new }
            }
            op::GET => Self::Get(input.bytes()?),
            op::CONTAINS => Self::Contains(input.bytes()?),
            op::LEN => Self::Len,
            op::ALL => Self::All,
            _ => return Err(Malformed),
        })
    }
}

//! A table's part in bringing back the entries of `insert_while_member`.

use bytes::BytesMut;

use super::{EntryTable, op};
use crate::collections::{
    store::{ExpiryTrigger, KeyWrite, OwnedEntry, Owner},
    types::{
        value::{Key, Value},
        wire::{CommandReader, Malformed},
    },
};

impl<K: Key, V: Value> EntryTable<K, V> {
    pub(crate) fn owned_entries(&self, owner: &Owner) -> Vec<OwnedEntry> {
        let keys = self.expiries.expired_keys(&ExpiryTrigger::Of(*owner));
        keys.into_iter().filter_map(|key| self.owned_entry(key)).collect()
    }

    fn owned_entry(&self, key: Box<[u8]>) -> Option<OwnedEntry> {
        let entry = self.find(&key)?;
        let mut encoded = BytesMut::new();
        Self::encode_entries(std::iter::once(&**entry), &mut encoded);
        Some(OwnedEntry { key, encoded: encoded.freeze() })
    }
}

/// Reports each key that a command may write.
pub(in crate::collections) fn written_keys(
    command: &[u8],
    on_write: &mut dyn FnMut(KeyWrite<'_>),
) -> Result<(), Malformed> {
    let mut input = CommandReader(command);
    match input.byte()? & !op::RETURN_PREVIOUS {
        op::INSERT_WHILE_MEMBER => on_write(KeyWrite::WhileMember(input.bytes()?)),
        // An exchange that fails writes nothing, and one that stores a value leaves no free key.
        op::COMPARE_EXCHANGE => {
            let key = input.bytes()?;
            let _expected = input.option()?;
            let new = input.option()?;
            if new.is_none() {
                on_write(KeyWrite::Other(key));
            }
        }
        op::INSERT | op::INSERT_FOR | op::REMOVE => {
            on_write(KeyWrite::Other(input.bytes()?));
        }
        opcode @ (op::EXTEND | op::REMOVE_MANY) => {
            while !input.is_empty() {
                on_write(KeyWrite::Other(input.bytes()?));
                if opcode == op::EXTEND {
                    input.bytes()?;
                }
            }
        }
        op::CLEAR => on_write(KeyWrite::Clear),
        _ => {}
    }
    Ok(())
}

//! A set within a transaction.

use std::time::Duration;

use super::{Set, SetCommand, SetKind, command::put_entry};
use crate::collections::{
    handles::{collection::in_transactions, renew::renew_in},
    table::op,
    types::{
        value::Key,
        wire::{CommandReader, put_value},
    },
};

in_transactions! {
    /// A set within a transaction.
    SetTx [T], [T: Key] Set [T] of SetKind<T>, SetCommand<T>
}

impl<T: Key> SetTx<'_, T> {
    /// Returns true if the set contains `value`.
    #[must_use]
    pub fn contains(&self, value: &T) -> bool {
        self.0.query(op::CONTAINS, |out| put_value(out, value))
    }

    /// Returns the number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len(op::LEN)
    }

    /// Returns true if the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns all elements. A concurrent change to any of them is a conflict.
    #[must_use]
    pub fn elements(&self) -> Vec<T> {
        let all = self.0.query_encoded(op::ALL, |_| Ok(()));
        let mut input = CommandReader(&all);

        std::iter::from_fn(|| {
            let value = input.bytes().ok()?;
            let _ = input.bytes().ok()?;
            self.0.decode(value)
        })
        .collect()
    }

    /// Adds an element.
    pub fn insert(&self, value: T) {
        self.0.sending([&value]).run(&SetCommand::Insert(&value));
    }

    /// As [`Set::insert_for`].
    pub fn insert_for(&self, value: T, ttl: Duration) {
        self.0.sending([&value]).run(&SetCommand::InsertFor(&value, ttl));
    }

    /// As [`Set::renew`].
    pub fn renew(&self, value: &T, ttl: Duration) -> bool {
        renew_in(&self.0, value, ttl)
    }

    /// As [`Set::insert_while_member`].
    pub fn insert_while_member(&self, value: T) {
        self.0.sending([&value]).run(&SetCommand::InsertWhileMember(&value));
    }

    /// Adds an element and returns true if it is new, which counts as a read.
    pub fn try_insert(&self, value: T) -> bool {
        let before: Option<()> = self.0.sending([&value]).take(&SetCommand::Insert(&value));
        before.is_none()
    }

    /// Adds elements.
    pub fn extend(&self, values: impl IntoIterator<Item = T>) {
        self.0.run_many(op::EXTEND, values, put_entry);
    }

    /// Removes an element, if it is there.
    pub fn remove(&self, value: &T) {
        self.0.run(&SetCommand::Remove(value));
    }

    /// Removes the given elements, ignoring absent ones.
    pub fn remove_many(&self, values: impl IntoIterator<Item = T>) {
        self.0.run_many(op::REMOVE_MANY, values, put_value);
    }

    /// Removes an element and returns true if it was present, which counts as a read.
    pub fn take(&self, value: &T) -> bool {
        let before: Option<()> = self.0.take(&SetCommand::Remove(value));
        before.is_some()
    }

    /// Removes all elements.
    pub fn clear(&self) {
        self.0.run(&SetCommand::<T>::Clear);
    }
}

//! A vector within a transaction.

use super::{Vec, VecCommand, VecKind, step::op};
use crate::collections::{
    handles::collection::in_transactions,
    types::{
        value::Value,
        wire::{CommandReader, put_number, put_value},
    },
};

in_transactions! {
    /// A vector within a transaction.
    VecTx [T], [T: Value] Vec [T] of VecKind<T>, VecCommand<T>
}

impl<T: Value> VecTx<'_, T> {
    /// The element at this index, counted from 0.
    #[must_use]
    pub fn get(&self, index: u64) -> Option<T> {
        self.0.query(op::GET, |out| {
            put_number(out, index);
            Ok(())
        })
    }

    /// The first element.
    #[must_use]
    pub fn front(&self) -> Option<T> {
        self.get(0)
    }

    /// The last element.
    #[must_use]
    pub fn back(&self) -> Option<T> {
        self.0.query(op::BACK, |_| Ok(()))
    }

    /// Returns true if an element has the same encoding as `value`.
    #[must_use]
    pub fn contains(&self, value: &T) -> bool {
        self.0.query(op::CONTAINS, |out| put_value(out, value))
    }

    /// Returns the index of the first element with the same encoding as `value`.
    #[must_use]
    pub fn index_of(&self, value: &T) -> Option<u64> {
        self.0.query(op::INDEX_OF, |out| put_value(out, value))
    }

    /// Returns the number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len(op::LEN)
    }

    /// Returns true if the vector is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns all elements in order. A concurrent change to any of them is a conflict.
    #[must_use]
    pub fn elements(&self) -> std::vec::Vec<T> {
        let all = self.0.query_encoded(op::ALL, |_| Ok(()));
        let mut input = CommandReader(&all);
        std::iter::from_fn(|| self.0.decode(input.bytes().ok()?)).collect()
    }

    /// Appends an element.
    pub fn push_back(&self, value: T) {
        self.0.sending([&value]).run(&VecCommand::PushBack(&value));
    }

    /// Appends elements in order.
    pub fn extend(&self, values: impl IntoIterator<Item = T>) {
        self.0.run_many(op::EXTEND, values, put_value);
    }

    /// Puts an element before all others.
    pub fn push_front(&self, value: T) {
        self.0.sending([&value]).run(&VecCommand::PushFront(&value));
    }

    /// Inserts an element at `index`, shifting later ones right. Returns false if the index is out
    /// of range.
    pub fn insert(&self, index: u64, value: T) -> bool {
        self.0.sending([&value]).request(&VecCommand::Insert(index, &value))
    }

    /// Removes the element at this index, if there is one.
    pub fn remove(&self, index: u64) {
        self.0.run(&VecCommand::<T>::Remove(index));
    }

    /// Removes and returns the element at this index, which counts as a read.
    pub fn take(&self, index: u64) -> Option<T> {
        self.0.take(&VecCommand::<T>::Remove(index))
    }

    /// Swaps two elements, if both exist.
    pub fn swap(&self, one: u64, other: u64) {
        self.0.run(&VecCommand::<T>::Swap(one, other));
    }

    /// Removes and returns the first element, which counts as a read.
    pub fn pop_front(&self) -> Option<T> {
        self.0.take(&VecCommand::<T>::PopFront)
    }

    /// Removes and returns the last element, which counts as a read.
    pub fn pop_back(&self) -> Option<T> {
        self.0.take(&VecCommand::<T>::PopBack)
    }

    /// Removes all elements from this index on.
    pub fn truncate(&self, len: usize) {
        self.0.run(&VecCommand::<T>::Truncate(len as u64));
    }

    /// Removes all elements.
    pub fn clear(&self) {
        self.0.run(&VecCommand::<T>::Clear);
    }
}

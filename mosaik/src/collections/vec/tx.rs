//! A vector within a transaction.

use super::{Vec, VecCommand, VecKind, step::op};
use crate::collections::{
    collection::in_transactions,
    value::Value,
    wire::{Input, put_number, put_value},
};

in_transactions! {
    /// A vector within a transaction.
    VecTx [T], [T: Value] Vec [T] of VecKind<T>, VecCommand<T>
}

impl<T: Value> VecTx<'_, T> {
    /// The element at this index, counted from 0.
    #[must_use]
    pub fn get(&self, index: u64) -> Option<T> {
        self.0.look(op::GET, |out| {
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
        self.0.look(op::BACK, |_| Ok(()))
    }

    /// Whether one of the elements is encoded as this is.
    #[must_use]
    pub fn contains(&self, value: &T) -> bool {
        self.0.look(op::CONTAINS, |out| put_value(out, value))
    }

    /// The index of the first element that is encoded as this is.
    #[must_use]
    pub fn index_of(&self, value: &T) -> Option<u64> {
        self.0.look(op::INDEX_OF, |out| put_value(out, value))
    }

    /// How many elements there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len(op::LEN)
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All elements in order: none may be another when the transaction is carried out.
    #[must_use]
    pub fn elements(&self) -> std::vec::Vec<T> {
        let all = self.0.look_at_bytes(op::ALL, |_| Ok(()));
        let mut input = Input(&all);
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

    /// Puts an element at this index, before what is there; says whether there is such a place.
    pub fn insert(&self, index: u64, value: T) -> bool {
        self.0.sending([&value]).ask(&VecCommand::Insert(index, &value))
    }

    /// Removes the element at this index, if there is one.
    pub fn remove(&self, index: u64) {
        self.0.run(&VecCommand::<T>::Remove(index));
    }

    /// Removes the element at this index, and looks at it.
    pub fn take(&self, index: u64) -> Option<T> {
        self.0.take(&VecCommand::<T>::Remove(index))
    }

    /// Exchanges two elements, if there are both.
    pub fn swap(&self, one: u64, other: u64) {
        self.0.run(&VecCommand::<T>::Swap(one, other));
    }

    /// Removes the first element, and looks at it.
    pub fn pop_front(&self) -> Option<T> {
        self.0.take(&VecCommand::<T>::PopFront)
    }

    /// Removes the last element, and looks at it.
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

//! The write methods of a vector.

use super::{Vec, VecCommand, step::op};
use crate::collections::{
    handles::extend::{Extending, extend},
    store::writing::Writing,
    types::{error::Error, value::Value, version::Version, wire::put_value},
};

/// The future of a write resolves when the write is committed and visible on this node. Writes are
/// submitted when the method is called, in call order; dropping the future discards the response
/// and does not cancel the write. The exception is when this node has 65,536 writes or 256 MiB
/// pending: the next write is then submitted once its future is polled and capacity is free.
impl<T: Value> Vec<T, true> {
    /// Appends an element.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn push_back(&self, value: T) -> Writing<Version, T> {
        let command = self.port.command(&VecCommand::PushBack(&value));
        self.port.write(value, command)
    }

    /// Puts an element before all others.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn push_front(&self, value: T) -> Writing<Version, T> {
        let command = self.port.command(&VecCommand::PushFront(&value));
        self.port.write(value, command)
    }

    /// Appends elements in order. Empty input returns the current version and creates no log entry.
    ///
    /// Up to 4 MiB form one atomic write. Larger input is split into consecutive writes, and the
    /// version of the last is returned. Elements from other writers may land between them.
    ///
    /// # Errors
    /// See [`Error`]; the elements that were not written are returned in the error.
    pub fn extend<I>(&self, values: I) -> Extending<T>
    where
        I: IntoIterator<Item = T>,
    {
        extend(&self.port, op::EXTEND, values, put_value)
    }

    /// Inserts an element at a zero-based index, shifting later ones right. An index equal to the
    /// length appends it.
    ///
    /// # Errors
    /// [`Error::OutOfRange`] if the index was beyond the length when the write was applied;
    /// otherwise see [`Error`].
    pub fn insert(&self, index: u64, value: T) -> Writing<Version, T> {
        let command = self.port.command(&VecCommand::Insert(index, &value));
        self.port.write_if(value, command, Error::OutOfRange)
    }

    /// Removes the element at a zero-based index, shifting later ones left. Changes nothing if the
    /// index is out of range.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove(&self, index: u64) -> Writing<Version, u64> {
        let command = self.port.command(&VecCommand::<T>::Remove(index));
        self.port.write(index, command)
    }

    /// Removes and returns the element at an index; `None` if the index is out of range.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn remove_and_get(&self, index: u64) -> Writing<(Version, Option<T>), u64> {
        let command = self.port.command_returning_previous(&VecCommand::<T>::Remove(index));
        self.port.request(index, command)
    }

    /// Swaps two elements. Changes nothing if an index is out of range or both are equal.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn swap(&self, one: u64, other: u64) -> Writing<Version, ()> {
        let command = self.port.command(&VecCommand::<T>::Swap(one, other));
        self.port.write((), command)
    }

    /// Keeps the first `len` elements and removes the rest. Changes nothing if there are at most
    /// `len`.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn truncate(&self, len: usize) -> Writing<Version, ()> {
        let command = self.port.command(&VecCommand::<T>::Truncate(len as u64));
        self.port.write((), command)
    }

    /// Removes the last element, if there is one.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn pop_back(&self) -> Writing<Version, ()> {
        self.write_plain(&VecCommand::PopBack)
    }

    /// Removes and returns the last element. Each element goes to one caller only.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn pop_back_and_get(&self) -> Writing<(Version, Option<T>), ()> {
        self.request_element(&VecCommand::PopBack)
    }

    /// Removes the first element, if there is one.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn pop_front(&self) -> Writing<Version, ()> {
        self.write_plain(&VecCommand::PopFront)
    }

    /// Removes and returns the first element. Each element goes to one caller only.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn pop_front_and_get(&self) -> Writing<(Version, Option<T>), ()> {
        self.request_element(&VecCommand::PopFront)
    }

    /// Removes all elements.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn clear(&self) -> Writing<Version, ()> {
        self.write_plain(&VecCommand::Clear)
    }

    fn write_plain(&self, command: &VecCommand<T>) -> Writing<Version, ()> {
        self.port.write((), self.port.command(command))
    }

    fn request_element(&self, command: &VecCommand<T>) -> Writing<(Version, Option<T>), ()> {
        self.port.request((), self.port.command_returning_previous(command))
    }
}

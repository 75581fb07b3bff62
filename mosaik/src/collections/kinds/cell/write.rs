//! The write methods of a cell.

use super::{Cell, CellCommand, CellState, command::put_exchange};
use crate::collections::{
    store::writing::{Writing, update},
    types::{error::Error, value::Value, version::Version},
};

/// The value that is expected, and the new one.
type CellExchange<T> = (Option<T>, Option<T>);

/// The future of a write resolves when the write is committed and visible on this node. Writes are
/// submitted when the method is called, in call order; dropping the future discards the response
/// and does not cancel the write. The exception is when this node has 65,536 writes or 256 MiB
/// pending: the next write is then submitted once its future is polled and capacity is free.
impl<T: Value> Cell<T, true> {
    /// Replaces the value.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn write(&self, value: T) -> Writing<Version, T> {
        let command = self.port.command(&CellCommand::Write(&value));
        self.port.write(value, command)
    }

    /// Replaces the value and returns the previous one.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn write_and_get(&self, value: T) -> Writing<(Version, Option<T>), T> {
        let command = self.port.command_returning_previous(&CellCommand::Write(&value));
        self.port.request(value, command)
    }

    /// Removes the value, if there is one.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn clear(&self) -> Writing<Version, ()> {
        let command = self.port.command(&CellCommand::<T>::Clear);
        self.port.write((), command)
    }

    /// Removes and returns the value. Only one caller gets it.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn clear_and_get(&self) -> Writing<(Version, Option<T>), ()> {
        let command = self.port.command_returning_previous(&CellCommand::<T>::Clear);
        self.port.request((), command)
    }

    /// Sets the cell to `new` if it holds `current`; `None` means an empty cell. Values are
    /// compared by their encodings.
    ///
    /// # Errors
    /// [`Error::Mismatch`] if it holds something else; otherwise see [`Error`].
    pub fn compare_and_set(
        &self,
        current: Option<T>,
        new: Option<T>,
    ) -> Writing<Version, CellExchange<T>> {
        let command =
            self.port.command(&CellCommand::CompareExchange(current.as_ref(), new.as_ref()));
        self.port.write_if((current, new), command, Error::Mismatch)
    }

    /// Like [`Cell::compare_and_set`], and returns false instead of a mismatch.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn try_exchange(
        &self,
        current: Option<T>,
        new: Option<T>,
    ) -> Writing<(Version, bool), CellExchange<T>> {
        let command =
            self.port.command(&CellCommand::CompareExchange(current.as_ref(), new.as_ref()));
        self.port.request((current, new), command)
    }

    /// Replaces the value with the result of `change` and returns the new value. `None` means no
    /// value, as both argument and result.
    ///
    /// `change` receives the local value. If the value has changed by the time the write is
    /// applied, `change` is called again with the new one, for up to 8 attempts.
    ///
    /// Dropping the future does not cancel an attempt that has been submitted. After a timeout,
    /// [await it again](Writing).
    ///
    /// # Errors
    /// [`Error::Conflict`] if every attempt conflicted with another write; otherwise see [`Error`].
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> anyhow::Result<()> {
    /// # use mosaik::{Network, collections::Cell};
    /// # let network = Network::builder("cell-update-docs").offline().build().await?;
    /// let visits = Cell::<u64>::new(&network, "visits");
    /// visits.when().online().await;
    /// let visit = || visits.update(|seen| Some(seen.unwrap_or(0) + 1));
    /// visit().await?;
    /// let (_, count) = visit().await?;
    /// assert_eq!(count, Some(2));
    /// # Ok(())
    /// # }
    /// ```
    pub fn update(
        &self,
        change: impl Fn(Option<T>) -> Option<T>,
    ) -> impl Future<Output = Result<(Version, Option<T>), Error<()>>> + Unpin {
        let read = self.port.read_id(&[super::command::op::GET]);
        update(self.port.store().clone(), Some(read), None, move || {
            // Compare the stored bytes: encoding a hash map again could change its order.
            let (before, kept) = self.port.read(CellState::keep).unzip();
            let after = change(before);

            let command =
                self.port.encode(|out| put_exchange(out, kept.as_deref(), after.as_ref()));
            let command = self.port.store().check_sent(&after).and(command);
            (after, self.port.write_if((), command, Error::Mismatch))
        })
    }
}

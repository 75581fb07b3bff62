//! A cell within a transaction; and any value as a cell.

use super::{Cell, CellCommand, CellKind, command::op};
use crate::collections::{
    handles::collection::in_transactions,
    store::{FieldTx, Port, TxCore, collection::Collection},
    types::value::Value,
};

in_transactions! {
    /// A cell within a transaction.
    CellTx [T], [T: Value] Cell [T] of CellKind<T>, CellCommand<T>
}

/// A field of any other type is a cell.
#[diagnostic::do_not_recommend]
impl<T: Value> Collection for T {
    type Kind = CellKind<T>;
    type Writer = Cell<T, true>;
    type Reader = Cell<T, false>;
    type Tx<'a> = CellTx<'a, T>;
    type Command = CellCommand<T>;

    fn writer_on(port: Port<CellKind<T>>) -> Cell<T, true> {
        Cell { port }
    }

    fn reader_on(port: Port<CellKind<T>>) -> Cell<T, false> {
        Cell { port }
    }

    fn tx(core: &TxCore, field: u32) -> CellTx<'_, T> {
        CellTx(FieldTx::new(core, field), std::marker::PhantomData)
    }
}

impl<T: Value> CellTx<'_, T> {
    /// The value.
    #[must_use]
    pub fn get(&self) -> Option<T> {
        self.0.query(op::GET, |_| Ok(()))
    }

    /// Returns true if there is a value. The transaction does not depend on the value itself.
    #[must_use]
    pub fn is_some(&self) -> bool {
        self.0.query(op::IS_SOME, |_| Ok(()))
    }

    /// Returns true if there is no value.
    #[must_use]
    pub fn is_none(&self) -> bool {
        !self.is_some()
    }

    /// Replaces the value.
    pub fn set(&self, value: T) {
        self.0.sending([&value]).run(&CellCommand::Write(&value));
    }

    /// Replaces the value and returns the previous one, which counts as a read.
    pub fn set_and_get(&self, value: T) -> Option<T> {
        self.0.sending([&value]).take(&CellCommand::Write(&value))
    }

    /// Removes and returns the value, which counts as a read.
    pub fn take(&self) -> Option<T> {
        self.0.take(&CellCommand::<T>::Clear)
    }

    /// As [`Cell::try_exchange`].
    pub fn try_exchange(&self, current: Option<&T>, new: Option<&T>) -> bool {
        self.0.sending(new).request(&CellCommand::CompareExchange(current, new))
    }

    /// Removes the value.
    pub fn clear(&self) {
        self.0.run(&CellCommand::<T>::Clear);
    }
}

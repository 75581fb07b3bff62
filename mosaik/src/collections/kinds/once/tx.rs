//! A value that is written once, within a transaction.

use super::{Once, OnceCommand, OnceKind, command::op};
use crate::collections::{handles::collection::in_transactions, types::value::Value};

in_transactions! {
    /// A value that is written once, within a transaction.
    OnceTx [T], [T: Value] Once [T] of OnceKind<T>, OnceCommand<T>
}

impl<T: Value> OnceTx<'_, T> {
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

    /// Writes the value, if there is none.
    pub fn set(&self, value: T) {
        self.0.sending([&value]).run(&OnceCommand::Write(&value));
    }
}

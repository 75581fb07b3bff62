//! A transaction at its caller: it runs on a copy of the state, and is written down.

use std::{
    cell::{Cell, RefCell},
    fmt,
    sync::Arc,
};

use bytes::{BufMut, BytesMut};
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::{
    Store,
    field::Working,
    kind::At,
    root::Root,
    transaction::{self, Recorded},
};
use crate::{
    collections::{
        command::{ANSWER, Command},
        error::Error as WriteError,
        wire::Input,
    },
    schema::{self, EncodeError, Sent, check_sent},
    sealed::{self, ZoneLabel},
};

/// Ends a transaction without effect, and says why; made by `require`, or of a text.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct Abort(pub String);

impl From<&str> for Abort {
    fn from(why: &str) -> Self {
        Self(why.to_owned())
    }
}

impl From<String> for Abort {
    fn from(why: String) -> Self {
        Self(why)
    }
}

/// Why a transaction was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TxError {
    /// It has ended itself, by `require` or an error of its own; what it had looked at was so.
    /// Nothing has changed.
    #[error("{0}")]
    Aborted(String),
    /// Each of 8 times others changed what it had looked at. Nothing has changed.
    #[error("others were faster each time; nothing was changed")]
    Conflict,
    /// There was no leader for as long as a write may wait. Nothing has changed.
    #[error("the replicated struct is offline; nothing was changed")]
    Offline,
    /// It is under way and was not answered in time: it is carried out once, or not at all. The same
    /// [`Transaction`](super::Transaction) can be awaited again, which is safe; another one could do the
    /// same twice.
    #[error("the members did not answer in time; it may still be carried out")]
    Timeout,
    /// Nobody can say any more whether it was carried out: the group has dropped this node's session, or
    /// the answer.
    #[error("the members have forgotten the answer; whether it was carried out is not known")]
    Lost,
    /// A value could not be encoded. Nothing has changed.
    #[error("a value could not be encoded: {0}")]
    Encoding(EncodeError),
    /// Together it is larger than what can be written at once. Nothing has changed.
    #[error("{size} bytes are over the limit of {limit}")]
    TooLarge {
        /// Its encoded length, in bytes.
        size: usize,
        /// The largest length.
        limit: usize,
    },
    /// The members could not make anything of it. Nothing has changed.
    #[error("the members refused it; nothing was changed")]
    Refused,
    /// The replicated struct has ended on this node. What was under way may be carried out or not.
    #[error("the replicated struct has ended on this node")]
    NetworkDown,
}

impl From<Abort> for TxError {
    fn from(abort: Abort) -> Self {
        Self::Aborted(abort.0)
    }
}

impl From<WriteError<()>> for TxError {
    fn from(error: WriteError<()>) -> Self {
        match error {
            WriteError::Offline(()) => Self::Offline,
            WriteError::Encoding((), error) => Self::Encoding(error),
            WriteError::TooLarge { size, limit, .. } => Self::TooLarge { size, limit },
            WriteError::Timeout(()) => Self::Timeout,
            WriteError::Lost(()) => Self::Lost,
            WriteError::Conflict(_) => Self::Conflict,
            WriteError::NetworkDown => Self::NetworkDown,
            _ => Self::Refused,
        }
    }
}

/// What a transaction works on. Its fields are got by the accessors of the struct's own type.
pub struct TxCore {
    root: Arc<Root>,
    /// Copies of the fields that were touched.
    fields: RefCell<Vec<Option<Box<dyn Working>>>>,
    steps: RefCell<Vec<Recorded>>,
    /// Why it cannot be carried out.
    failed: Cell<Option<TxError>>,
    at: At,
    /// In which of its lives this node is.
    life: u64,
    /// The zone of all members.
    zone: Option<&'static ZoneLabel>,
}

impl TxCore {
    fn new(root: Arc<Root>, at: At, life: u64, zone: Option<&'static ZoneLabel>) -> Self {
        let fields = root.fields.iter().map(|_| None).collect();
        Self {
            root,
            fields: RefCell::new(fields),
            steps: RefCell::default(),
            failed: Cell::default(),
            at,
            life,
            zone,
        }
    }

    fn step(
        &self,
        field: u32,
        look: bool,
        put: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
    ) -> Option<BytesMut> {
        sealed::within(self.zone, || self.step_within(field, look, put))
    }

    fn step_within(
        &self,
        field: u32,
        look: bool,
        put: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
    ) -> Option<BytesMut> {
        let mut command = BytesMut::new();
        if let Err(error) = put(&mut command) {
            self.failed.set(Some(TxError::Encoding(error)));
            return None;
        }
        let mut answer = BytesMut::new();
        let mut fields = self.fields.borrow_mut();
        let copy = fields.get_mut(field as usize)?;
        let copy = copy.get_or_insert_with(|| self.root.fields[field as usize].trial());
        if copy.step(Input(&command), &self.at, &mut answer).is_err() {
            // A value can be encoded, and not decoded: the members would refuse it as well.
            self.failed.set(Some(TxError::Refused));
            return None;
        }
        let seen = look.then(|| transaction::digest(&answer));
        self.steps.borrow_mut().push(Recorded { field, command, seen });
        Some(answer)
    }

    /// Ends the transaction with this message unless the condition holds.
    pub fn require(&self, condition: bool, message: impl Into<String>) -> Result<(), Abort> {
        if condition { Ok(()) } else { Err(Abort(message.into())) }
    }
}

impl fmt::Debug for TxCore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TxCore").field("steps", &self.steps.borrow().len()).finish_non_exhaustive()
    }
}

/// A field within a transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldTx<'t> {
    core: &'t TxCore,
    field: u32,
}

impl<'t> FieldTx<'t> {
    pub(crate) fn new(core: &'t TxCore, field: u32) -> Self {
        Self { core, field }
    }

    /// These values are about to be written: the transaction fails if one would be read as another.
    pub(crate) fn sending<'v, T: Sent>(&self, values: impl IntoIterator<Item = &'v T>) -> &Self {
        if let Err(error) = values.into_iter().try_for_each(check_sent) {
            self.core.failed.set(Some(TxError::Encoding(error)));
        }
        self
    }

    /// Carries out a command on the copy, and writes it down.
    pub(crate) fn run(&self, command: &impl Command) {
        self.core.step(self.field, false, |out| command.put(out, self.core.life));
    }

    /// Writes many elements at once; none is no write.
    pub(crate) fn run_many<T: Sent>(
        &self,
        op: u8,
        elements: impl IntoIterator<Item = T>,
        encode: impl Fn(&mut BytesMut, &T) -> Result<(), EncodeError>,
    ) {
        // The iterator is the user's code, and must not run where sealed values can be serialized.
        let elements: Vec<T> = elements.into_iter().collect();
        if !elements.is_empty() {
            self.core.step(self.field, false, |out| {
                out.put_u8(op);
                elements.into_iter().try_for_each(|element| {
                    check_sent(&element)?;
                    encode(out, &element)
                })
            });
        }
    }

    /// The same with a command that is encoded, whose answer must stay as it is.
    pub(crate) fn repeat(&self, command: &[u8]) {
        self.core.step(self.field, true, |out| {
            out.extend_from_slice(command);
            Ok(())
        });
    }

    /// The same as [`run`](Self::run), and looks at what it answers.
    pub(crate) fn ask<A: DeserializeOwned + Default>(&self, command: &impl Command) -> A {
        self.answer(|out| command.put(out, self.core.life))
    }

    /// The same, and looks at what was there before.
    pub(crate) fn take<A: DeserializeOwned + Default>(&self, command: &impl Command) -> A {
        self.answer(|out| {
            command.put(out, self.core.life)?;
            out[0] |= ANSWER;
            Ok(())
        })
    }

    /// Looks at something. `rest` is what follows the number of the operation.
    pub(crate) fn look<A: DeserializeOwned + Default>(
        &self,
        op: u8,
        rest: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
    ) -> A {
        self.answer(|out| {
            out.put_u8(op);
            rest(out)
        })
    }

    /// The default if it cannot be encoded, in which case the transaction fails.
    fn answer<A: DeserializeOwned + Default>(
        &self,
        put: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
    ) -> A {
        let answer = self.core.step(self.field, true, put);
        answer.and_then(|answer| self.decode(&answer)).unwrap_or_default()
    }

    /// A value in an answer.
    pub(crate) fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Option<T> {
        self.within_zone(|| schema::decode(bytes)).ok()
    }

    pub(crate) fn within_zone<R>(&self, decode: impl FnOnce() -> R) -> R {
        sealed::within(self.core.zone, decode)
    }

    /// As [`look`](Self::look), and gives the answer as it is.
    pub(crate) fn look_at_bytes(
        &self,
        op: u8,
        rest: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
    ) -> BytesMut {
        let put = |out: &mut BytesMut| {
            out.put_u8(op);
            rest(out)
        };
        self.core.step(self.field, true, put).unwrap_or_default()
    }

    /// How many entries there are.
    pub(crate) fn len(&self, op: u8) -> usize {
        let len: u64 = self.look(op, |_| Ok(()));
        len as usize
    }
}

/// A transaction that has run here, to be validated by the group.
pub(super) struct Trial<R> {
    pub(super) result: Result<R, Abort>,
    pub(super) steps: Vec<Recorded>,
}

impl Store {
    /// Runs a transaction on the state as it is here.
    pub(super) fn trial<R>(
        &self,
        run: &impl Fn(&TxCore) -> Result<R, Abort>,
    ) -> Result<Trial<R>, TxError> {
        let root = self.published.root();
        let at = At {
            index: root.version().0 + 1,
            time_us: u64::try_from(self.core.discovery().date().timestamp_micros()).unwrap_or(0),
            caller: self.core.local(),
        };
        let tx = TxCore::new(root, at, self.life, self.core.config().zone);
        let result = run(&tx);
        match tx.failed.take() {
            Some(error) => Err(error),
            None => Ok(Trial { result, steps: tx.steps.into_inner() }),
        }
    }
}

#[cfg(test)]
mod tests;

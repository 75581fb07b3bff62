//! The caller's side of a transaction: runs it on a copy of the state and records its steps.

use std::{
    cell::{Cell, RefCell},
    fmt,
    sync::Arc,
};

use bytes::{BufMut, BytesMut};
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::{
    field::WorkingField,
    kind::CommandOrigin,
    member::Store,
    root::Root,
    transaction::{self, RecordedStep},
    translator::StoreTranslator,
};
use crate::{
    collections::types::{
        command::{Command, RETURN_PREVIOUS},
        error::Error as WriteError,
        wire::CommandReader,
    },
    functions::ErrorText,
    groups::NotYet,
    schema::{
        self, EncodeError, Sent, check_sent,
        sealed::{self, ZoneLabel},
    },
};

/// Aborts a transaction, with a reason. Created by `require` or from a string.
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

/// A transaction failed, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TxError {
    /// The closure aborted, through `require` or its own error, and the values it read were
    /// current. Nothing has changed.
    #[error("{0}")]
    Aborted(String),
    /// Concurrent writes changed the values it read during each of 8 attempts. Nothing has changed.
    #[error("others were faster each time; nothing was changed")]
    Conflict,
    /// Like [`Error::Offline`](crate::collections::Error::Offline). Nothing has changed.
    #[error("nothing was changed: {0}")]
    Offline(crate::groups::OfflineCause),
    /// The transaction was submitted but got no response in time. It is applied at most once.
    /// Awaiting the same [`Transaction`](super::Transaction) again is safe; starting a new one
    /// could apply the changes twice.
    #[error("the members did not answer in time; it may still be carried out")]
    Timeout,
    /// The outcome is unknown: the group has dropped this node's client session, or the response.
    #[error("the members have forgotten the answer; whether it was carried out is not known")]
    Lost,
    /// A value could not be encoded. Nothing has changed.
    #[error("a value could not be encoded: {0}")]
    Encoding(EncodeError),
    /// The transaction exceeds the size limit of one write. Nothing has changed.
    #[error("{size} bytes are over the limit of {limit}")]
    TooLarge {
        /// Its encoded length, in bytes.
        size: usize,
        /// The maximum length, in bytes.
        limit: usize,
    },
    /// The members refused the transaction as invalid. Nothing has changed.
    #[error("the members refused it; nothing was changed. The leader's log says why")]
    Refused,
    /// The leader has refused the request that carried the transaction. Nothing was changed.
    #[error("the leader refuses the request: {0}")]
    Request(crate::groups::RequestRefusal),
    /// Like [`Error::Full`](crate::collections::Error::Full). Nothing has changed.
    #[error("the replicated struct is full, and nothing was changed: {0}")]
    Full(crate::groups::member::full::FullCause),
    /// The transaction needs a field or a variant to which the struct has not
    /// [switched](crate::guide::upgrading) yet. Nothing has changed.
    #[error("{0}")]
    NotYet(NotYet),
    /// The replicated struct has ended on this node. Pending transactions may or may not be
    /// applied.
    #[error("the replicated struct has ended on this node")]
    NetworkDown,
    /// Like [`Error::Failed`](crate::collections::Error::Failed).
    #[error(transparent)]
    Failed(Box<crate::groups::GroupFailure>),
}

impl From<Abort> for TxError {
    fn from(abort: Abort) -> Self {
        Self::Aborted(abort.0)
    }
}

impl From<WriteError<()>> for TxError {
    fn from(error: WriteError<()>) -> Self {
        match error {
            WriteError::Offline((), cause) => Self::Offline(cause),
            WriteError::Encoding((), error) => Self::Encoding(error),
            WriteError::TooLarge { size, limit, .. } => Self::TooLarge { size, limit },
            WriteError::Timeout(()) => Self::Timeout,
            WriteError::Lost(()) => Self::Lost,
            WriteError::Conflict(_) => Self::Conflict,
            WriteError::NotYet((), not_yet) => Self::NotYet(not_yet),
            WriteError::Full((), cause) => Self::Full(cause),
            WriteError::Request((), refusal) => Self::Request(refusal),
            WriteError::NetworkDown => Self::NetworkDown,
            WriteError::Failed(failure) => Self::Failed(failure),
            _ => Self::Refused,
        }
    }
}

/// The working state of a transaction. Its fields are reached through the accessors generated for
/// the struct.
pub struct TxCore {
    root: Arc<Root>,
    /// Copies of the fields that were touched.
    fields: RefCell<Vec<Option<Box<dyn WorkingField>>>>,
    steps: RefCell<Vec<RecordedStep>>,
    /// The error that prevents submitting the transaction.
    failed: Cell<Option<TxError>>,
    at: CommandOrigin,
    /// This node's start time, which distinguishes its restarts.
    life: u64,
    /// The zone of all members.
    zone: Option<&'static ZoneLabel>,
    /// The way to the agreed format, in which the members compare responses.
    down: Option<Arc<StoreTranslator>>,
    /// True if another side may have switched, and filled the fields that the agreed format lacks.
    may_be_split: bool,
}

impl TxCore {
    fn new(
        root: Arc<Root>,
        at: CommandOrigin,
        life: u64,
        zone: Option<&'static ZoneLabel>,
    ) -> Self {
        let fields = root.fields.iter().map(|_| None).collect();
        Self {
            root,
            fields: RefCell::new(fields),
            steps: RefCell::default(),
            failed: Cell::default(),
            at,
            life,
            zone,
            down: None,
            may_be_split: false,
        }
    }

    fn step(
        &self,
        field: u32,
        is_read: bool,
        put: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
    ) -> Option<BytesMut> {
        sealed::within(self.zone, || {
            let mut command = BytesMut::new();
            if let Err(error) = put(&mut command) {
                self.fail_encoding(error);
                return None;
            }
            self.step_within(field, is_read, command)
        })
    }

    fn fail_encoding(&self, error: EncodeError) {
        self.failed.set(Some(TxError::Encoding(error)));
    }

    /// Applies an encoded command to the copy of its field, and records it. Call it within the zone.
    fn step_within(&self, field: u32, is_read: bool, command: BytesMut) -> Option<BytesMut> {
        let mut response = BytesMut::new();
        let mut fields = self.fields.borrow_mut();
        let copy = fields.get_mut(field as usize)?;
        let copy = copy.get_or_insert_with(|| self.root.fields[field as usize].trial());
        if copy.step(CommandReader(&command), &self.at, &mut response).is_err() {
            // A value encodes but does not decode. The members would refuse it too.
            self.failed.set(Some(TxError::Refused));
            return None;
        }

        let seen = is_read.then(|| match &self.down {
            Some(down) => {
                down.digest(field, &command, &response, copy.len() == 0 && !self.may_be_split)
            }
            None => transaction::digest(&response),
        });
        self.steps.borrow_mut().push(RecordedStep { field, command, seen });
        Some(response)
    }

    /// Returns the recorded steps, or the error that prevents submitting them.
    pub(super) fn into_trial(self) -> Result<Trial, TxError> {
        match self.failed.take() {
            Some(error) => Err(error),
            None => {
                Ok(Trial { steps: self.steps.into_inner(), is_translated: self.down.is_some() })
            }
        }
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

    /// Checks values before they are written. The transaction fails if one would decode to a
    /// different value.
    pub(crate) fn sending<'v, T: Sent>(&self, values: impl IntoIterator<Item = &'v T>) -> &Self {
        if let Err(error) = values.into_iter().try_for_each(check_sent) {
            self.core.fail_encoding(error);
        }
        self
    }

    /// Applies a command to the copy and records it.
    pub(crate) fn run(&self, command: &impl Command) {
        self.core.step(self.field, false, |out| command.put(out, self.core.life));
    }

    /// Writes many elements in one step. Records nothing if there are none.
    pub(crate) fn run_many<T: Sent>(
        &self,
        op: u8,
        elements: impl IntoIterator<Item = T>,
        encode: impl Fn(&mut BytesMut, &T) -> Result<(), EncodeError>,
    ) {
        // The iterator is the user's code, and must not run where sealed values can be serialized.
        let elements: Vec<T> = elements.into_iter().collect();
        if elements.is_empty() {
            return;
        }

        self.core.step(self.field, false, |out| {
            out.put_u8(op);
            elements.into_iter().try_for_each(|element| {
                check_sent(&element)?;
                encode(out, &element)
            })
        });
    }

    /// Applies and records an encoded command whose response is validated at commit.
    pub(crate) fn repeat(&self, command: &[u8]) {
        self.core.step(self.field, true, |out| {
            out.extend_from_slice(command);
            Ok(())
        });
    }

    /// Like [`run`](Self::run), and returns the response, which is validated at commit.
    pub(crate) fn request<A: DeserializeOwned + Default>(&self, command: &impl Command) -> A {
        self.response(|out| command.put(out, self.core.life))
    }

    /// Like [`request`](Self::request), with the previous value as the response.
    pub(crate) fn take<A: DeserializeOwned + Default>(&self, command: &impl Command) -> A {
        self.response(|out| {
            command.put(out, self.core.life)?;
            out[0] |= RETURN_PREVIOUS;
            Ok(())
        })
    }

    /// Runs an operation and returns its response, which is validated at commit. `rest` appends the
    /// arguments after the opcode.
    pub(crate) fn query<A: DeserializeOwned + Default>(
        &self,
        op: u8,
        rest: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
    ) -> A {
        self.response(|out| {
            out.put_u8(op);
            rest(out)
        })
    }

    /// Runs a step and decodes its response. If the command cannot be encoded, returns the default,
    /// and the transaction fails.
    fn response<A: DeserializeOwned + Default>(
        &self,
        put: impl FnOnce(&mut BytesMut) -> Result<(), EncodeError>,
    ) -> A {
        let response = self.core.step(self.field, true, put);
        response.and_then(|response| self.decode(&response)).unwrap_or_default()
    }

    /// Decodes a value from a response.
    pub(crate) fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Option<T> {
        self.within_zone(|| schema::decode(bytes)).ok()
    }

    pub(crate) fn within_zone<R>(&self, decode: impl FnOnce() -> R) -> R {
        sealed::within(self.core.zone, decode)
    }

    /// Like [`query`](Self::query), but returns the encoded response.
    pub(crate) fn query_encoded(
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

    /// Returns the number of entries.
    pub(crate) fn len(&self, op: u8) -> usize {
        let len: u64 = self.query(op, |_| Ok(()));
        len as usize
    }
}

/// A transaction that has run here, to be validated by the group.
pub(super) struct Trial {
    pub(super) steps: Vec<RecordedStep>,
    /// True if the digests are of an agreed format that is not this program's own.
    pub(super) is_translated: bool,
}

impl Store {
    /// Starts a run of a transaction on the local state.
    pub(super) fn begin_trial(&self) -> TxCore {
        let root = self.published.root();
        let at = CommandOrigin {
            index: root.version().0 + 1,
            time_us: self.owner.now_us(),
            caller: self.core.local(),
        };
        let tx = TxCore::new(root, at, self.life, self.core.config().zone);

        let down = self.agreed_translator();
        let may_be_split = down.is_some() && self.core.may_be_split();
        TxCore { down, may_be_split, ..tx }
    }
}

#[cfg(test)]
mod tests;

impl From<TxError> for ErrorText {
    fn from(error: TxError) -> Self {
        Self::of(&error)
    }
}

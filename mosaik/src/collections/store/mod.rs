//! The store behind every collection: a member of a group that replicates fields.
//!
//! A stand-alone collection is a store with one field; a replicated struct is a store with several.
//! Handles are [ports](port::Port): a store, and the number of a field.
//!
//! The files, from the lowest:
//! - the interface of a kind: `expiry`, `jobs`, `rows`, `kind`;
//! - the state: `refusal`, `change_buffer`, `field`, `root`, `spec`;
//! - the state machine: `wire`, `replay`, `transaction`, `stored_format`, `machine`, `migration`;
//! - the users of the published state: `content`, `meter`, `expiry_task`;
//! - the handles' side: `member`, `open`, `conflict`, `pending`, `full`, `port`, `execute`, `tx`,
//!   `transacting`, `presence`, `bookmark`.
//!
//! `format`, `encoding`, `translator`, `values` and `field_formats` let members with different versions of the
//! element types share a store; `groups/replica/format/protocol.md` describes how.

pub(crate) mod bookmark;
mod change_buffer;
pub(crate) mod collection;
pub(crate) mod config;
mod conflict;
mod content;
mod contention;
pub(crate) mod element;
mod encoding;
mod execute;
mod expiry;
mod expiry_task;
mod field;
mod field_formats;
pub(crate) mod format;
mod full;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod growth;
mod jobs;
mod kind;
mod machine;
mod member;
mod meter;
mod migration;
mod open;
mod pending;
mod port;
mod presence;
mod refusal;
mod replay;
mod root;
mod rows;
mod spec;
mod stored_format;
pub(crate) mod stored_value;
mod transacting;
mod transaction;
mod translator;
mod tx;
mod values;
pub(crate) mod when;
mod wire;
pub(crate) mod writing;

pub(crate) use self::{
    change_buffer::MAX_EVENTS,
    conflict::{ConflictBackoff, ConflictPause},
    encoding::{EncodingPart, EncodingParts, KindEncoding, VALUE},
    expiry::{EntryExpiry, ExpiryIndex, put_owner, take_owner},
    field_formats::{any_encoding, decode_stored},
    kind::{CommandOrigin, CurrentState, ElementSearch, KeyWrite, OwnedEntry, Redo},
    member::Store,
    migration::StoreMigration,
    open::StoreSpec,
    pending::{EncodedWrite, PendingCall, StoreCallError, submit, submit_until_applied},
    port::{Listener, WriteOptions},
    root::{PublishedStore, Root},
    rows::{Columns, NO_ENTRY, RowInput, RowSink, cell, row_command, row_removal},
    spec::{FieldKind, FieldSpec},
    transaction::encode_conditional,
    tx::FieldTx,
    wire::{OF_SUBSCRIBER, RELEASE, RENEW},
};
pub use self::{
    execute::Part,
    expiry::{ExpiryTrigger, Owner},
    jobs::WorkCounts,
    kind::{CollectionKind, CommandContext, FieldServices},
    migration::MigratedFields,
    open::StoreRole,
    port::Port,
    rows::RowChange,
    transacting::Transaction,
    tx::{Abort, TxCore, TxError},
};
pub(super) use crate::util::state_writer::StateWriter;

//! What is behind every collection: a member of a group that replicates fields.
//!
//! A stand-alone collection is a store with one field; a replicated struct is a store with several.
//! Handles are [ports](port::Port): a store, and the number of a field.

mod execute;
mod field;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod jobs;
mod keeper;
mod kind;
mod lives;
mod machine;
mod open;
mod outlet;
mod pending;
mod port;
mod refusal;
mod root;
mod transacting;
mod transaction;
mod tx;

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use tokio_util::sync::DropGuard;

pub use self::execute::Part;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use self::kind::At;
pub(crate) use self::{
    field::FieldKind,
    lives::{Life, Lives},
    machine::{put_owner, take_owner},
    open::{FieldSpec, StoreSpec},
    pending::{PendingCall, Unanswered, ask, insist},
    port::{Encoded, Listener},
    root::{Published, Root},
    tx::FieldTx,
};
pub use self::{
    jobs::WorkCounts,
    kind::{Ending, Kind, Owner, Step},
    port::Port,
    transacting::Transaction,
    tx::{Abort, TxCore, TxError},
};
use super::{events::CollectionEvents, when::When};
use crate::{groups::Core, id::GroupId, sealed};

/// A member, shared by all handles of a collection on this node.
pub(crate) struct Store {
    core: Arc<Core>,
    published: Arc<Published>,
    when: When,
    /// How many fields there are.
    fields: u64,
    /// This process's life, as other members see it.
    life: u64,
    /// The number of the next turn at a job.
    next_turn: AtomicU64,
    /// The member leaves when it is dropped.
    _leave: DropGuard,
}

impl Store {
    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    pub(crate) fn published(&self) -> &Arc<Published> {
        &self.published
    }

    /// This process's life, as other members see it.
    pub(crate) fn life(&self) -> u64 {
        self.life
    }

    /// A number that no other turn of this node at a job has.
    pub(crate) fn next_turn(&self) -> u64 {
        self.next_turn.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn when(&self) -> &When {
        &self.when
    }

    pub(crate) fn events(&self) -> CollectionEvents {
        CollectionEvents::new(self.core.events().subscribe())
    }

    /// Encodes or decodes for the other members.
    pub(crate) fn within_zone<R>(&self, run: impl FnOnce() -> R) -> R {
        sealed::within(self.core.config().zone, run)
    }

    pub(crate) fn id(&self) -> &GroupId {
        self.core.config().group_id()
    }
}

impl AsRef<Arc<Core>> for Store {
    fn as_ref(&self) -> &Arc<Core> {
        &self.core
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("group", self.id())
            .field("version", &self.published.look().version())
            .finish_non_exhaustive()
    }
}

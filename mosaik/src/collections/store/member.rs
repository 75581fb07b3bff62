//! This node's member of a store's group, and the state that its handles share.

use std::{
    any::Any,
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio_util::sync::DropGuard;

use super::{
    contention::AttemptQueues, root::PublishedStore, translator::StoreTranslator, when::When,
};
use crate::{
    collections::types::events::CollectionEvents,
    groups::{
        GroupCaller, Keep, MemberState,
        services::clients::{ClientHandle, flush},
    },
    id::GroupId,
    schema::{EncodeError, Sent, check_sent, sealed},
    system::clock,
    util::sync::Mutex,
};

/// Ends a store's member or client when its last clone is dropped.
#[derive(Clone)]
pub(super) enum StoreOwner {
    Member { member: Arc<MemberState>, _leave: Arc<DropGuard> },
    Client(Arc<ClientHandle>),
}

impl StoreOwner {
    /// Returns the group's time in microseconds since 1970; on a client, that of its own clock.
    pub(super) fn now_us(&self) -> u64 {
        match self {
            Self::Member { member, .. } => member.now_us(),
            Self::Client(client) => clock::micros(client.connection.core.discovery().date()),
        }
    }
}

/// A member, shared by all handles of a collection on this node. Or a client, whose state stays empty.
pub(crate) struct Store {
    pub(super) core: Arc<GroupCaller>,
    pub(super) published: Arc<PublishedStore>,
    pub(super) when: When,
    /// The number of fields.
    pub(super) fields: u64,
    /// Their names; an empty one for a stand-alone collection.
    pub(super) names: Box<[&'static str]>,
    /// The time for which this node may be silent before the group drops what it holds.
    pub(super) member_timeout: Duration,
    pub(super) has_topic: bool,
    /// The limits of its topics, each with the name of its field.
    pub(super) keep: Vec<(&'static str, Keep)>,
    /// This node's start time, by which other members distinguish its restarts.
    pub(super) life: u64,
    /// The number of the next job assignment.
    pub(super) next_assignment: AtomicU64,
    /// True for each field from which this node has requested a job.
    pub(super) has_taken: Box<[AtomicBool]>,
    /// The state that the handles of each field share, while one exists.
    pub(super) shared: Box<[Mutex<Option<Weak<dyn Any + Send + Sync>>>]>,
    pub(super) attempt_queues: AttemptQueues,
    pub(super) owner: StoreOwner,
}

impl Store {
    pub(crate) fn core(&self) -> &Arc<GroupCaller> {
        &self.core
    }

    pub(crate) fn member(&self) -> &Arc<MemberState> {
        match &self.owner {
            StoreOwner::Member { member, .. } => member,
            StoreOwner::Client(_) => {
                unreachable!("the handle of a client has no method of a member")
            }
        }
    }

    pub(crate) fn published(&self) -> &Arc<PublishedStore> {
        &self.published
    }

    /// This node's start time, by which other members distinguish its restarts.
    pub(crate) fn life(&self) -> u64 {
        self.life
    }

    pub(crate) fn member_timeout(&self) -> Duration {
        self.member_timeout
    }

    /// Returns `None` for a member.
    pub(crate) fn client(&self) -> Option<&Arc<ClientHandle>> {
        match &self.owner {
            StoreOwner::Client(client) => Some(client),
            StoreOwner::Member { .. } => None,
        }
    }

    /// Returns a job assignment number that is unique on this node.
    pub(crate) fn next_assignment(&self) -> u64 {
        self.next_assignment.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns true the first time for a field.
    pub(crate) fn is_first_take(&self, field: u32) -> bool {
        self.has_taken.get(field as usize).is_some_and(|taken| !taken.swap(true, Ordering::Relaxed))
    }

    /// Returns the state that all handles of a field share.
    pub(super) fn shared<S: Default + Send + Sync + 'static>(&self, field: u32) -> Arc<S> {
        let mut known = self.shared[field as usize].lock();
        if let Some(shared) = known.as_ref().and_then(Weak::upgrade)
            && let Ok(shared) = shared.downcast::<S>()
        {
            return shared;
        }

        let shared = Arc::new(S::default());
        *known = Some(Arc::downgrade(&shared) as _);
        shared
    }

    /// Returns the way to the agreed format, unless that is this program's own.
    pub(super) fn agreed_translator(&self) -> Option<Arc<StoreTranslator>> {
        self.core.formats().log()?.binding.down.as_ref().map(StoreTranslator::of)
    }

    pub(crate) fn when(&self) -> &When {
        &self.when
    }

    pub(crate) fn events(&self) -> CollectionEvents {
        CollectionEvents::new(self.member().events())
    }

    /// Runs `run` in the group's trust zone, to encode for or decode from other members.
    pub(crate) fn within_zone<R>(&self, run: impl FnOnce() -> R) -> R {
        sealed::within(self.core.config().zone, run)
    }

    /// Like [`check_sent`], whose error may quote the value unless it runs in the zone.
    pub(crate) fn check_sent<T: Sent>(&self, value: &T) -> Result<(), EncodeError> {
        self.within_zone(|| check_sent(value))
    }

    pub(crate) fn id(&self) -> &GroupId {
        self.core.config().group_id()
    }
}

/// A write whose future was dropped is still applied, so the member or client stays for those.
impl Drop for Store {
    fn drop(&mut self) {
        if self.core.queue().is_empty() || self.core.queue().is_closed() {
            return;
        }

        let guards = (self.owner.clone(), self.core.shutdown().last_work());
        let flushed = flush(self.core.clone());
        self.core.tasks().spawn("collections.flush", async move {
            flushed.await;
            drop(guards);
        });
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("group", self.id())
            .field("version", &self.published.load().version())
            .finish_non_exhaustive()
    }
}

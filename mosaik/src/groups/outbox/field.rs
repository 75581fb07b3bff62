//! An outbox as a field of a state machine, and the reading of it on a member.

use std::{
    any::Any,
    sync::{Arc, Weak},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    Keep, Offset, Outbox,
    command::{OutboxCommand, OutboxOperation, OutboxResponse},
    trimming::{OutboxRetention, Trimmer},
};
use crate::{
    groups::{
        ApplyContext, MemberState, StateMachine, StateMachineMessage, clients::ClientAccess,
        machine::PublishedState, timers::run_on_leader, worker::catch_up,
    },
    id::GroupId,
    schema::{self, sealed},
    telemetry::{self, Metered, Sample},
};

/// The time for which a read waits for an item. A client then asks again, and so notices a dead member.
pub(super) const WAIT: Duration = Duration::from_secs(3);
/// The most items in one read.
const BATCH_ITEMS: usize = 4096;
/// The size from which a client's read takes no further item.
const BATCH_BYTES: usize = 1024 * 1024;

/// A field with `#[outbox]`.
#[derive(Debug)]
pub struct OutboxField<M> {
    /// Its name for serde, and then its aliases.
    pub names: &'static [&'static str],
    /// The limits of `keep`.
    pub keep: &'static [Keep],
    /// Borrows the field.
    pub get: fn(&M) -> &dyn ErasedOutbox,
    /// Borrows it mutably.
    pub get_mut: fn(&mut M) -> &mut dyn ErasedOutbox,
}

/// Names the items of a field with `#[outbox]`.
#[diagnostic::on_unimplemented(
    message = "`#[outbox]` goes on a field of the type `mosaik::groups::Outbox<T>`, not `{Self}`"
)]
pub trait OutboxType {
    /// The type of the items.
    type Item: StateMachineMessage;

    /// Hides that type.
    fn erase(&self) -> &dyn ErasedOutbox;

    /// The same, mutably.
    fn erase_mut(&mut self) -> &mut dyn ErasedOutbox;
}

impl<T: StateMachineMessage> OutboxType for Outbox<T> {
    type Item = T;

    fn erase(&self) -> &dyn ErasedOutbox {
        self
    }

    fn erase_mut(&mut self) -> &mut dyn ErasedOutbox {
        self
    }
}

/// An [`Outbox`] of any item type.
#[expect(private_interfaces, reason = "it is public only because generated code passes it on")]
pub trait ErasedOutbox: Any {
    fn set_time(&mut self, now_us: u64);
    fn end_command(&mut self, now_us: u64);
    fn apply(&mut self, operation: OutboxOperation, now_us: u64) -> OutboxResponse;
    fn largest_lag(&self) -> u64;
    /// Serves the outbox to clients, and trims it.
    fn start(&self, source: OutboxSource, access: &Arc<ClientAccess>);
}

#[expect(private_interfaces)]
impl<T: StateMachineMessage> ErasedOutbox for Outbox<T> {
    fn set_time(&mut self, now_us: u64) {
        Self::set_time(self, now_us);
    }

    fn end_command(&mut self, now_us: u64) {
        Self::end_command(self, now_us);
    }

    fn apply(&mut self, operation: OutboxOperation, now_us: u64) -> OutboxResponse {
        Self::apply(self, operation, now_us)
    }

    fn largest_lag(&self) -> u64 {
        self.lags().map(|(_, lag)| lag).max().unwrap_or(0)
    }

    fn start(&self, source: OutboxSource, access: &Arc<ClientAccess>) {
        for name in source.names {
            let source = source.clone();
            access.serve(&function_name(name), move |request: OutboxRead, _| {
                let source = source.clone();
                async move { source.read::<T>(&request, BATCH_BYTES).await }
            });
        }
        let Some(core) = source.core.upgrade() else { return };
        run_on_leader(&core.clone(), "groups.outbox", move || {
            Trimmer::<T>::new(core.clone(), source.clone(), OutboxRetention::new(source.keep))
        });
    }
}

pub(super) fn function_name(outbox: &str) -> String {
    format!("outbox {outbox}")
}

/// Runs `apply` with the time of its command in the machine's outboxes.
#[inline]
pub(crate) fn with_time<M: StateMachine, R>(
    machine: &mut M,
    ctx: &ApplyContext,
    apply: impl FnOnce(&mut M) -> R,
) -> R {
    M::__outboxes().iter().for_each(|field| (field.get_mut)(machine).set_time(ctx.time_us()));
    let response = apply(machine);
    M::__outboxes().iter().for_each(|field| (field.get_mut)(machine).end_command(ctx.time_us()));
    response
}

/// Applies a command on an outbox. Returns `None` for any other command.
#[inline]
pub(crate) fn apply<M: StateMachine>(
    machine: &mut M,
    command: &[u8],
    ctx: &ApplyContext,
) -> Option<OutboxResponse> {
    M::__outboxes().first()?;
    let OutboxCommand { outbox, operation } = OutboxCommand::decode(command)?;
    let field = M::__outboxes().iter().find(|field| field.names.contains(&&outbox[..]))?;
    let is_allowed = ctx.is_timer() || !matches!(operation, OutboxOperation::Trim { .. });
    is_allowed.then(|| (field.get_mut)(machine).apply(operation, ctx.time_us()))
}

/// Starts the work of a member for its outboxes.
pub(crate) fn start<M: StateMachine>(
    core: &Arc<MemberState>,
    state: &PublishedState<M>,
    access: &Arc<ClientAccess>,
) {
    for field in M::__outboxes() {
        let source = OutboxSource::new(core, state.clone(), field);
        state.read(|machine, _| (field.get)(machine).start(source, access));
    }
    if !M::__outboxes().is_empty() {
        core.set_content(Arc::new(OutboxMeter(core.config().id, state.clone())));
    }
}

struct OutboxMeter<M>(GroupId, PublishedState<M>);

impl<M: StateMachine> Metered for OutboxMeter<M> {
    fn sample(&self, sample: &mut Sample) {
        let lag =
            |machine: &M, _| M::__outboxes().iter().map(|it| (it.get)(machine).largest_lag()).max();
        sample.of(self.0, &telemetry::GROUP_OUTBOX_LAG, self.1.read(lag).unwrap_or(0));
    }
}

/// A request for the next items. It evolves as the request of any function does.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct OutboxRead {
    /// `None` asks only for the current end.
    pub(super) after: Option<Offset>,
    /// The subscriber's name, and its number as the holder of that.
    pub(super) holder: Option<(String, u64)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct OutboxBatch<T> {
    /// The offset after which the items follow.
    pub(super) after: Offset,
    /// The number of trimmed items between the requested offset and that.
    pub(super) lost: u64,
    pub(super) items: Vec<(Offset, T)>,
    pub(super) is_displaced: bool,
}

type WithOutbox = dyn Fn(&mut dyn FnMut(&dyn Any)) + Send + Sync;

/// A member's copy of one outbox. It does not keep the member alive.
#[derive(Clone)]
pub(super) struct OutboxSource {
    core: Weak<MemberState>,
    pub(super) names: &'static [&'static str],
    keep: &'static [Keep],
    with: Arc<WithOutbox>,
}

impl OutboxSource {
    pub(super) fn new<M: StateMachine>(
        core: &Arc<MemberState>,
        state: PublishedState<M>,
        &OutboxField { names, keep, get, .. }: &OutboxField<M>,
    ) -> Self {
        let with: Arc<WithOutbox> =
            Arc::new(move |read| state.read(|machine, _| read(get(machine))));
        Self { core: Arc::downgrade(core), names, keep, with }
    }

    /// Reads the outbox while no command is applied.
    pub(super) fn with<T: Clone + 'static, R>(&self, read: impl Fn(&Outbox<T>) -> R) -> R {
        let mut result = None;
        (self.with)(&mut |outbox| result = outbox.downcast_ref().map(&read));
        result.expect("the item type comes from the same field")
    }

    /// Waits a while for items. Returns `None` if the member is offline, and so may lack some.
    pub(super) async fn read<T: StateMachineMessage>(
        &self,
        request: &OutboxRead,
        max_bytes: usize,
    ) -> Option<OutboxBatch<T>> {
        let core = self.core.upgrade()?;
        let Some(after) = request.after else {
            timeout(WAIT, catch_up(&core)).await.ok()??;
            let after = self.with(Outbox::<T>::end);
            return Some(OutboxBatch { after, lost: 0, items: Vec::new(), is_displaced: false });
        };
        let is_displaced = |outbox: &Outbox<T>| {
            request.holder.as_ref().is_some_and(|(name, holder)| outbox.is_displaced(name, *holder))
        };
        let (mut applied, mut seen) =
            (core.applied_watch().subscribe(), core.leader_status().subscribe());
        let has_news = async {
            while !self.with(|outbox| outbox.end() > after || is_displaced(outbox)) {
                tokio::select! {
                    _ = applied.changed() => {}
                    _ = seen.wait_for(|seen| !seen.online) => return false,
                }
            }
            true
        };
        timeout(WAIT, has_news).await.unwrap_or(true).then_some(())?;
        let (outbox, mut bytes) = (self.with(Outbox::<T>::clone), 0);
        let fits = |(_, item): &(Offset, &T)| {
            let fits = bytes < max_bytes;
            if max_bytes < usize::MAX {
                bytes += encoded_len(item);
            }
            fits
        };
        let items = outbox.after(after).take(BATCH_ITEMS).take_while(fits);
        Some(OutboxBatch {
            after: after.max(outbox.trimmed()),
            lost: outbox.lost_after(after),
            items: items.map(|(offset, item)| (offset, item.clone())).collect(),
            is_displaced: is_displaced(&outbox),
        })
    }
}

pub(super) fn encoded_len(item: &impl Serialize) -> usize {
    sealed::locally(|| schema::encode(item)).map_or(0, |bytes| bytes.len())
}

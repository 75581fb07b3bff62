//! Keeps the items that a named subscription cannot decode for the next one of its name.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    OutboxError, OutboxHandle,
    cursor::execute,
    source::{OutboxBatch, OutboxRead},
};
use crate::{
    groups::{
        GroupCaller, StateMachineMessage,
        replica::outbox::{
            ClaimStatus, Offset,
            command::{OutboxAddress, OutboxOperation, OutboxResponse},
            skipped::SkipMark,
        },
    },
    lifecycle::WorkGuard,
};

/// The time for which a subscription marks no item after the outbox has refused one.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10);

/// Names the function that takes a subscriber's name, and responds with its [`SkippedList`].
pub(super) fn function_name(outbox: &str) -> String {
    format!("skipped of outbox {outbox}")
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct SkippedList {
    pub(super) offsets: Vec<Offset>,
    pub(super) takes_more: bool,
    /// True if the outbox keeps its items for this subscriber.
    #[serde(default)]
    pub(super) is_awaited: bool,
}

/// The skipped items of one subscription's name.
pub(super) struct SkippedItems<T> {
    outbox: OutboxHandle<T>,
    subscriber: String,
    /// Those of earlier subscriptions that are still to be read, and those that this one could decode.
    unread: VecDeque<Offset>,
    decoded: VecDeque<(Offset, T)>,
    refused_at: Option<Instant>,
}

impl<T: StateMachineMessage> SkippedItems<T> {
    /// Lists them after a claim that has found the cursor at `done`.
    pub(super) async fn load(
        outbox: &OutboxHandle<T>,
        subscriber: &str,
        done: Offset,
    ) -> Result<Self, OutboxError> {
        let offsets = outbox.skipped_by(subscriber).await?.offsets;
        let (unread, ahead): (VecDeque<_>, _) =
            offsets.into_iter().partition(|offset| *offset <= done);

        // These come in their order anyway.
        for offset in ahead {
            let name = SkipMark::new(subscriber, offset).to_string();
            outbox.execute_until_applied(OutboxOperation::Remove { name }).await?;
        }

        Ok(Self {
            outbox: outbox.clone(),
            subscriber: subscriber.into(),
            unread,
            decoded: VecDeque::new(),
            refused_at: None,
        })
    }

    /// Marks an item before the cursor, which is at `done`, passes it.
    pub(super) async fn add(&mut self, offset: Offset, done: Offset) -> Result<(), OutboxError> {
        if self.refused_at.is_some_and(|at| at.elapsed() < REFUSAL_PAUSE) {
            return Ok(());
        }

        let mark =
            OutboxOperation::Claim { name: SkipMark::new(&self.subscriber, offset).to_string() };
        let SkippedList { takes_more, is_awaited, .. } =
            self.outbox.skipped_by(&self.subscriber).await?;
        let is_marked =
            takes_more && self.outbox.execute_until_applied(mark).await? != OutboxResponse::Refused;

        // Behind the cursor and without a mark, the item would count as done, and be trimmed.
        if !is_marked && is_awaited {
            let reason = format!(
                "too many items up to {offset} cannot be decoded; run types that hold them"
            );
            return Err(OutboxError::Unreadable(reason));
        }
        if !is_marked {
            self.refused_at = Some(Instant::now());
            let config = self.outbox.core().config();
            tracing::error!(group = %config.id.fmt_short(), subscriber = self.subscriber, %offset, "{} keeps no more undecodable items for this subscriber, since it has too many; to get this one and later ones, move its cursor to {done}", config.title.name);
        }
        Ok(())
    }

    /// Returns the next one that this program can decode. The others stay marked, and are not reported again.
    pub(super) async fn next(
        &mut self,
        holder: Option<u64>,
    ) -> Result<Option<(Offset, T)>, OutboxError> {
        while self.decoded.is_empty()
            && let Some(&first) = self.unread.front()
        {
            let holder = holder.map(|holder| (self.subscriber.clone(), holder));
            let request = OutboxRead { after: Some(first.before()), holder };
            let OutboxBatch { items, claim, .. } =
                Box::pin(self.outbox.read_items(request, &mut true)).await?;
            if claim != Some(ClaimStatus::Held) {
                // The subscription's next read handles the lost name.
                self.unread.clear();
                break;
            }

            let end = items.last().map_or(first, |(last, _)| first.max(*last));

            for (offset, item) in items {
                if let (Ok(item), Ok(_)) = (item, self.unread.binary_search(&offset)) {
                    self.decoded.push_back((offset, item));
                }
            }
            self.unread.retain(|offset| *offset > end);
        }
        Ok(self.decoded.pop_front())
    }

    pub(super) fn guard(&self, offset: Offset, work: WorkGuard) -> SkippedGuard {
        SkippedGuard {
            core: self.outbox.core().clone(),
            address: self.outbox.address.clone(),
            mark: SkipMark::new(&self.subscriber, offset),
            _work: work,
        }
    }
}

/// Removes a subscriber's marks of these items.
pub(super) async fn forget(
    core: &GroupCaller,
    address: &OutboxAddress,
    subscriber: &str,
    offsets: Vec<Offset>,
) -> Result<(), OutboxError> {
    let names = offsets.into_iter().map(|offset| SkipMark::new(subscriber, offset).to_string());
    try_join_all(names.map(|name| execute(core, address, OutboxOperation::Remove { name })))
        .await?;
    Ok(())
}

/// A skipped item in work, for which a drain waits.
#[derive(Debug)]
pub(super) struct SkippedGuard {
    core: Arc<GroupCaller>,
    address: OutboxAddress,
    mark: SkipMark,
    _work: WorkGuard,
}

impl SkippedGuard {
    pub(super) async fn finish(self) -> Result<(), OutboxError> {
        let remove = OutboxOperation::Remove { name: self.mark.to_string() };
        match execute(&self.core, &self.address, remove).await {
            // As with a cursor that was not written, the next subscription gets the item again.
            Ok(_) | Err(OutboxError::Offline(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

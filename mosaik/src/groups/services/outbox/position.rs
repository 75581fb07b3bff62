//! Handles a subscriber's position that a restore may have undone.

use std::sync::Arc;

use super::{OutboxItem, OutboxSource, cursor::execute};
use crate::groups::{
    MemberState,
    replica::outbox::{ClaimStatus, Offset, Outbox, command::OutboxOperation},
    services::clients::wait_until_current,
};

/// Returns true if a subscriber that reads after this offset must claim its name again, and `None` if the
/// member is offline.
pub(super) async fn must_claim_again<S: OutboxItem>(
    core: &Arc<MemberState>,
    source: &OutboxSource<S>,
    after: Offset,
    holder: Option<&(String, u64)>,
) -> Option<bool> {
    // A subscriber without a name has no cursor to return to, and may pass any offset.
    let may_be_undone = match holder {
        Some(_) => source.current().await.lacks(after),
        None => is_future(core, &source.current().await, after),
    };
    if !may_be_undone {
        return Some(false);
    }
    Box::pin(check_on_current_state(core, source, after, holder)).await
}

async fn check_on_current_state<S: OutboxItem>(
    core: &Arc<MemberState>,
    source: &OutboxSource<S>,
    after: Offset,
    holder: Option<&(String, u64)>,
) -> Option<bool> {
    wait_until_current(core).await?;
    let outbox = source.current().await;
    let config = core.config();
    if is_future(core, &outbox, after) && core.health().should_log_rejection("offset") {
        tracing::warn!(group = %config.id.fmt_short(), offset = %after, "{} has a subscriber whose offset is ahead of its time, and which may miss items; start it from a current offset, or after a restore run `mosaik groups raise-tokens`", config.title.name);
    }

    let Some((name, holder)) = holder else { return Some(false) };
    if !outbox.lacks(after) || outbox.claim_status(name, *holder) != ClaimStatus::Held {
        return Some(false);
    }

    let cursor = outbox.cursor(name)?;
    if !is_future(core, &outbox, cursor) {
        return Some(cursor < after);
    }

    // A late `done` has overwritten the restored cursor. Only the oldest item is a safe start.
    let remove = OutboxOperation::Remove { name: name.clone() };
    let Err(error) = execute(core, &source.address, remove).await else { return Some(true) };
    if core.health().should_log_rejection("cursor") {
        tracing::warn!(group = %config.id.fmt_short(), subscriber = name, %error, "{} cannot reset a cursor that a restore has undone; the subscriber waits until it can", config.title.name);
    }
    None
}

/// Returns true if newer items may come before this offset. Raising the tokens does not end that, since
/// items may have been pushed before.
fn is_future<S: OutboxItem>(core: &MemberState, outbox: &Outbox<S>, offset: Offset) -> bool {
    let unraised_us = core.now_us().saturating_sub(core.clock().ahead_us());
    offset.time_us > unraised_us && outbox.lacks(offset)
}

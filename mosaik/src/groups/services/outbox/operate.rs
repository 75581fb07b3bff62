//! An operator's list of cursors, and changes to them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{OutboxError, OutboxItem, OutboxSource, cursor::execute, skipped};
use crate::groups::{
    Access, GroupCaller, MemberState, OfflineCause,
    replica::outbox::{
        Offset,
        command::{OutboxAddress, OutboxOperation, OutboxResponse},
    },
    services::clients::wait_until_current,
};

/// The number of attempts to move a cursor, each of which a starting subscriber can interrupt.
const MOVE_ATTEMPTS: usize = 3;

/// The cursor of a named subscriber.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CursorReport {
    /// The subscriber's name.
    pub name: String,
    /// The offset up to which all items are done.
    pub done: Offset,
    /// The number of items after that.
    pub lag: u64,
    /// The items that it could not decode, and that its next subscription is offered again.
    #[serde(skip)]
    pub skipped: Vec<Offset>,
}

/// A change of a cursor. A move ends the subscription that holds it with [`OutboxError::Displaced`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CursorChange {
    /// The subscriber continues after this offset.
    MoveTo(Offset),
    /// It continues with the next new item.
    MoveToEnd,
    /// Like [`OutboxHandle::unsubscribe`](super::OutboxHandle::unsubscribe).
    Remove,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CursorError {
    #[error("nothing was changed: {0}")]
    Offline(OfflineCause),
    #[error("there is no such subscriber")]
    UnknownName,
    #[error("no item that is kept has this offset; `mosaik tap --after 0-0` lists them")]
    UnknownOffset,
    #[error("{0}; the change may be incomplete, so stop the subscriber and repeat it")]
    Interrupted(#[from] OutboxError),
}

/// Returns all cursors, after the change if there is one.
pub(super) async fn cursors<S: OutboxItem>(
    core: Arc<MemberState>,
    source: &OutboxSource<S>,
    change: Option<(String, CursorChange)>,
) -> Result<Vec<CursorReport>, CursorError> {
    if let Some((name, change)) = change {
        if wait_until_current(&core).await.is_none() {
            return Err(CursorError::Offline(core.cause(Access::StrongRead)));
        }
        let outbox = source.current().await;
        let done = source.cursor(&outbox, &name).ok_or(CursorError::UnknownName)?;

        let address = &source.address;
        match change {
            CursorChange::MoveTo(to)
                if to != Offset::START && to != outbox.offset_after(outbox.count_until(to)) =>
            {
                return Err(CursorError::UnknownOffset);
            }
            CursorChange::MoveTo(to) => {
                move_to(&core, address, &name, to.max(outbox.trimmed())).await?
            }
            CursorChange::MoveToEnd => move_to(&core, address, &name, outbox.end()).await?,
            CursorChange::Remove => {
                _ = execute(&core, address, OutboxOperation::Remove { name: name.clone() }).await?
            }
        }

        if !matches!(change, CursorChange::MoveTo(to) if to < done) {
            skipped::forget(&core, address, &name, outbox.skipped_by(&name)).await?;
        }
    }

    let outbox = source.current().await;
    let reports = source.lags(&outbox).filter_map(|(name, lag)| {
        let done = source.cursor(&outbox, name)?;
        Some(CursorReport { name: name.into(), done, lag, skipped: outbox.skipped_by(name) })
    });
    Ok(reports.collect())
}

/// Moves a cursor as a subscriber would, with commands that every release applies.
async fn move_to(
    core: &GroupCaller,
    address: &OutboxAddress,
    name: &str,
    offset: Offset,
) -> Result<(), OutboxError> {
    let execute = |operation| execute(core, address, operation);
    let claim = || execute(OutboxOperation::Claim { name: name.into() });

    for _ in 0..MOVE_ATTEMPTS {
        let mut claimed = claim().await?;
        // A cursor only advances, but that of a new name begins at the oldest item.
        if matches!(claimed, OutboxResponse::Claimed { done, .. } if done > offset) {
            let remove = execute(OutboxOperation::Remove { name: name.into() });
            (_, claimed) = futures::future::try_join(remove, claim()).await?;
        }
        let OutboxResponse::Claimed { holder, .. } = claimed else {
            return Err(OutboxError::NameRefused);
        };

        if execute(OutboxOperation::Done { name: name.into(), holder, offset }).await?
            == OutboxResponse::Done
        {
            return Ok(());
        }
    }
    Err(OutboxError::Displaced)
}

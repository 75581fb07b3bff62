//! Lets a leader refuse the commands of a caller that causes panics faster than the group can undo them.
//!
//! The throttle reaches only a caller that waits for its responses.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::{groups::replica::encoding::session_id::SessionId, util::sync::Mutex};

/// Panics in a state that is cloned faster do not count.
const MIN_CLONE_TIME: Duration = Duration::from_millis(10);
/// Each panic is a debt of this many clones, so a caller's panics get a third of the group's time.
const DEBT: u32 = 3;
/// The debt beyond which commands are refused. The panics that the throttle leaves free stay below it.
const ALLOWED_DEBT: u32 = 12;

/// A caller's session, and the first byte of its command, which names the method.
pub(crate) type PanicSource = (SessionId, u8);

#[derive(Debug)]
struct PanicDebt {
    paid_at: Instant,
    allowed: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct PanicBreaker(Mutex<BTreeMap<PanicSource, PanicDebt>>);

impl PanicBreaker {
    pub(crate) fn on_panic(&self, source: PanicSource, clone_time: Duration, now: Instant) {
        let mut debts = self.0.lock();
        debts.retain(|_, debt| debt.paid_at > now);

        if clone_time >= MIN_CLONE_TIME {
            let paid_at = debts.get(&source).map_or(now, |debt| debt.paid_at) + clone_time * DEBT;
            debts.insert(source, PanicDebt { paid_at, allowed: clone_time * ALLOWED_DEBT });
        }
    }

    pub(crate) fn refused(&self, now: Instant) -> Vec<PanicSource> {
        self.0
            .lock()
            .iter()
            .filter(|(_, debt)| debt.paid_at > now + debt.allowed)
            .map(|(source, _)| *source)
            .collect()
    }
}

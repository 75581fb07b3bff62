//! Lets a handler run one suspect at a time: an item of a pipeline that may have killed other handlers.
//!
//! A source reserves the handler before it sends a suspect. So if the handler is lost during that call, it
//! was not dead before, and the suspect of no other source has killed it.

use std::time::Duration;

use tokio::{
    sync::{Mutex, MutexGuard},
    time::Instant,
};

use super::ItemId;

/// The time for which a reservation waits for its call.
const RESERVED_FOR: Duration = Duration::from_secs(2);

/// An item, and the end of its reservation.
type SuspectReservation = Option<(ItemId, Instant)>;

#[derive(Default)]
pub(super) struct SuspectGate(Mutex<SuspectReservation>);

/// Keeps other suspects out until it is dropped.
pub(super) struct SuspectGuard<'a>(MutexGuard<'a, SuspectReservation>, ItemId);

/// Another suspect runs, or has a reservation.
pub(super) struct OtherSuspect;

impl SuspectGate {
    pub(super) fn enter(&self, item: ItemId) -> Result<SuspectGuard<'_>, OtherSuspect> {
        let mut reservation = self.0.try_lock().or(Err(OtherSuspect))?;
        if reservation.is_some_and(|(holder, until)| holder != item && Instant::now() < until) {
            return Err(OtherSuspect);
        }

        *reservation = None;
        Ok(SuspectGuard(reservation, item))
    }
}

impl SuspectGuard<'_> {
    /// Keeps them out until this item's next call.
    pub(super) fn reserve(mut self) {
        *self.0 = Some((self.1, Instant::now() + RESERVED_FOR));
    }
}

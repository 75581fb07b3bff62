//! Dials a peer to establish a bond, and dials again whenever the bond ends.

use std::{sync::Arc, time::Duration};

use iroh::EndpointAddr;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{establish, group::BondGroup, stream::BondStream};
use crate::{
    id::PeerId,
    transport::{CloseReason, DialError},
    util::{backoff::Backoff, sync::Mutex},
};

/// The time that the node with the larger id waits for its peer to dial; then it dials itself.
const HEAD_START: Duration = Duration::from_millis(500);
/// The first pause between two attempts; it doubles up to `LONGEST_PAUSE`.
const PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// The pause after a refusal that is likely to repeat.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);
/// A bond that has lasted this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// The handle of a peer's dialer; dropping it stops the dialing.
pub(super) struct BondDialerHandle {
    nudge: Arc<Notify>,
    last_end: Arc<Mutex<Option<CloseReason>>>,
    _stop: DropGuard,
}

impl BondDialerHandle {
    pub(super) fn nudge(&self) {
        self.nudge.notify_one();
    }

    /// Returns the reason why the last attempt or its bond has ended.
    pub(super) fn last_end(&self) -> Option<CloseReason> {
        *self.last_end.lock()
    }
}

pub(super) fn begin(group: Arc<BondGroup>, peer: PeerId) -> BondDialerHandle {
    let nudge = Arc::new(Notify::new());
    let stop = group.tasks.token().child_token();
    let dialer = BondDialer {
        peer,
        nudge: nudge.clone(),
        last_end: Arc::default(),
        stop: stop.clone(),
        backoff: Backoff::new(PAUSE, LONGEST_PAUSE),
    };
    let last_end = dialer.last_end.clone();

    let tasks = group.tasks.for_peer(&peer);
    // The task handles cancellation itself, to close the bond gracefully.
    tasks.spawn_uncancelled("groups.seek", async move { dialer.run(group).await });
    BondDialerHandle { nudge, last_end, _stop: stop.drop_guard() }
}

struct BondDialer {
    peer: PeerId,
    nudge: Arc<Notify>,
    last_end: Arc<Mutex<Option<CloseReason>>>,
    stop: CancellationToken,
    backoff: Backoff,
}

impl BondDialer {
    async fn run(mut self, group: Arc<BondGroup>) {
        let stop = self.stop.clone();
        while let Some(attempt) = stop.run_until_cancelled(Box::pin(self.attempt(&group))).await {
            let reason = match attempt {
                Ok(session) => {
                    let begun = Instant::now();
                    let reason = Box::pin(session.run()).await;
                    if begun.elapsed() >= STABLE_AFTER {
                        self.backoff.reset();
                    }
                    reason
                }
                Err(reason) => reason,
            };

            *self.last_end.lock() = Some(reason);
            tracing::debug!(group = %group.id.fmt_short(), peer = %self.peer.fmt_short(), %reason, "not bonded");
            if stop.run_until_cancelled(self.wait(&group, reason)).await.is_none() {
                return;
            }
        }
    }

    /// Dials once, when there is no bond and the node with the smaller id has had its head start.
    async fn attempt(&self, group: &Arc<BondGroup>) -> Result<BondStream, CloseReason> {
        loop {
            group.unbonded(&self.peer).await;
            if group.local < self.peer {
                break;
            }
            sleep(HEAD_START).await;
            if group.bond(&self.peer).is_none() {
                break;
            }
        }

        let connected = group.shared.transport.connect(EndpointAddr::new(self.peer)).await;
        let link = connected.map_err(|error| match error {
            DialError::Refused(reason) => reason,
            _ => CloseReason::TimedOut,
        })?;

        if !group.shared.is_paced() {
            return Box::pin(establish::open(group, link)).await;
        }
        let open = async {
            match group.bond(&self.peer) {
                Some(_) => Err(CloseReason::AlreadyBonded),
                None => Box::pin(establish::open(group, link)).await,
            }
        };
        group.shared.peer(self.peer).handshakes.run(open).await
    }

    async fn wait(&mut self, group: &BondGroup, reason: CloseReason) {
        let pause = match reason {
            CloseReason::GroupRefused
            | CloseReason::NotAllowed
            | CloseReason::GroupMismatch
            | CloseReason::NoCapacity
            | CloseReason::UnsupportedVersion => REFUSED_PAUSE,
            _ => self.backoff.pause(),
        };
        tokio::select! {
            () = sleep(group.shared.random.jittered(pause, 0.2)) => {}
            () = self.nudge.notified() => {}
        }
    }
}

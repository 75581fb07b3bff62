//! The pauses between the attempts to reach a bootstrap node.
//!
//! A bootstrap node that restarts without a data directory knows nobody, and founds its groups anew
//! after a second. Its peers must find it before that, so they are *eager* after they have lost it.

use std::time::Duration;

use tokio::time::Instant;

use super::ContactError;
use crate::{
    discovery::search::SEARCH_LIMIT,
    transport::{CloseReason, DialError},
    util::backoff::Backoff,
};

const DELAY_MIN: Duration = Duration::from_millis(250);
/// The longest delay between dials of a bootstrap node, before jitter.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(30);
/// The time after the loss of a bootstrap node for which the attempts are eager.
const EAGER_FOR: Duration = Duration::from_secs(600);
/// The interval between eager requests for the id at an address.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);
/// The interval between eager attempts that fail at once. Each may query the DNS.
const EAGER_DELAY: Duration = Duration::from_secs(1);
/// Both intervals grow by their length for this many live peers, so that a large network sends no more
/// than a small one.
const PEERS_PER_INTERVAL: usize = 16;
/// The number of consecutive failures after which one warning is logged.
const WARN_AFTER: u32 = 5;

/// The schedule of the attempts for one bootstrap node or name.
#[derive(Debug)]
pub(super) struct RedialSchedule {
    backoff: Backoff,
    eager_until: Instant,
    /// The number of nodes that were lost, and have no successor yet.
    lost_nodes: usize,
    /// The attempts that have failed since a node was last reached.
    failures: u32,
    has_warned: bool,
}

impl RedialSchedule {
    /// Creates a schedule that is eager for as long as a starting node waits.
    pub(super) fn new() -> Self {
        Self {
            backoff: Backoff::new(DELAY_MIN, DELAY_MAX),
            eager_until: Instant::now() + SEARCH_LIMIT,
            lost_nodes: 0,
            failures: 0,
            has_warned: false,
        }
    }

    pub(super) fn on_reached(&mut self) {
        self.lost_nodes = self.lost_nodes.saturating_sub(1);
        if self.lost_nodes == 0 {
            self.eager_until = Instant::now();
        }
        self.failures = 0;
        self.has_warned = false;
    }

    pub(super) fn on_lost(&mut self) {
        self.lost_nodes = if self.is_eager() { self.lost_nodes + 1 } else { 1 };
        self.eager_until = Instant::now() + EAGER_FOR;
        self.backoff.reset();
    }

    /// Counts a failure. Returns true if a warning is due, which happens once.
    pub(super) fn on_failure(&mut self, error: &ContactError) -> bool {
        use CloseReason::{DifferentNetwork, NoCapacity, NoTicket, UnsupportedVersion};

        let refusal = match error {
            ContactError::Dial(DialError::Refused(reason)) => Some(*reason),
            _ => None,
        };
        if matches!(refusal, Some(DifferentNetwork | NoCapacity | NoTicket | UnsupportedVersion)) {
            self.eager_until = Instant::now();
        }

        self.failures = self.failures.saturating_add(1);
        let is_due = refusal == Some(DifferentNetwork) || self.failures >= WARN_AFTER;
        is_due && !std::mem::replace(&mut self.has_warned, true)
    }

    fn is_eager(&self) -> bool {
        Instant::now() < self.eager_until
    }

    /// Returns the interval at which an attempt repeats its request for the id. Only a loss is
    /// worth that: nodes that start together would flood a busy bootstrap node with handshakes.
    pub(super) fn request_interval(&self, peers: usize) -> Option<Duration> {
        (self.lost_nodes > 0 && self.is_eager()).then(|| scaled(REQUEST_INTERVAL, peers))
    }

    /// Returns the time from the start of one attempt to that of the next, before jitter.
    pub(super) fn next_delay(&mut self, peers: usize) -> Duration {
        let eager_delay = scaled(EAGER_DELAY, peers);
        if self.is_eager() && self.backoff.peek() > eager_delay {
            return eager_delay;
        }
        self.backoff.pause()
    }
}

fn scaled(interval: Duration, peers: usize) -> Duration {
    interval.saturating_mul(u32::try_from(1 + peers / PEERS_PER_INTERVAL).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delays(schedule: &mut RedialSchedule, peers: usize) -> [Duration; 50] {
        std::array::from_fn(|_| schedule.next_delay(peers))
    }

    #[tokio::test(start_paused = true)]
    async fn delays_stay_short_after_a_loss_and_then_grow_to_half_a_minute() {
        let mut schedule = RedialSchedule::new();
        schedule.on_lost();
        let eager = delays(&mut schedule, 2);
        assert_eq!([eager[0], eager[1], eager[49]], [DELAY_MIN, DELAY_MIN * 2, EAGER_DELAY]);

        tokio::time::advance(EAGER_FOR).await;
        assert_eq!(delays(&mut schedule, 2)[49], DELAY_MAX);
        assert_eq!(schedule.request_interval(2), None);
    }

    #[test]
    fn requests_go_on_until_each_lost_node_has_a_successor() {
        let mut schedule = RedialSchedule::new();
        schedule.on_lost();
        schedule.on_lost();

        schedule.on_reached();
        assert_eq!(schedule.request_interval(2), Some(REQUEST_INTERVAL));
        schedule.on_reached();
        assert_eq!(schedule.request_interval(2), None);
    }

    #[test]
    fn thousand_nodes_send_at_most_64_requests_a_second() {
        let mut schedule = RedialSchedule::new();
        assert_eq!(schedule.request_interval(999), None);

        schedule.on_lost();
        let interval = schedule.request_interval(999).unwrap();
        assert!(1000.0 / interval.as_secs_f64() <= 64.0, "{interval:?}");
    }

    #[test]
    fn unreachable_node_is_logged_once() {
        let warnings = |errors: Vec<DialError>| {
            let mut schedule = RedialSchedule::new();
            Vec::from_iter(errors.into_iter().map(|error| schedule.on_failure(&error.into())))
        };

        let several = warnings(vec![DialError::TimedOut; 8]);
        assert_eq!(several, [false, false, false, false, true, false, false, false]);
        let foreign = DialError::Refused(CloseReason::DifferentNetwork);
        assert_eq!(warnings(vec![foreign; 2]), [true, false]);
    }
}

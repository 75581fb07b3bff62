//! Reports of clocks that differ by more than `max_time_drift`.

use std::{collections::HashMap, fmt, time::Duration};

use jiff::Timestamp;
use tokio::{sync::watch, time::Instant};

use crate::{
    id::PeerId,
    lifecycle::StateSender,
    system::clock,
    transport::{Clocks, Link},
    util::sync::Mutex,
};

/// The interval at which persistent skew is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The most peers with skew that are tracked. Further ones are not reported.
const MAX_PEERS: usize = 1024;

/// A difference of more than `max_time_drift` between a peer's clock and this node's. The node that
/// is behind refuses the other's record. Correct the wrong clock.
#[derive(Clone, Copy, derive_more::Debug, PartialEq, Eq)]
pub struct ClockSkew {
    /// The peer.
    #[debug("{}", peer.fmt_short())]
    pub peer: PeerId,
    /// The reading of this node's clock.
    pub ours: Timestamp,
    /// The reading of the peer's clock at that moment, or the date that the peer signed.
    pub theirs: Timestamp,
}

impl ClockSkew {
    /// Returns both clock readings from a connection's hello.
    pub(super) fn between(link: &Link) -> Self {
        let Clocks { ours_ms, theirs_ms } = link.clocks();
        let date = |ms| clock::from_micros(i128::from(ms) * 1000);
        Self { peer: link.peer(), ours: date(ours_ms), theirs: date(theirs_ms) }
    }
}

impl fmt::Display for ClockSkew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { peer, ours, theirs } = self;
        let ahead = if theirs > ours { "ahead of" } else { "behind" };
        let by = theirs.duration_since(*ours).abs().as_secs();
        write!(f, "the clock of peer {} is {by} s {ahead} this node's ({theirs}, here {ours})", {
            peer.fmt_short()
        })
    }
}

/// The peers whose skew was reported recently.
#[derive(Debug, Default)]
struct Skews {
    reported: HashMap<PeerId, Instant>,
}

impl Skews {
    /// Returns true if skew should be reported: once for each peer in [`REPORT_INTERVAL`].
    fn is_news(&mut self, peer: &PeerId, now: Instant) -> bool {
        if self.reported.get(peer).is_some_and(|at| *at + REPORT_INTERVAL > now) {
            return false;
        }

        if self.reported.len() >= MAX_PEERS {
            self.reported.retain(|_, at| *at + REPORT_INTERVAL > now);
        }
        // With that many in an hour, one more line of log helps nobody.
        self.reported.len() < MAX_PEERS
            && self.reported.insert(*peer, now).is_none_or(|at| at < now)
    }
}

/// Logs clock skew and publishes the latest one.
pub(super) struct SkewReporter {
    reported: Mutex<Skews>,
    latest: StateSender<Option<ClockSkew>>,
}

impl SkewReporter {
    pub(super) fn new() -> Self {
        Self { reported: Mutex::default(), latest: StateSender::new(None) }
    }

    /// Reports skew. Returns false, and does nothing, if that of the peer was reported recently.
    pub(super) fn report(&self, skew: ClockSkew) -> bool {
        let is_news = self.reported.lock().is_news(&skew.peer, Instant::now());
        if is_news {
            tracing::warn!("{skew}: set the clock that is wrong");
            self.latest.set(Some(skew));
        }
        is_news
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Option<ClockSkew>> {
        self.latest.subscribe()
    }

    pub(super) fn close(&self) {
        self.latest.close();
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn skew_reports_are_rate_limited_for_each_peer() {
        let id = |seed| SecretKey::from_bytes(&[seed; 32]).public();
        let (mut skews, now) = (Skews::default(), Instant::now());
        assert!(skews.is_news(&id(1), now));
        assert!(!skews.is_news(&id(1), now + REPORT_INTERVAL / 2));
        assert!(skews.is_news(&id(2), now));
        assert!(skews.is_news(&id(1), now + REPORT_INTERVAL));
    }

    #[test]
    fn display_names_the_clock_ahead_and_the_offset() {
        let peer = SecretKey::from_bytes(&[1; 32]).public();
        let ours: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let theirs = ours + Duration::from_secs(90);
        let ahead = ClockSkew { peer, ours, theirs }.to_string();
        assert!(ahead.contains("90 s ahead of this node's"), "{ahead}");
        let behind = ClockSkew { peer, ours: theirs, theirs: ours }.to_string();
        assert!(behind.contains("90 s behind this node's"), "{behind}");
    }
}

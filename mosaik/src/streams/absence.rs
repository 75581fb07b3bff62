//! Logs that a stream has no peer at its other end.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::discovery::Discovery;

/// The time without a peer after which that is logged, once.
const LOG_AFTER: Duration = Duration::from_secs(5);

/// Tracks whether one end of a stream has peers. It logs at most twice: before the first peer
/// connects, and after all have left.
#[derive(Debug)]
pub(super) struct PeerAbsenceLog {
    /// The stream's name in logs.
    stream: Arc<str>,
    /// The role of the peers: "producer" or "consumer".
    others: &'static str,
    /// The time of the next log line, if one is scheduled.
    due: Option<Instant>,
    phase: PeerPresence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerPresence {
    /// No peer has connected yet.
    Before,
    Together,
    /// All peers have left.
    After,
    /// The loss of all peers was logged; nothing more is.
    Known,
}

impl PeerAbsenceLog {
    /// Starts the timer. `others` is the role of the peers, in the singular.
    pub(super) fn new(stream: Arc<str>, others: &'static str) -> Self {
        Self { stream, others, due: Some(Instant::now() + LOG_AFTER), phase: PeerPresence::Before }
    }

    /// Updates the number of connected peers.
    pub(super) fn set_peers(&mut self, present: usize) {
        match self.phase {
            PeerPresence::Known => {}
            _ if present > 0 => {
                self.phase = PeerPresence::Together;
                self.due = None;
            }
            PeerPresence::Together => {
                self.phase = PeerPresence::After;
                self.due = Some(Instant::now() + LOG_AFTER);
            }
            PeerPresence::Before | PeerPresence::After => {}
        }
    }

    /// Returns true if a peer has ever connected.
    pub(super) fn has_connected(&self) -> bool {
        self.phase != PeerPresence::Before
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Writes the log line. `reason` explains why the known peers are not connected.
    pub(super) fn log(&mut self, discovery: &Discovery, reason: Option<&str>) {
        let since = if self.phase == PeerPresence::Before { "yet" } else { "any more" };
        self.close();

        let Self { stream, others, .. } = self;
        if let Some(reason) = reason {
            tracing::warn!("\"{stream}\" has no {others} {since}: {reason}");
            return;
        }

        let nodes = discovery.catalog().peers_count();
        let network = discovery.network_name();
        let is = if nodes == 1 { "node" } else { "nodes" };
        let remedy = match nodes {
            // A peer has connected before, so the configuration is right.
            _ if since != "yet" => "",
            0 if discovery.is_confined() => {
                ": the others need the same network name, and for other machines all need a secret or an id \
                 from `mosaik new-id`"
            }
            0 => {
                ": the others need the same network name and secret, and `--bootstrap` where neither the LAN nor \
                 the DHT connects them"
            }
            _ => ": the stream's name must be the same at both ends",
        };
        tracing::info!(
            "\"{stream}\" has no {others} {since} ({nodes} other {is} in \"{network}\"){remedy}"
        );
    }

    /// Cancels the scheduled line, because the log already has the reason.
    pub(super) fn close(&mut self) {
        self.due = None;
        if self.phase == PeerPresence::After {
            self.phase = PeerPresence::Known;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn absence_is_logged_once_before_and_once_after_peers() {
        let mut absence = PeerAbsenceLog::new("stream".into(), "producer");
        let due = |absence: &PeerAbsenceLog| absence.due().map(|due| due - Instant::now());
        assert_eq!(due(&absence), Some(LOG_AFTER));
        absence.set_peers(0);
        advance(LOG_AFTER / 2).await;
        assert_eq!(due(&absence), Some(LOG_AFTER / 2));
        absence.close();
        absence.set_peers(0);
        assert_eq!(due(&absence), None);
        absence.set_peers(1);
        assert_eq!(due(&absence), None);
        absence.set_peers(0);
        advance(LOG_AFTER / 2).await;
        absence.set_peers(0);
        assert_eq!(due(&absence), Some(LOG_AFTER / 2));
        // They are back in time.
        absence.set_peers(1);
        assert_eq!(due(&absence), None);
        absence.set_peers(0);
        assert_eq!(due(&absence), Some(LOG_AFTER));
        absence.close();
        for present in [1, 0, 1, 0] {
            absence.set_peers(present);
            assert_eq!(due(&absence), None);
        }
    }
}

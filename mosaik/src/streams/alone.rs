//! Says in the log that nobody is at the other end of a stream.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::discovery::Discovery;

/// How long that lasts before the log says so.
const PATIENCE: Duration = Duration::from_secs(5);

/// One end of a stream, which waits for somebody at the other. A line is written once before anybody
/// has come, and once after all have gone.
#[derive(Debug)]
pub(super) struct Alone {
    /// What the stream is called.
    stream: Arc<str>,
    /// What those at the other end are called.
    others: &'static str,
    /// When it is to be said, if it is.
    due: Option<Instant>,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nobody has been there.
    Before,
    Together,
    /// All have gone.
    After,
    /// They have gone before, and it was said.
    Known,
}

impl Alone {
    /// An end of the stream with this name, whose other end are `others`, in the singular.
    pub(super) fn new(stream: Arc<str>, others: &'static str) -> Self {
        Self { stream, others, due: Some(Instant::now() + PATIENCE), phase: Phase::Before }
    }

    /// So many are at the other end now.
    pub(super) fn see(&mut self, present: usize) {
        match self.phase {
            Phase::Known => {}
            _ if present > 0 => (self.phase, self.due) = (Phase::Together, None),
            Phase::Together => {
                (self.phase, self.due) = (Phase::After, Some(Instant::now() + PATIENCE));
            }
            Phase::Before | Phase::After => {}
        }
    }

    /// Whether somebody has ever been there.
    pub(super) fn has_met(&self) -> bool {
        self.phase != Phase::Before
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Says it. `reason`: why those that are known do not count.
    pub(super) fn tell(&mut self, discovery: &Discovery, reason: Option<&str>) {
        let since = if self.phase == Phase::Before { "yet" } else { "any more" };
        self.close();
        let Self { stream, others, .. } = self;
        if let Some(reason) = reason {
            tracing::warn!("\"{stream}\" has no {others} {since}: {reason}");
            return;
        }
        let (nodes, network) = (discovery.catalog().peers_count(), discovery.network_name());
        let is = if nodes == 1 { "node" } else { "nodes" };
        let way_out = match nodes {
            // Who has been there knows the way.
            _ if since != "yet" => "",
            0 => {
                ": the others need the same network name and secret, and `--bootstrap` where neither the LAN nor \
                 the DHT connects them"
            }
            _ => ": the stream's name must be the same at both ends",
        };
        tracing::info!(
            "\"{stream}\" has no {others} {since} ({nodes} other {is} in \"{network}\"){way_out}"
        );
    }

    /// It needs not be said: the log has the reason already.
    pub(super) fn close(&mut self) {
        self.due = None;
        if self.phase == Phase::After {
            self.phase = Phase::Known;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_is_said_once_before_and_once_after() {
        let mut alone = Alone::new("stream".into(), "producer");
        let due = |alone: &Alone| alone.due().map(|due| due - Instant::now());
        assert_eq!(due(&alone), Some(PATIENCE));
        alone.see(0);
        advance(PATIENCE / 2).await;
        assert_eq!(due(&alone), Some(PATIENCE / 2));
        alone.close();
        alone.see(0);
        assert_eq!(due(&alone), None);
        alone.see(1);
        assert_eq!(due(&alone), None);
        alone.see(0);
        advance(PATIENCE / 2).await;
        alone.see(0);
        assert_eq!(due(&alone), Some(PATIENCE / 2));
        // They are back in time.
        alone.see(1);
        assert_eq!(due(&alone), None);
        alone.see(0);
        assert_eq!(due(&alone), Some(PATIENCE));
        alone.close();
        for present in [1, 0, 1, 0] {
            alone.see(present);
            assert_eq!(due(&alone), None);
        }
    }
}

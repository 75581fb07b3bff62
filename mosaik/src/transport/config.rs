//! The transport's timeouts and limits.

use std::time::Duration;

use thiserror::Error;

/// The shortest valid duration: QUIC counts in milliseconds.
const SHORTEST: Duration = Duration::from_millis(1);

/// Timeouts and limits of the connections between peers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The connection to a peer ends after this much silence. Default 5 s; at least 1 ms.
    ///
    /// A killed process is noticed after this time and at most one `keep_alive` more.
    pub idle_timeout: Duration,
    /// The keep-alive interval of an idle connection. Default 1 s; at least 1 ms and below
    /// `idle_timeout`, preferably a quarter of it because packets get lost. Capped at 5 s.
    pub keep_alive: Duration,
    /// The timeout of a dial, including handshake and hello. Default 5 s; at least 1 ms. A slower
    /// dial fails with `DialError::TimedOut`.
    pub dial_timeout: Duration,
    /// The timeout for a peer's part of the hello. Default 5 s; at least 1 ms. After it the
    /// connection is closed with `CloseReason::Timeout`.
    pub hello_timeout: Duration,
    /// An unused connection is closed with `CloseReason::Idle` after this time. Default 30 s; at
    /// least 1 ms.
    pub unused_after: Duration,
    /// The maximum number of concurrent incoming handshakes. Default 128; at least 1.
    ///
    /// Beyond it, a handshake of the address (in IPv6, the /64) that has the most is cancelled, or
    /// else the oldest if it has taken 500 ms; otherwise the new one is refused. From half the
    /// limit on, diallers must first validate their address.
    pub max_handshakes: usize,
    /// The maximum number of connected peers. Default 512.
    ///
    /// Beyond it, a connection that has been unused for a thirtieth of `unused_after` is closed. If
    /// there is none, the new peer is refused with
    /// [`CloseReason::NoCapacity`](crate::network::CloseReason::NoCapacity), and the refusal is
    /// counted in the metrics. This node may still dial others; with 0 it only dials.
    pub max_peers: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            idle_timeout: Duration::from_secs(5),
            keep_alive: Duration::from_secs(1),
            dial_timeout: Duration::from_secs(5),
            hello_timeout: Duration::from_secs(5),
            unused_after: Duration::from_secs(30),
            max_handshakes: 128,
            max_peers: 512,
        }
    }
}

/// A timeout or limit with which no connection can work. Nothing was started.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The value is too small.
    #[error("{name} must be at least {least}")]
    TooSmall {
        /// The field of [`TransportConfig`](crate::network::TransportConfig).
        name: &'static str,
        /// The minimum value.
        least: &'static str,
    },
    /// Every idle connection would time out before its first keep-alive.
    #[error("keep_alive ({keep_alive:?}) must be shorter than idle_timeout ({idle_timeout:?})")]
    KeepAliveTooLate {
        /// The value of `keep_alive`.
        keep_alive: Duration,
        /// The value of `idle_timeout`.
        idle_timeout: Duration,
    },
}

impl Config {
    /// Checks that connections can work with these values.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let times = [
            ("idle_timeout", self.idle_timeout),
            ("keep_alive", self.keep_alive),
            ("dial_timeout", self.dial_timeout),
            ("hello_timeout", self.hello_timeout),
            ("unused_after", self.unused_after),
        ];
        if let Some((name, _)) = times.into_iter().find(|(_, time)| *time < SHORTEST) {
            return Err(ConfigError::TooSmall { name, least: "1 ms" });
        }

        if self.max_handshakes == 0 {
            return Err(ConfigError::TooSmall { name: "max_handshakes", least: "1" });
        }

        let Self { keep_alive, idle_timeout, .. } = *self;
        if keep_alive >= idle_timeout {
            return Err(ConfigError::KeepAliveTooLate { keep_alive, idle_timeout });
        }
        Ok(())
    }

    /// Sets [`Config::idle_timeout`].
    #[must_use]
    pub fn with_idle_timeout(mut self, value: Duration) -> Self {
        self.idle_timeout = value;
        self
    }

    /// Sets [`Config::keep_alive`].
    #[must_use]
    pub fn with_keep_alive(mut self, value: Duration) -> Self {
        self.keep_alive = value;
        self
    }

    /// Sets [`Config::dial_timeout`].
    #[must_use]
    pub fn with_dial_timeout(mut self, value: Duration) -> Self {
        self.dial_timeout = value;
        self
    }

    /// Sets [`Config::hello_timeout`].
    #[must_use]
    pub fn with_hello_timeout(mut self, value: Duration) -> Self {
        self.hello_timeout = value;
        self
    }

    /// Sets [`Config::unused_after`].
    #[must_use]
    pub fn with_unused_after(mut self, value: Duration) -> Self {
        self.unused_after = value;
        self
    }

    /// Sets [`Config::max_handshakes`].
    #[must_use]
    pub fn with_max_handshakes(mut self, value: usize) -> Self {
        self.max_handshakes = value;
        self
    }

    /// Sets [`Config::max_peers`].
    #[must_use]
    pub fn with_max_peers(mut self, value: usize) -> Self {
        self.max_peers = value;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_cannot_work_are_refused_by_name() {
        let config = Config::default;
        let zero = Duration::ZERO;
        for (config, text) in [
            (config().with_idle_timeout(zero), "idle_timeout must be at least 1 ms"),
            // This rounds to 0 ms, which QUIC treats as no timeout.
            (
                config().with_idle_timeout(Duration::from_micros(999)),
                "idle_timeout must be at least 1 ms",
            ),
            (config().with_keep_alive(zero), "keep_alive must be at least 1 ms"),
            (config().with_dial_timeout(zero), "dial_timeout must be at least 1 ms"),
            (config().with_hello_timeout(zero), "hello_timeout must be at least 1 ms"),
            (config().with_unused_after(zero), "unused_after must be at least 1 ms"),
            (config().with_max_handshakes(0), "max_handshakes must be at least 1"),
            (
                config().with_idle_timeout(Duration::from_secs(1)),
                "keep_alive (1s) must be shorter than idle_timeout (1s)",
            ),
        ] {
            let refused = config.check().map_err(|error| error.to_string());
            assert_eq!(refused, Err(text.to_owned()), "{config:?}");
        }
    }

    #[test]
    fn unlimited_timeouts_and_zero_peers_are_valid() {
        let forever = Duration::MAX;
        let patient = Config::default().with_idle_timeout(forever).with_keep_alive(forever / 2);
        let patient = patient.with_dial_timeout(forever).with_hello_timeout(forever);
        assert_eq!(patient.with_unused_after(forever).with_max_peers(0).check(), Ok(()));
        assert_eq!(Config::default().check(), Ok(()));
    }
}

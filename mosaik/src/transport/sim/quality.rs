//! Link quality settings.

use std::time::Duration;

/// The loss rate from which a link counts as cut.
const LOSS_MAX: f64 = 0.95;

/// The quality of the simulated link from one node to another. Each direction has its own.
///
/// ```
/// use std::time::Duration;
/// use mosaik::testing::LinkQuality;
///
/// let radio = LinkQuality::default().with_loss(0.1).with_jitter(Duration::from_millis(40));
/// assert_eq!(radio.bandwidth, None);
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct LinkQuality {
    /// The minimum one-way delay of a packet. Default: 1 to 5 ms, drawn from the seed for each pair
    /// of nodes.
    pub latency: Option<Duration>,
    /// The maximum random extra delay. Default 0. Packets of one stream keep their order; those of
    /// different streams and connections do not.
    pub jitter: Duration,
    /// The share of packets that is lost and sent again, from 0 to 1. Default 0. From 0.95 on it
    /// counts as 1, which cuts the link in this direction.
    ///
    /// A lost packet (1,200 bytes) delays its stream by one round trip plus 25 ms. Each further
    /// loss of it doubles that wait, up to a second.
    pub loss: f64,
    /// The bandwidth in bytes per second; excess data is queued. Default: unlimited.
    ///
    /// The connections on a link get equal shares of it, so heartbeats do not wait for a stream's
    /// items.
    pub bandwidth: Option<u64>,
}

impl LinkQuality {
    /// Sets [`LinkQuality::latency`].
    #[must_use]
    pub fn with_latency(mut self, latency: Duration) -> Self {
        self.latency = Some(latency);
        self
    }

    /// Sets [`LinkQuality::jitter`].
    #[must_use]
    pub fn with_jitter(mut self, jitter: Duration) -> Self {
        self.jitter = jitter;
        self
    }

    /// Sets [`LinkQuality::loss`].
    #[must_use]
    pub fn with_loss(mut self, loss: f64) -> Self {
        self.loss = loss;
        self
    }

    /// Sets [`LinkQuality::bandwidth`].
    #[must_use]
    pub fn with_bandwidth(mut self, bytes_per_second: u64) -> Self {
        self.bandwidth = Some(bytes_per_second);
        self
    }

    /// Returns true if the link delivers nothing.
    pub(super) fn is_dead(&self) -> bool {
        self.loss >= LOSS_MAX || self.bandwidth == Some(0)
    }
}

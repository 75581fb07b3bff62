//! The configuration of a producer.

use std::{sync::Arc, time::Duration};

use super::ring::{RingConfig, Window};
use crate::{
    eligibility::{Conditions, Require, Requirements},
    id::{NetworkId, StreamId, UniqueId},
    schema::sealed::ZoneLabel,
    tickets::{TicketValidator, ZoneRef},
};

/// Builds the condition for being online from "at least one peer is connected".
pub(in crate::streams) type OnlineWhen = Arc<dyn Fn(Conditions) -> Conditions + Send + Sync>;

/// The bytes that a subscriber may lag before `on_lag` applies, whatever the number of frames: 4
/// MiB, but always at least one frame.
const WINDOW_BYTES: usize = 4 * 1024 * 1024;

/// The policy for a consumer that is too far behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OnLag {
    /// The producer waits for it: nothing is lost. Only one that holds up other consumers for the
    /// [`stall_timeout`](super::Builder::with_stall_timeout), without any progress, is cut.
    #[default]
    Block,
    /// The consumer skips the oldest items not yet sent to it, and gets their count as a gap.
    DropOldest,
    /// It is cut with [`TooSlow`](crate::transport::CloseReason::TooSlow), and comes back for what
    /// is sent from then on.
    Disconnect,
}

/// The configuration of a producer, see [`Builder`](super::Builder).
#[derive(Clone, derive_more::Debug)]
#[non_exhaustive]
pub struct ProducerConfig {
    /// The stream.
    pub stream_id: StreamId,
    /// The stream's name in logs.
    pub(in crate::streams) name: Arc<str>,
    /// The name, unless it is only the first digits of the id.
    pub(in crate::streams) intent: Option<Arc<str>>,
    /// The network it is in.
    pub network_id: NetworkId,
    /// The number of items that a consumer may lag. Beyond it `on_lag` applies: the producer
    /// waits, or the consumer skips items or is cut.
    pub buffer_size: usize,
    /// The policy for a consumer that lags further.
    pub on_lag: OnLag,
    /// The number of recent items sent to a late consumer.
    pub retain: usize,
    /// The series that other producers send as well, and the number of the first item in it.
    pub(in crate::streams) series: Option<(UniqueId, u64)>,
    /// The time for which senders may wait for a disconnected consumer; see
    /// [`with_resume_window`](super::Builder::with_resume_window).
    pub resume_window: Duration,
    /// The further time for which a share group without members is kept, while it holds up no sender.
    /// Zero if the program has set the resume window: nothing is then kept beyond that, for any consumer.
    pub(in crate::streams) successor_window: Duration,
    /// The longest time that a consumer without progress may hold up others. After it the consumer
    /// is cut with `TooSlow`.
    pub stall_timeout: Duration,
    /// The largest number of consumers served at once.
    pub max_consumers: usize,
    /// Predicates that a consumer must all satisfy.
    #[debug("{}", require.len())]
    pub require: Vec<Require>,
    /// Validators that a consumer's tickets must all pass.
    pub ticket_validators: Vec<Arc<dyn TicketValidator>>,
    /// The trust zone to enter; `None` once it has been applied.
    #[debug(skip)]
    pub(in crate::streams) zone: Option<ZoneRef>,
    /// The trust zone, once it has been applied.
    #[debug(skip)]
    pub(in crate::streams) entered_zone: Option<&'static ZoneLabel>,
    /// The condition for being online.
    #[debug(skip)]
    pub online_when: OnlineWhen,
}

impl ProducerConfig {
    pub(super) fn new(stream_id: StreamId, network_id: NetworkId) -> Self {
        Self {
            stream_id,
            name: stream_id.name().into(),
            intent: None,
            network_id,
            buffer_size: 1024,
            on_lag: OnLag::Block,
            retain: 0,
            series: None,
            resume_window: Duration::from_secs(10),
            successor_window: Duration::from_secs(600),
            stall_timeout: Duration::from_secs(30),
            max_consumers: usize::MAX,
            require: Vec::new(),
            ticket_validators: Vec::new(),
            zone: None,
            entered_zone: None,
            online_when: Arc::new(|condition| condition),
        }
    }

    /// Returns this configuration for another stream.
    pub(super) fn with_stream(self, stream_id: StreamId, name: Arc<str>) -> Self {
        Self { stream_id, intent: stream_id.intent_in(&name), name, ..self }
    }

    pub(super) fn window(&self) -> Window {
        // An empty window would never let anything through.
        Window { frames: self.buffer_size.max(1), bytes: WINDOW_BYTES }
    }

    /// The ring's configuration. With `recover` it collects undelivered frames.
    pub(super) fn ring(&self, recover: bool) -> RingConfig {
        let first = self.series.map_or(0, |(_, first)| first);
        let window = self.window();
        let on_lag = self.on_lag;
        let retain = self.retain;
        RingConfig { window, on_lag, retain, recover, first }
    }

    /// The requirements that a consumer must meet.
    pub(super) fn requirements(&self) -> Requirements<'_> {
        let require = &self.require;
        let validators = &self.ticket_validators;
        Requirements { name: &self.name, require, validators }
    }
}

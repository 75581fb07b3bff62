//! The configuration of a consumer.

use std::{fmt, sync::Arc};

use crate::{
    discovery::{
        Discovery, PeerInfo,
        ticket::{Denial, Expiration},
    },
    id::{StreamId, UniqueId},
    schema::sealed::ZoneLabel,
    streams::{
        Criteria,
        config::BackoffFactory,
        eligible::{Require, admits, want_tickets},
        preference::Preferences,
        producer::OnlineWhen,
    },
    tickets::{TicketValidator, ZoneRef},
};

/// The configuration of a consumer, see [`Builder`](super::Builder).
#[derive(Clone)]
#[non_exhaustive]
pub struct ConsumerConfig {
    /// The stream.
    pub stream_id: StreamId,
    /// The stream's name in logs.
    pub(in crate::streams) name: Arc<str>,
    /// The name, unless it is only the first digits of the id.
    pub(in crate::streams) intent: Option<Arc<str>>,
    #[doc(hidden)]
    pub criteria: Criteria,
    /// Predicates that a producer must all satisfy.
    pub require: Vec<Require>,
    /// Validators that a producer's tickets must all pass.
    pub ticket_validators: Vec<Arc<dyn TicketValidator>>,
    /// Selects a single producer; with `None` all eligible producers are followed.
    pub(in crate::streams) preferences: Option<Preferences>,
    /// True if this node's own producer is followed too.
    pub(in crate::streams) includes_local: bool,
    /// The share group that it is a member of, if it is.
    pub group: Option<UniqueId>,
    /// The pauses between attempts; `None` is the default of [`Config`](crate::streams::Config).
    pub backoff: Option<BackoffFactory>,
    /// The trust zone to enter; `None` once it has been applied.
    pub(in crate::streams) zone: Option<ZoneRef>,
    /// The trust zone, once it has been applied.
    pub(in crate::streams) entered_zone: Option<&'static ZoneLabel>,
    /// The condition for being online.
    pub online_when: OnlineWhen,
}

impl ConsumerConfig {
    pub(super) fn new(stream_id: StreamId, backoff: Option<BackoffFactory>) -> Self {
        Self {
            stream_id,
            name: stream_id.name().into(),
            intent: None,
            criteria: Criteria::default(),
            require: Vec::new(),
            ticket_validators: Vec::new(),
            zone: None,
            entered_zone: None,
            preferences: None,
            includes_local: false,
            group: None,
            backoff,
            online_when: Arc::new(|condition| condition.minimum_of(0)),
        }
    }

    /// Returns this configuration for another stream.
    pub(super) fn with_stream(self, stream_id: StreamId, name: Arc<str>) -> Self {
        Self { stream_id, intent: stream_id.intent_in(&name), name, ..self }
    }

    /// Requests the peer's missing tickets if they are needed to judge it.
    pub(super) fn want_tickets(&self, peer: &PeerInfo, discovery: &Discovery) {
        want_tickets(&self.require, &self.ticket_validators, peer, discovery);
    }

    /// Checks that a producer is eligible now, and returns when that expires.
    pub(super) fn accepts(
        &self,
        peer: &PeerInfo,
        held: Option<Expiration>,
        discovery: &Discovery,
    ) -> Result<Expiration, Denial> {
        admits(&self.name, &self.require, &self.ticket_validators, peer, held, discovery)
    }
}

impl fmt::Debug for ConsumerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerConfig")
            .field("stream_id", &self.stream_id)
            .field("criteria", &self.criteria)
            .field("require", &self.require.len())
            .field("ticket_validators", &self.ticket_validators)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}

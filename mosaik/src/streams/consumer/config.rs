//! What a consumer was built with.

use std::{fmt, sync::Arc};

use crate::{
    discovery::{Discovery, PeerInfo},
    id::{StreamId, UniqueId},
    streams::{
        Criteria,
        config::BackoffFactory,
        eligible::{Require, admits, want_tickets},
        preference::Preferences,
        producer::OnlineWhen,
    },
    ticket::{Denial, Expiration},
    tickets::{TicketValidator, ZoneRef},
};

/// What a consumer was built with, see [`Builder`](super::Builder).
#[derive(Clone)]
#[non_exhaustive]
pub struct ConsumerConfig {
    /// The stream.
    pub stream_id: StreamId,
    /// What logs call it.
    pub(in crate::streams) name: Arc<str>,
    /// Which datums are wanted.
    pub criteria: Criteria,
    /// From whom: all of these must hold.
    pub require: Vec<Require>,
    /// What the tickets of producers must pass: all of these.
    pub ticket_validators: Vec<Arc<dyn TicketValidator>>,
    /// Which producer it follows; without preferences all that are eligible.
    pub(in crate::streams) preferences: Option<Preferences>,
    /// The share group that it is a member of, if it is.
    pub group: Option<UniqueId>,
    /// The pauses between attempts; `None` is the default of [`Config`](crate::streams::Config).
    pub backoff: Option<BackoffFactory>,
    /// The trust zone that it is to be in; nothing once it is.
    pub(in crate::streams) zone: Option<ZoneRef>,
    /// When the consumer is online.
    pub online_when: OnlineWhen,
}

impl ConsumerConfig {
    pub(super) fn new(stream_id: StreamId, backoff: Option<BackoffFactory>) -> Self {
        Self {
            stream_id,
            name: stream_id.name().into(),
            criteria: Criteria::default(),
            require: Vec::new(),
            ticket_validators: Vec::new(),
            zone: None,
            preferences: None,
            group: None,
            backoff,
            online_when: Arc::new(|condition| condition.minimum_of(0)),
        }
    }

    /// The same of another stream.
    pub(super) fn with_stream(self, stream_id: StreamId, name: Arc<str>) -> Self {
        Self { stream_id, name, ..self }
    }

    /// Has tickets fetched that are to be judged and are not here.
    pub(super) fn want_tickets(&self, peer: &PeerInfo, discovery: &Discovery) {
        want_tickets(&self.require, &self.ticket_validators, peer, discovery);
    }

    /// Whether a producer is followed at this date, and until when.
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

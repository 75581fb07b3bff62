//! The configuration of a consumer.

use std::sync::Arc;

use crate::{
    eligibility::{Preferences, Require, Requirements},
    id::{StreamId, UniqueId},
    schema::sealed::ZoneLabel,
    streams::{config::BackoffFactory, producer::OnlineWhen},
    tickets::{TicketValidator, ZoneRef},
};

/// The configuration of a consumer, see [`Builder`](super::Builder).
#[derive(Clone, derive_more::Debug)]
#[non_exhaustive]
pub struct ConsumerConfig {
    /// The stream.
    pub stream_id: StreamId,
    /// The stream's name in logs.
    pub(in crate::streams) name: Arc<str>,
    /// The name, unless it is only the first digits of the id.
    pub(in crate::streams) intent: Option<Arc<str>>,
    /// Predicates that a producer must all satisfy.
    #[debug("{}", require.len())]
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
    #[debug(skip)]
    pub backoff: Option<BackoffFactory>,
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

impl ConsumerConfig {
    pub(super) fn new(stream_id: StreamId, backoff: Option<BackoffFactory>) -> Self {
        Self {
            stream_id,
            name: stream_id.name().into(),
            intent: None,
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

    /// The requirements that a producer must meet.
    pub(super) fn requirements(&self) -> Requirements<'_> {
        let require = &self.require;
        let validators = &self.ticket_validators;
        Requirements { name: &self.name, require, validators }
    }
}

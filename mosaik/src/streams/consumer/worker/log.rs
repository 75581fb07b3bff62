//! Logs why a consumer receives nothing, if an operator can fix it.

use std::{
    mem::{Discriminant, discriminant},
    sync::Arc,
};

use tokio::time::Instant;

use crate::{
    discovery::{Discovery, PeerEntry},
    id::PeerId,
    streams::{SubscribeError, absence::PeerAbsenceLog, consumer::ProducerRefusals},
};

/// The producers of a stream in the catalog.
#[derive(Debug)]
pub(super) struct KnownProducers {
    /// The number of peers that produce the stream.
    pub(super) count: usize,
    /// True if this node produces it, and the consumer excludes this node.
    pub(super) is_local: bool,
    pub(super) is_any_eligible: bool,
}

/// Writes a consumer's log lines about refusals and missing producers, without repeating them.
#[derive(Debug)]
pub(super) struct ConsumerLog {
    /// The stream's name in logs.
    stream: Arc<str>,
    absence: PeerAbsenceLog,
    /// The causes of refusal that were already logged.
    logged: Vec<(PeerId, Discriminant<SubscribeError>)>,
}

impl ConsumerLog {
    pub(super) fn new(stream: Arc<str>) -> Self {
        let absence = PeerAbsenceLog::new(stream.clone(), "producer");
        Self { stream, absence, logged: Vec::new() }
    }

    /// Updates the connected producers. A new refusal by one of them is logged again.
    pub(super) fn set_connected(&mut self, peers: &[PeerEntry]) {
        self.absence.set_peers(peers.len());
        self.logged.retain(|(refused, _)| peers.iter().all(|peer| peer.id() != refused));
    }

    /// Logs a producer's refusal, once for each cause.
    pub(super) fn log_refusal(
        &mut self,
        producer: &PeerId,
        error: &SubscribeError,
        advice: Option<&str>,
    ) {
        let Some(remedy) = remedy(error) else { return };
        if self.is_logged(error) {
            return;
        }
        self.logged.push((*producer, discriminant(error)));

        let stream = &self.stream;
        let producer = producer.fmt_short();
        let advice = advice.map(|advice| format!("{advice}; or ")).unwrap_or_default();
        tracing::warn!("\"{stream}\" is not received from {producer}: {error}; {advice}{remedy}");
    }

    fn is_logged(&self, error: &SubscribeError) -> bool {
        self.logged.iter().any(|(_, cause)| *cause == discriminant(error))
    }

    /// The time at which [`Self::log_absence`] is due, if it is scheduled.
    pub(super) fn absence_due(&self) -> Option<Instant> {
        self.absence.due()
    }

    /// Logs that the consumer has had no producer for a while, and why.
    pub(super) fn log_absence(
        &mut self,
        KnownProducers { count, is_local, is_any_eligible }: KnownProducers,
        refusals: &ProducerRefusals,
        discovery: &Discovery,
    ) {
        if refusals.values().any(|error| self.is_logged(error)) {
            return self.absence.close();
        }

        let reason = match refusals.first_key_value() {
            _ if count == 0 && is_local => Some(
                "its only producer is on this node; build the consumer with `include_local` to \
                 receive from it"
                    .to_owned(),
            ),
            _ if count == 0 => None,
            _ if !is_any_eligible => Some(format!(
                "{count} in the catalog, and none satisfies this consumer's conditions; compare \
                 its `require` and `require_ticket` with the producers' tags and tickets"
            )),
            Some((peer, error)) => {
                Some(format!("{count} in the catalog, of which {}: {error}", peer.fmt_short()))
            }
            None => Some(format!(
                "{count} in the catalog, and none has answered: a firewall may be between them; allow \
                 UDP through it"
            )),
        };
        self.absence.log(discovery, reason.as_deref());
    }
}

/// The remedy for an error; `None` if the error is transient or logged elsewhere.
fn remedy(error: &SubscribeError) -> Option<&'static str> {
    match error {
        SubscribeError::SchemaMismatch { .. } => {
            Some("run the same version of the type at both ends")
        }
        SubscribeError::NotAllowed => {
            Some("see the conditions and tickets that the producer was built with")
        }
        SubscribeError::NoCapacity => Some(
            "retrying; raise `with_max_consumers` at the producer, which takes at most 64 consumers of one node",
        ),
        _ => None,
    }
}

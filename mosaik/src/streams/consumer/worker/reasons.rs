//! Logs why a consumer receives nothing, if an operator can fix it.

use std::mem::discriminant;

use super::Worker;
use crate::{id::PeerId, streams::SubscribeError};

impl Worker {
    /// Logs a producer's refusal, once for each cause.
    pub(super) fn tell_refusal(&mut self, producer: &PeerId, error: &SubscribeError) {
        let Some(way_out) = way_out(error) else { return };
        let cause = discriminant(error);
        if self.is_told(error) {
            return;
        }
        self.told.push((*producer, cause));
        let (stream, producer) = (&self.core.config.name, producer.fmt_short());
        tracing::warn!("\"{stream}\" is not received from {producer}: {error}; {way_out}");
    }

    fn is_told(&self, error: &SubscribeError) -> bool {
        self.told.iter().any(|(_, cause)| *cause == discriminant(error))
    }

    /// Logs that the consumer has had no producer for a while, and why.
    pub(super) fn tell_alone(&mut self) {
        let catalog = self.means.discovery.catalog();
        let stream = self.core.config.stream_id;
        let producers: Vec<_> =
            catalog.signed_peers().filter(|peer| peer.streams().contains(&stream)).collect();
        let count = producers.len();
        let is_local =
            !self.core.config.includes_local && catalog.local().streams().contains(&stream);
        let none_fits = producers.iter().all(|entry| self.accepts(entry.entry()).is_none());
        let refusals = self.core.refusals().clone();
        if refusals.values().any(|error| self.is_told(error)) {
            return self.alone.close();
        }
        let reason = match refusals.first_key_value() {
            _ if count == 0 && is_local => Some(
                "its only producer is on this node; build the consumer with `include_local` to \
                 receive from it"
                    .to_owned(),
            ),
            _ if count == 0 => None,
            _ if none_fits => Some(format!(
                "{count} in the catalog, and none satisfies this consumer's conditions"
            )),
            Some((peer, error)) => {
                Some(format!("{count} in the catalog, of which {}: {error}", peer.fmt_short()))
            }
            None => Some(format!(
                "{count} in the catalog, and none has answered: a firewall may be between them"
            )),
        };
        self.alone.tell(&self.means.discovery, reason.as_deref());
    }
}

/// The remedy for an error; `None` if the error is transient or logged elsewhere.
fn way_out(error: &SubscribeError) -> Option<&'static str> {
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

//! The worker's state for one admitted consumer.

use std::sync::Arc;

use tokio::sync::{oneshot, watch};

use super::{
    ProducerConfig,
    core::ProducerState,
    losses::Recipient,
    outlet::SubscriberOutlet,
    permit::{ConsumerKey, reason_of},
    ring::CursorStart,
};
use crate::{
    discovery::{Discovery, PeerInfo, credential::Expiration},
    id::UniqueId,
    streams::status::{Channel, ChannelInfo, State},
    transport::CloseReason,
};

#[derive(Debug)]
pub(super) struct AdmittedConsumer {
    pub(super) key: ConsumerKey,
    pub(super) start: CursorStart,
    pub(super) group: Option<UniqueId>,
    pub(super) channel: Arc<Channel>,
    pub(super) info: ChannelInfo,
    pub(super) peer: PeerInfo,
    /// The start time of the run that has subscribed. `peer` may show its successor already.
    pub(super) run: u64,
    /// The expiration of the peer's access, at which its tickets are checked again.
    pub(super) until: Expiration,
    pub(super) state: watch::Sender<State>,
    pub(super) end: Option<oneshot::Sender<CloseReason>>,
    pub(super) outlet: Option<Arc<SubscriberOutlet>>,
    /// True if the consumer joined on probation.
    pub(super) suspect: bool,
}

impl AdmittedConsumer {
    pub(super) fn recipient(&self) -> Recipient {
        self.group.map_or(Recipient::Consumer(self.key), Recipient::Group)
    }

    /// Returns true if the consumer joined on probation and is now waited for.
    pub(super) fn has_caught_up(&self, core: &ProducerState) -> bool {
        let cursor = self.outlet.as_ref().map(|outlet| outlet.cursor());
        self.suspect && cursor.is_some_and(|cursor| core.is_awaited(cursor))
    }

    /// Checks the consumer again, and ends its subscription if it does not pass.
    pub(super) fn reauthorize(&mut self, config: &ProducerConfig, discovery: &Discovery) {
        match config.requirements().authorize(&self.peer, Some(self.until), discovery) {
            Ok(until) => self.until = until,
            Err(denial) => {
                if let Some(end) = self.end.take() {
                    let _ = end.send(reason_of(denial));
                }
            }
        }
    }
}

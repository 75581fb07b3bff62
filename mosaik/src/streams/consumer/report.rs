//! The consumers of a node, and their reports to operators.

use serde::{Deserialize, Serialize};

use super::{Consumer, ConsumerState};
use crate::{
    id::PeerId,
    schema::declaration::{Declaration, Declarations},
    streams::{ChannelInfo, SubscribeError},
    util::weak_list::WeakList,
};

/// The declaration and the state of a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConsumerReport {
    /// The stream. Its type has the role `datum`.
    pub declaration: Declaration,
    /// The number of items that the application has taken.
    pub received: u64,
    /// The number of items that are known to be missing.
    pub missed: u64,
    /// The producers that it is subscribed to.
    pub producers: Vec<PeerId>,
    /// The eligible producers that it is not subscribed to, each with the reason.
    pub refusals: Vec<(PeerId, String)>,
}

/// All consumers of a node. The list keeps none of them alive.
#[derive(Debug, Default)]
pub(in crate::streams) struct ConsumerList(WeakList<ConsumerState>);

impl ConsumerList {
    pub(in crate::streams) fn add<D>(&self, consumer: &Consumer<D>) {
        self.0.add(&consumer.core);
    }

    /// The channels that have not terminated.
    pub(in crate::streams) fn channels(&self) -> impl Iterator<Item = ChannelInfo> + use<> {
        self.0.open().into_iter().flat_map(|consumer| consumer.channels.iter())
    }

    pub(in crate::streams) fn reports(&self, all: &mut Declarations) -> Vec<ConsumerReport> {
        self.0.open().iter().map(|consumer| report(consumer, all)).collect()
    }
}

/// Leaves out a type's own error, which may quote an item that the operator must not see.
fn shown(error: &SubscribeError) -> String {
    match error {
        SubscribeError::Undecodable(_) => {
            "its datums cannot be decoded; see this node's log".into()
        }
        other => other.to_string(),
    }
}

fn report(consumer: &ConsumerState, declarations: &mut Declarations) -> ConsumerReport {
    let config = &consumer.config;
    let types = consumer.schema.clone().map(|schema| ("datum", schema));
    let declaration = declarations
        .declare((config.stream_id, config.intent.as_deref()), config.entered_zone, types)
        .options("share_group", config.group.as_ref().map(|group| group.fmt_short()))
        .options("follows", config.preferences.as_ref().map(|_| "the preferred producer"))
        .options("conditions", Some(config.require.len()).filter(|count| *count > 0))
        .options("tickets", config.ticket_validators.iter().map(|validator| validator.name()));

    let refusals =
        consumer.refusals.lock().iter().map(|(peer, error)| (*peer, shown(error))).collect();
    ConsumerReport {
        declaration,
        received: consumer.meter.received.datums() as u64,
        missed: consumer.events.missed(),
        producers: consumer.channels.iter().map(|channel| *channel.producer_id()).collect(),
        refusals,
    }
}

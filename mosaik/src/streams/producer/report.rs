//! A producer's report to operators.

use serde::{Deserialize, Serialize};

use super::core::ProducerState;
use crate::{
    id::PeerId,
    schema::declaration::{Declaration, Declarations},
};

/// The declaration and the state of a producer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProducerReport {
    /// The stream. Its type has the role `datum`.
    pub declaration: Declaration,
    /// True if the producer accepts items.
    pub is_online: bool,
    /// The number of items that it has accepted.
    pub sent: u64,
    /// Its channels.
    pub subscriptions: Vec<SubscriptionReport>,
    /// What its items wait for.
    #[serde(default, with = "crate::schema::declaration::text_only")]
    pub backlog: BacklogReport,
}

/// What a producer's items wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BacklogReport {
    /// The nodes of the consumers that read nothing.
    pub stalled: Vec<PeerId>,
    /// The number of share groups without a member.
    pub empty_share_groups: usize,
}

/// One channel, as its producer sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SubscriptionReport {
    /// The consumer's node.
    pub consumer: PeerId,
    /// The number of items that were sent to it.
    pub datums: u64,
    /// Their encoded size, in bytes.
    pub bytes: u64,
    /// The number of items for it that its application has not taken yet.
    pub lag: u64,
}

impl ProducerReport {
    pub(in crate::streams) fn of(
        producer: &ProducerState,
        declarations: &mut Declarations,
    ) -> Self {
        let config = &producer.config;
        let types = producer.schema.clone().map(|schema| ("datum", schema));
        let backlog = BacklogReport {
            stalled: producer.stalled_consumers(),
            empty_share_groups: producer.empty_groups(),
        };
        let declaration = declarations
            .declare((config.stream_id, config.intent.as_deref()), config.entered_zone, types)
            .option("buffer_size", config.buffer_size)
            .option("on_lag", format_args!("{:?}", config.on_lag))
            .options("retain", Some(config.retain).filter(|count| *count > 0))
            .options(
                "max_consumers",
                Some(config.max_consumers).filter(|count| *count < usize::MAX),
            )
            .options("conditions", Some(config.require.len()).filter(|count| *count > 0))
            .options("tickets", config.ticket_validators.iter().map(|validator| validator.name()))
            .options("stalled", backlog.stalled.iter().map(PeerId::fmt_short))
            .options(
                "empty_share_groups",
                Some(backlog.empty_share_groups).filter(|count| *count > 0),
            );

        let subscriptions = producer.lags().into_iter().map(|(channel, lag)| SubscriptionReport {
            consumer: channel.consumer,
            datums: channel.stats.datums() as u64,
            bytes: channel.stats.bytes() as u64,
            lag,
        });

        Self {
            declaration,
            is_online: producer.when.is_online(),
            sent: producer.sent().saturating_sub(config.series.map_or(0, |(_, first)| first)),
            subscriptions: subscriptions.collect(),
            backlog,
        }
    }
}

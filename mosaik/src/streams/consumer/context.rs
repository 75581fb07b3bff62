//! The values that a consumer's worker shares with its tasks.

use std::sync::{Arc, OnceLock};

use futures::channel::mpsc::UnboundedSender;

use crate::{
    discovery::Discovery,
    id::PeerId,
    streams::{ChannelInfo, SubscribeError},
    system::{random::Random, tasks::Tasks},
    transport::Transport,
};

/// The dependencies shared by all subscriptions of a consumer.
#[derive(Clone, Debug)]
pub(super) struct SubscriptionContext {
    pub(super) transport: Transport,
    pub(super) discovery: Discovery,
    pub(super) random: Random,
    pub(super) reports: UnboundedSender<Report>,
    pub(super) tasks: Tasks,
}

impl SubscriptionContext {
    /// Sends a report to the worker, unless that has ended.
    pub(super) fn report(&self, report: Report) {
        let _ = self.reports.unbounded_send(report);
    }
}

/// A message to the worker from one of its tasks.
#[derive(Debug)]
pub(super) enum Report {
    /// The producer could not be reached.
    Unreached { number: u64, peer: PeerId },
    /// The subscription's latest error; `None` once it is connected. `advice` is the change that
    /// would make incompatible types work.
    Refused {
        number: u64,
        peer: PeerId,
        error: Option<SubscribeError>,
        advice: Option<&'static str>,
    },
    /// The subscription's channel; `None` once that has ended.
    Channel { number: u64, channel: Option<ChannelInfo> },
    /// The subscription's producer announces the stream no more, and its data have ended.
    Ended { number: u64 },
    /// The round-trip probe of a producer has finished, with or without a result.
    Measured(PeerId),
    /// The result of dialling a producer that is preferred to the current one.
    Preferred { peer: PeerId, is_reached: bool },
}

/// Resolves the race between a subscription reaching its producer and the worker giving up on it.
/// The first wins: a reached producer is not given up, so no received data are dropped, and a dial
/// that was given up does not subscribe.
#[derive(Clone, Debug, Default)]
pub(super) struct ProducerDialRace(Arc<OnceLock<ProducerDialOutcome>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProducerDialOutcome {
    Reached,
    GivenUp,
}

impl ProducerDialRace {
    /// Marks the producer as reached. Returns false if the dial was given up first.
    pub(super) fn reach(&self) -> bool {
        *self.0.get_or_init(|| ProducerDialOutcome::Reached) == ProducerDialOutcome::Reached
    }

    /// Gives up the dial. Returns false if the producer was reached first.
    pub(super) fn give_up(&self) -> bool {
        *self.0.get_or_init(|| ProducerDialOutcome::GivenUp) == ProducerDialOutcome::GivenUp
    }

    pub(super) fn is_open(&self) -> bool {
        self.0.get().is_none()
    }
}

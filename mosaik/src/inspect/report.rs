//! A node's report about itself.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    CallerReport, ConsumerReport, Declaration, HandlerReport, MemberReport, ProducerReport,
};

/// All that a node declares, and the state of each part at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeReport {
    /// The version of mosaik that it runs.
    pub version: String,
    /// The time since it started, by a clock that never jumps.
    pub uptime: Duration,
    /// The streams that it produces.
    pub producers: Vec<ProducerReport>,
    /// The streams that it consumes, once for each consumer.
    pub consumers: Vec<ConsumerReport>,
    /// The functions that it serves.
    pub handlers: Vec<HandlerReport>,
    /// The functions that it has a caller of.
    pub callers: Vec<CallerReport>,
    /// The groups and collections that it takes part in.
    pub members: Vec<MemberReport>,
}

impl NodeReport {
    /// Returns the declarations of both ends of streams.
    pub fn streams(&self) -> impl Iterator<Item = &Declaration> {
        let consumed = self.consumers.iter().map(|it| &it.declaration);
        self.producers.iter().map(|it| &it.declaration).chain(consumed)
    }

    /// Returns the declarations of handlers and callers.
    pub fn functions(&self) -> impl Iterator<Item = &Declaration> {
        let called = self.callers.iter().map(|it| &it.declaration);
        self.handlers.iter().map(|it| &it.declaration).chain(called)
    }
}

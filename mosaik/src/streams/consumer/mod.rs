//! The receiving end of a stream.

mod budget;
mod builder;
mod config;
mod context;
mod control;
pub(super) mod conversion;
mod drain;
mod events;
pub(super) mod handle;
mod inflow;
mod interrupted;
pub(super) mod position;
mod reader;
pub(crate) mod report;
mod retry;
mod source;
mod subscription;
mod worker;

pub(crate) use self::handle::Consumer;
use self::handle::{ConsumerState, ProducerRefusals};
pub(super) use self::source::SourceEnd;
pub use self::{
    builder::{Builder, BySerde},
    config::ConsumerConfig,
    events::{Delivery, Event, Gap},
};

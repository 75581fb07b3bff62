//! The sending end of a stream.

pub(super) mod builder;
mod config;
mod core;
mod dispatcher;
mod error;
pub(super) mod handle;
mod losses;
mod member;
mod outlet;
mod permit;
pub(crate) mod report;
mod reservations;
mod ring;
mod share_group;
mod sink;
mod slow;
mod stall;
mod subscriber;
mod supervisor;
mod tap;
mod undelivered;
mod wait_list;
mod worker;

pub(crate) use self::handle::Producer;
use self::handle::after;
pub(crate) use self::tap::ProducerTap;
pub use self::{
    builder::{Builder, BySerde},
    config::{OnLag, ProducerConfig},
    error::{BuilderError, SendError},
};
pub(super) use self::{
    config::OnlineWhen, core::ProducerState, handle::ProducerOwner, subscriber::Subscriber,
    undelivered::UndeliveredSink, worker::Worker,
};

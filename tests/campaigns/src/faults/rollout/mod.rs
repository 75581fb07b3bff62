//! The scenario `rollout`: a service under load is deployed anew, node by node.
//!
//! The `driver` does what an orchestrator does, as the seed's `plan` says. Each `node` is an
//! ordinary program with clients, and the `checker` judges their reports. The nodes run on loopback,
//! and need a namespace only for `partitions`. A change of `behaviour` has its own programs.

mod behaviour;
mod checker;
mod driver;
mod guest;
mod node;
mod partitions;
mod plan;
mod processes;
mod versioned;

pub use self::{
    behaviour::{node::serve_shop, shop::ShopBuild},
    checker::RolloutTimes,
    driver::run,
    guest::serve_guest,
    node::serve,
    plan::{RolloutOptions, RolloutPlan},
    versioned::serve_versioned,
};

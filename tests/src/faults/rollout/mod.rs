//! The scenario `rollout`: a service under load is deployed anew, node by node.
//!
//! The `driver` does what an orchestrator does, as the seed's `plan` says. Each `node` is an
//! ordinary program with clients, and the `checker` judges their reports. Packets are not disturbed,
//! so the nodes run on loopback and need no namespaces.

mod checker;
mod driver;
mod node;
mod plan;
mod processes;

pub use self::{
    checker::RolloutTimes,
    driver::run,
    node::serve,
    plan::{RolloutOptions, RolloutPlan},
};

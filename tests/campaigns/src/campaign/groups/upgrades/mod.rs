//! Rollouts of a change of the journal's types, node by node, among kills and partitions.

mod plan;
mod run;
pub(crate) mod versions;

pub(super) use self::{plan::UpgradePlan, run::run};

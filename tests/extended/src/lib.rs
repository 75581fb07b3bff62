//! The parts that the extended tests share with the programs that they run as processes.

pub mod chain;
pub mod ledger;
pub mod map_node;
pub mod short_lived;
pub mod transfer;

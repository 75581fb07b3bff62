//! The change `behaviour`: a fix that changes results, and no type or version.
//!
//! Two programs run the `shop`. Each `node` reports every result that it sees, and the `checker`
//! compares those of each order.

pub mod checker;
pub mod node;
pub mod plan;
pub mod shop;

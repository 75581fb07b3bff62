//! Helpers shared by the examples.

pub mod input;
pub mod peers;
pub mod process;
pub mod screen;

//! Streams between whole nodes.

mod admission;
mod conditions;
mod contracts;
mod delivery;
mod local;
mod panics;
mod preferences;
mod snippets;

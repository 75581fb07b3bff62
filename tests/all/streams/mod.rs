//! Streams between whole nodes.

mod admission;
mod conditions;
mod contracts;
mod delivery;
mod local;
mod losses;
mod panics;
mod preferences;
mod snippets;

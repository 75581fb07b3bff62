//! What a node takes from its machine: time, randomness, tasks, files and text. Tests replace the
//! first three.

pub(crate) mod clock;
pub(crate) mod files;
pub(crate) mod random;
pub(crate) mod spans;
pub(crate) mod tasks;
pub(crate) mod text;

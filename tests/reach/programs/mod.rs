//! Programs on hosts of their own, of which a test sees what they print.

mod disks;
mod families;
mod interrupted;
mod mdns;
mod partition;

use mosaik_tests::netns;

use crate::machine::Missing;

type Outcome = Result<(), Missing>;

/// The name of a test, and the test.
pub type Program = (&'static str, fn() -> Outcome);

/// All of them, the longest first.
pub const ALL: &[&[Program]] = &[
    partition::PROGRAMS,
    mdns::PROGRAMS,
    interrupted::PROGRAMS,
    families::PROGRAMS,
    disks::PROGRAMS,
];

/// Fails if this machine does not permit what a script does.
fn is_permitted(script: &str) -> Outcome {
    netns::refusal(script).map_or(Ok(()), |reason| Err(Missing(reason)))
}

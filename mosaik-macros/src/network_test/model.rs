//! The validated form of a `#[network_test]` function.

use std::time::Duration;

use super::parse::{ATTRIBUTE, FORM, Input};
use crate::{crate_path::CratePath, entry_fn::EntryFn, errors::Errors};

pub(super) struct Model {
    pub(super) krate: CratePath,
    pub(super) simulation: Option<Simulation>,
    pub(super) timeout: Option<Duration>,
    pub(super) function: EntryFn,
    /// True if the function can be called as it is.
    pub(super) sound: bool,
}

pub(super) struct Simulation {
    pub(super) first_seed: u64,
    pub(super) runs: u64,
    pub(super) has_disks: bool,
}

pub(super) fn model(input: Input, errors: &mut Errors) -> Model {
    let before = errors.count();
    input.function.check(ATTRIBUTE, FORM, errors);
    if input.function.sig.inputs.is_empty() {
        errors.at(
            &input.function.sig.ident,
            format!(
                "a network test is given nodes: write `{FORM}` or `async fn name(network: Network)`"
            ),
        );
    }
    let sound = errors.count() == before;

    if !input.sim {
        for (key, _) in input.seed.iter().chain(&input.seeds) {
            errors.at(key, format!("`{key}` needs `sim`: only simulated networks are seeded"));
        }
        if let Some(key) = &input.disk {
            errors.at(key, "`disk` needs `sim`: only simulated nodes have simulated disks");
        }
    }
    if let Some((key, 0)) = &input.seeds {
        errors.at(key, "`seeds` is the number of runs, at least 1");
    }

    let simulation = input.sim.then(|| Simulation {
        first_seed: input.seed.map_or(0, |(_, seed)| seed),
        runs: input.seeds.map_or(1, |(_, runs)| runs),
        has_disks: input.disk.is_some(),
    });
    Model {
        krate: input.krate,
        simulation,
        timeout: input.timeout,
        function: input.function,
        sound,
    }
}

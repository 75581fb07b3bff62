#!/usr/bin/env bash
# Runs the tests that `cargo test` leaves out for their features, namespaces, processes or build time:
# tests/extended/, tests/reach/, the unit tests and doc examples that need those features, and the unit
# tests of the campaigns. For Linux. Arguments go to the programs of the first two.
set -euo pipefail
cd "$(dirname "$0")/.."

# `--workspace` turns the features on, and shares the build with the campaigns.
cargo test --locked --workspace --lib --test extended --test reach --no-run

# The tests would build the examples themselves, and slow each other down.
cargo build --locked --workspace --examples

list_unit_tests() {
    cargo test --locked --quiet --lib "$@" -- --list | sed -n 's/: test$//p' | sort
}
basic=$(list_unit_tests)
further=$(list_unit_tests --workspace | comm -23 - <(echo "$basic"))
# shellcheck disable=SC2086 # the names are arguments
cargo test --locked --workspace --lib -- --exact $further
cargo test --locked --workspace --doc

cargo test --locked --workspace --test extended --test reach -- "$@"

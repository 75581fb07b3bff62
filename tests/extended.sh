#!/usr/bin/env bash
# Runs the tests that `cargo test` leaves out for their features, namespaces, processes or build time:
# tests/extended/, tests/reach/, and the unit tests that need those features. For Linux. Arguments go to
# the test programs.
set -euo pipefail
cd "$(dirname "$0")/.."

# `--workspace` turns the features on, and shares the build with the campaigns.
cargo test --locked --workspace --lib --test extended --test reach --no-run

# The tests would build the examples themselves, and slow each other down.
cargo build --locked --examples
cargo build --locked --workspace --example attested --example traced

list_unit_tests() {
    cargo test --locked --quiet --lib "$@" -- --list | sed -n 's/: test$//p' | sort
}
basic=$(list_unit_tests)
further=$(list_unit_tests --workspace | comm -23 - <(echo "$basic"))
if [ $# -eq 0 ]; then
    # shellcheck disable=SC2086 # the names are arguments
    cargo test --locked --workspace --lib -- --exact $further
fi

cargo test --locked --workspace --test extended --test reach -- "$@"

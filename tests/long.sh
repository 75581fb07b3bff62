#!/usr/bin/env bash
# Runs what the other commands leave out for its length: the tests marked `#[ignore = "long"]`, and
# the seeds of tests/campaigns/. Arguments go to the test programs.
set -euo pipefail
cd "$(dirname "$0")/.."

# libtest cannot choose tests by the reason for which they are ignored.
mapfile -t long < <(git grep -h -A4 '#\[ignore = "long"\]' -- '*.rs' | sed -n 's/.*fn \(\w*\)(.*/\1/p')
[ "${#long[@]}" -eq "$(git grep '#\[ignore = "long"\]' -- '*.rs' | wc -l)" ] ||
    { echo "a mark is not followed by the name of its test" >&2; exit 1; }

# With `-p`, cargo would choose other features, and compile all dependencies again. The tests would build
# the examples themselves, and slow each other down.
cargo build --locked --workspace --examples
mapfile -t programs < <(ls tests/basic)
cargo test --locked --workspace --no-fail-fast --lib "${programs[@]/#/--test=}" --test extended -- \
    --ignored "${long[@]}" --skip command::shards:: "$@"
# Six unoptimised hosts take two cores. Beside another test they miss their heartbeats, and keep no leaders.
cargo test --locked --workspace --test extended -- --ignored --test-threads=1 command::shards:: "$@"
cargo test --locked --workspace --test seeds -- "$@"

# What `quick`, `run` and `full` share: stages and their summary, tools, and the checks of more than one.
# shellcheck shell=bash
set -euo pipefail
cd "$(dirname "$0")/.."
export CARGO_TERM_COLOR=never
# Huge pages for the compiler's allocator, which otherwise spends much of its time on page faults.
export MALLOC_CONF=thp:always,metadata_thp:always
# Cargo starts each test program through this one.
runner=CARGO_TARGET_$(rustc --print host-tuple | tr 'a-z-' 'A-Z_')_RUNNER
export "$runner=$PWD/.ci/timed"

scratch=$(mktemp -d)
exec > >(tee "$scratch/output") 2>&1

stages=()
current=
# stage NAME: ends the current stage, and begins another.
stage() {
    [ -z "$current" ] || stages+=("$(printf '%6d s  %s' $((SECONDS - stage_start)) "$current")")
    current=$1 stage_start=$SECONDS
    [ -z "$current" ] || printf '\n== %s (after %d s)\n' "$current" "$SECONDS"
}

summarize() {
    local status=$? last=$current job
    for job in $(jobs -p); do kill -- "-$job" || kill "$job" || true; done 2>/dev/null
    stage ""

    local slowest skipped
    slowest=$(sed -n 's/^test \(.*\) \.\.\. .*<\([0-9]*\)\.[0-9]*s>$/\2 \1/p' "$scratch/output" |
        sort -rn | awk 'NR <= 10 { printf "%6d s  %s\n", $1, $2 }')
    skipped=$(grep '^skipped' "$scratch/output" || true)
    rm -rf "$scratch"

    printf '\n== stages\n'
    printf '%s\n' "${stages[@]}"
    [ -z "$slowest" ] || printf '\n== slowest tests\n%s\n' "$slowest"
    [ -z "$skipped" ] || printf '\n== checks that could not run\n%s\n' "$skipped"
    if [ "$status" -eq 0 ]; then
        printf '\npassed in %d s\n' "$SECONDS"
    else
        printf '\nFAILED after %d s, in: %s\n' "$SECONDS" "$last"
    fi
}
trap summarize EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

# Builds go to a folder that outlasts the clone, so a machine compiles third-party crates only once.
use_lasting_build_folder() {
    # Whatever the environment says: an incremental cache would take many gigabytes.
    export CARGO_INCREMENTAL=0
    export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/mosaik-ci}
    mkdir -p "$CARGO_TARGET_DIR"
    CARGO_TARGET_DIR=$(realpath "$CARGO_TARGET_DIR")
    built=$CARGO_TARGET_DIR/debug

    # Cargo compares only the dates of a workspace's files, and would run what another clone has built.
    if [ "$(cat "$CARGO_TARGET_DIR/clone" 2>/dev/null)" != "$PWD" ]; then
        git ls-files -z | xargs -0 touch -c
        echo "$PWD" >"$CARGO_TARGET_DIR/clone"
    fi
}

declare -A background
# in_background FUNCTION: runs it in the CPU time that other work leaves, until `finish FUNCTION`. No compiler
# may run beside the tests, some of which depend on the timing of threads and of the disk.
in_background() {
    # A process group of its own, so that a failure of the script ends its compilers too.
    set -m
    (chrt --idle --pid 0 "$BASHPID" || renice -n 19 -p "$BASHPID"; "$1") </dev/null >"$scratch/$1.log" 2>&1 &
    background[$1]=$!
    set +m
}

finish() {
    wait "${background[$1]}" || { cat "$scratch/$1.log"; exit 1; }
    grep -E '^(test result|skipped)' "$scratch/$1.log" || true
}

apt_install() {
    apt-get update -qq && apt-get install -y -qq "$@"
}

# Tests make networks of these, and are counted as ignored without them.
install_network_tools() {
    { command -v ip && command -v nft; } >/dev/null || apt_install iproute2 nftables ||
        echo "skipped: the tests that need iproute2 or nftables"
}

install_browser() {
    command -v chromium >/dev/null || apt_install --no-install-recommends chromium
    npm install --loglevel error --engine-strict --no-package-lock --prefix tests/console
}

# `--workspace` turns on all features but `tdx-attest`, which links a C library.
clippy() {
    cargo clippy --locked --workspace --all-targets -- -D warnings
    cargo clippy --locked --workspace --test seeds --test ui -- -D warnings
}

# faults STATUS VERDICT OPTION...: runs the fault harness. Status 1 may also mean an undecided run, so the
# verdict's line is checked too.
faults() {
    local expected=$1 verdict=$2 status=0 output
    shift 2
    output=$(TIME_FACTOR=2.5 "$built/faults" --runs 1 "$@") || status=$?
    if [ "$status" -eq 77 ]; then
        echo "skipped, for lack of network namespaces: faults $*"
        return
    fi
    echo "$output"
    [ "$status" -eq "$expected" ] && grep -q "^verdict: .*$verdict" <<<"$output"
}

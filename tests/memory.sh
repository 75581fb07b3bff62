#!/usr/bin/env bash
# tests/memory.sh [MEGABYTES]: three members on disk, each limited to 1.8 times a state of that size (2,000).
# They are filled, and all rows are overwritten while one is away. While a client pays, one is replaced, a fix
# is rolled out, and a backup is made, which new members restore. It fails if the kernel kills a member, or an
# acknowledged write is missing.
#
# Needs the right to create control groups, and exits with 77 without it. The disk must hold each
# member's log and several copies of its state.
# NODE and MOSAIK may name programs that are already built.
set -euo pipefail
cd "$(dirname "$0")/.."
megabytes=${1:-2000}
limit=$((megabytes * 1800000))

parent=/sys/fs/cgroup/memory$(sed -n 's/^[0-9]*:memory://p' /proc/self/cgroup) limit_file=memory.limit_in_bytes
[ -f "$parent/$limit_file" ] || parent=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup) limit_file=memory.max
groups=$parent/mosaik-$$
if ! { mkdir "$groups" && echo "$limit" >"$groups/$limit_file"; } 2>/dev/null; then
    rmdir "$groups" 2>/dev/null || true
    echo "skipped: three members with limited memory, for lack of control groups"
    exit 77
fi
rmdir "$groups"

if [ -z "${NODE:-}" ]; then
    cargo build --locked --release -p mosaik-extended-tests --bin history-node --bin mosaik-command
    built=$(realpath "${CARGO_TARGET_DIR:-target}/release")
    NODE=$built/history-node MOSAIK=$built/mosaik-command
fi

folder=$(mktemp -d)
cd "$folder"
declare -A running

clean_up() {
    local status=$?
    kill -KILL "${running[@]}" 2>/dev/null || true
    wait 2>/dev/null
    rmdir "$groups"-* 2>/dev/null || true
    [ "$status" -eq 0 ] || tail -n 20 ./*.log
    rm -rf "$folder"
}
trap clean_up EXIT

export TMPDIR=$folder MOSAIK_NETWORK=memory MOSAIK_NETWORK_SECRET="the secret of one test"
export MOSAIK_OFFLINE=true MOSAIK_MDNS=false
mosaik() { "$MOSAIK" --bind 127.0.0.1:0 "$@"; }
node() { exec "$NODE" --bind 127.0.0.1:0 "$@"; }
fail() { echo "$*" >&2; exit 1; }

# start NAME FLAG...
start() {
    mkdir -p "$groups-$1"
    echo "$limit" >"$groups-$1/$limit_file"
    for file in "$groups-$1"/memory.{swappiness,swap.max}; do [ ! -f "$file" ] || echo 0 >"$file"; done
    (echo "$BASHPID" >"$groups-$1/cgroup.procs"; node --data-dir "$1" --label "name=$1" --shutdown-timeout 120s "${@:2}") >>"$1.log" 2>&1 &
    running[$1]=$!
}

# stop SIGNAL NAME
stop() {
    kill "-$1" "${running[$2]}"
    wait "${running[$2]}" 2>/dev/null || [ "$1" = KILL ] || fail "$2 has not stopped in order"
    unset "running[$2]"
}

check_running() {
    local name
    for name in "${!running[@]}"; do
        kill -0 "${running[$name]}" 2>/dev/null || fail "$name has ended"
    done
}

# await COMMAND...: repeats it until it succeeds.
await() {
    local deadline=$((SECONDS + 600))
    until "$@" >await.log 2>&1; do
        check_running
        [ "$SECONDS" -lt "$deadline" ] || fail "not within 10 minutes: $*"
        sleep 1
    done
}

# report STEP: prints each member's peak since the last step, as a multiple of the state.
report() {
    local name
    check_running
    printf '%4d s  %-22s' "$SECONDS" "$1"
    for name in "${!running[@]}"; do
        [ "$name" != payer ] || continue
        awk -v name="$name" -v state="$megabytes" '/^VmHWM/ { printf "  %s %.2f", name, $2 * 1024 / state / 1e6 }' \
            "/proc/${running[$name]}/status"
        echo 5 >"/proc/${running[$name]}/clear_refs"
    done
    echo
}

acknowledged() { tail -n 1 payments | cut -d ' ' -f 1; }
has_paid_beyond() { [ "$(acknowledged)" -gt "$1" ]; }
is_confirmed() { mosaik status && mosaik groups >groups.txt && ! grep -E 'unconfirmed|differs|offline' groups.txt; }
is_restorable() { mosaik groups | awk '/ leader / { found = 1 } END { exit !found }'; }

# check_writes PAYMENTS
check_writes() {
    [ "$(mosaik call history rows)" -eq $((megabytes * 1000)) ] || fail "rows are missing"
    [ "$(mosaik call history payments_until "$1")" -eq "$1" ] || fail "payments are missing"
}

for name in ada ben cleo; do start "$name" --build-id old; done
(node --fill "$megabytes") >filler.log 2>&1
await mosaik status
report "filled"

stop TERM ben
(node --fill "$megabytes") >filler.log 2>&1
start ben --build-id old
await mosaik status
report "overwritten"

node --pay >payments 2>payer.log &
running[payer]=$!
await has_paid_beyond 0

stop KILL cleo
rm -r cleo
start dora --build-id old --join-only
await mosaik remove cleo --yes
await mosaik status
report "replaced cleo"

for name in ada ben dora; do
    stop TERM "$name"
    start "$name" --build-id new --fixed
    await mosaik status
    # Its state differs from that of the old build once it has applied a payment.
    await has_paid_beyond $(($(acknowledged) + 10))
    report "restarted $name"
done
await is_confirmed
report "rolled out"
grep -q "has loaded the leader's state" ada.log ben.log dora.log || fail "the fix has changed no state"

saved=$(acknowledged)
mosaik backup history history.backup >backup.log 2>&1
stop TERM payer
check_writes "$(acknowledged)"
report "backed up"

for name in ada ben dora; do stop KILL "$name"; rm -r "$name"; done
for name in eve fay gus; do start "$name" --build-id new --fixed --await-restore history; done
await is_restorable
mosaik restore history history.backup --yes >restore.log 2>&1
await mosaik status
check_writes "$saved"
report "restored"

echo "$(acknowledged) payments, of which the longest took $(sort -n -k 2 payments | tail -n 1 | cut -d ' ' -f 2) ms"

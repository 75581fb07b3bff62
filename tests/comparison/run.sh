#!/usr/bin/env bash
# Installs the other systems' servers from Debian's packages, and prints the table of performance.md.
# Takes about 15 minutes after the build. `--help` shows how to choose rows and systems.
set -euo pipefail
cd "$(dirname "$0")"

missing=()
for package in etcd-server nats-server redis-server protobuf-compiler libprotobuf-dev; do
    dpkg -s "$package" >/dev/null 2>&1 || missing+=("$package")
done
if [ "${#missing[@]}" -gt 0 ]; then
    as_root=$([ "$(id -u)" -eq 0 ] || echo sudo)
    $as_root apt-get update -q >&2
    $as_root apt-get install -qy --no-install-recommends "${missing[@]}" >&2
    # Debian starts a new server as a service, which would share the cores and stay.
    for package in "${missing[@]}"; do
        if [[ $package == *-server && -d /run/systemd/system ]]; then
            $as_root systemctl disable --now "${package/etcd-server/etcd}" >&2
        fi
    done
fi
# With the workspace's lock file, mosaik has the dependencies that it is tested with.
[ -f Cargo.lock ] || cp ../../Cargo.lock .
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/../../target}
cargo build --release

echo "$(nproc) cores of $(sed -n 's/^model name.*: //p' /proc/cpuinfo | head -1), Linux $(uname -r)"
{
    rustc --version | cut -d' ' -f1,2
    dpkg-query -W -f '${Package} ${source:Upstream-Version}\n' etcd-server nats-server redis-server
    cargo tree --depth 1 --prefix none -e normal | grep -E '^(async-nats|etcd-client|redis|tonic|zenoh) '
} | paste -sd, | sed 's/,/, /g'
echo
exec "$CARGO_TARGET_DIR/release/mosaik-comparison" "$@"

#!/usr/bin/env bash
# Installs the other systems' servers from Debian's packages, and prints the table of performance.md.
# Takes about 45 minutes after the build, with `--seconds 1`. `--help` shows how to choose rows and systems,
# and how to count context switches. A system that fails leaves its cell empty; the script fails only if
# mosaik does.
set -euo pipefail
cd "$(dirname "$0")"

missing=()
for package in iproute2 redis-server protobuf-compiler libprotobuf-dev; do
    dpkg -s "$package" >/dev/null 2>&1 || missing+=("$package")
done
if [ "${#missing[@]}" -gt 0 ]; then
    as_root=$([ "$(id -u)" -eq 0 ] || echo sudo)
    $as_root apt-get update -q >&2
    $as_root apt-get install -qy --no-install-recommends "${missing[@]}" >&2
    # Debian starts a new server as a service, which would share the cores and stay.
    if [[ ${missing[*]} == *redis-server* && -d /run/systemd/system ]]; then
        $as_root systemctl disable --now redis-server >&2
    fi
fi

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/../../target}
# NATS and etcd come from trixie, since JetStream can sync each write only from 2.10. They are unpacked
# and not installed, and apt keeps its state beside them.
trixie=$(realpath -m "$CARGO_TARGET_DIR/trixie")
[[ -x $trixie/usr/bin/etcd && -x $trixie/usr/sbin/nats-server ]] || (
    mkdir -p "$trixie/lists/partial" && cd "$trixie"
    mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' \
        "Release: $(. /etc/os-release && echo "$VERSION_CODENAME")" | sed -n 1p)
    keyring=/usr/share/keyrings/debian-archive-keyring.gpg
    echo "deb [signed-by=$keyring target=Packages] ${mirror:?apt has none} trixie main" >sources.list
    apt=(apt-get -q -o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=-
        -o Dir::State="$PWD" -o Dir::State::Status=/dev/null -o Dir::Cache="$PWD")
    "${apt[@]}" update
    "${apt[@]}" download etcd-server nats-server
    for package in *.deb; do dpkg-deb -x "$package" .; done
) >&2
export PATH=$trixie/usr/bin:$trixie/usr/sbin:$PATH:/usr/sbin

# With the workspace's lock file, mosaik has the dependencies that it is tested with.
[ -f Cargo.lock ] || cp ../../Cargo.lock .
cargo build --release

echo "$(nproc) cores of $(sed -n 's/^model name.*: //p' /proc/cpuinfo | head -1), Linux $(uname -r)"
{
    rustc --version | cut -d' ' -f1,2
    etcd --version | sed -n 's/^etcd Version:/etcd/p'
    nats-server --version | sed 's/: v/ /'
    dpkg-query -W -f '${Package} ${source:Upstream-Version}\n' redis-server
    cargo tree --depth 1 --prefix none -e normal | grep -E '^(async-nats|etcd-client|hiqlite|redis|tonic|zenoh) '
} | paste -sd, | sed 's/,/, /g'
echo
exec "$CARGO_TARGET_DIR/release/mosaik-comparison" "$@"

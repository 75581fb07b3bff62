#!/usr/bin/env bash
# Checks that the library, the examples and the integration tests compile for macOS and Windows.
# rustup installs both standard libraries. The build goes into target/systems/.
set -euo pipefail
cd "$(dirname "$0")/.."
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}")/systems
export CARGO_TARGET_DIR=$tools/target
SYSTEMS=(aarch64-apple-darwin x86_64-pc-windows-msvc)
rustup --quiet target add "${SYSTEMS[@]}"
mkdir -p "$tools"

# Nothing is linked, so the C parts of ring, blake3 and mimalloc need only leave an archive.
cat >"$tools/archiver" <<'END'
#!/bin/sh
for argument; do case $argument in *.a) : >"${argument#-out:}" ;; esac; done
END
chmod +x "$tools/archiver"

options=()
for system in "${SYSTEMS[@]}"; do
    export "CC_${system//-/_}=true" "CXX_${system//-/_}=true" "AR_${system//-/_}=$tools/archiver"
    options+=(--target "$system")
done
cargo check --locked --workspace --exclude mosaik-campaigns --exclude 'mosaik-ui-*' \
    --lib --bins --examples --tests "${options[@]}" "$@"

#!/usr/bin/env bash
# Checks that the library, the examples and the tests of `cargo test` compile for macOS and Windows.
# A standard library that the toolchain lacks comes from conda-forge, which has the same files as rustup.
set -euo pipefail
cd "$(dirname "$0")/.."
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}")/systems
version=$(rustc --version | cut -d' ' -f2)
mkdir -p "$tools"

# Nothing is linked, so the C parts of ring and blake3 need only leave an archive.
cat >"$tools/archiver" <<'END'
#!/bin/sh
for argument; do case $argument in *.a) : >"${argument#-out:}" ;; esac; done
END
chmod +x "$tools/archiver"

options=()
for system in aarch64-apple-darwin x86_64-pc-windows-msvc; do
    export "CC_${system//-/_}=true" "AR_${system//-/_}=$tools/archiver"
    options+=(--target "$system")
    [ ! -d "$(rustc --print target-libdir --target "$system")" ] || continue
    sysroot=$tools/$version-$system
    if [ ! -d "$sysroot/lib/rustlib/$system" ] &&
        ! micromamba create -q -y -p "$sysroot" -c conda-forge "rust-std-$system=$version"; then
        rustup target add "$system"
        continue
    fi
    options+=(--config "target.$system.rustflags = ['--sysroot', '$sysroot']")
done
cargo check --locked --lib --bins --examples --tests "${options[@]}" "$@"

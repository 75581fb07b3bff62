#!/usr/bin/env bash
# tests/features.sh FEATURE...: checks the crate with each of these features alone, and lints it and its
# unit tests without any.
#
# Each is a package of its own beside those of the workspace, with the crate's source as its example. So
# all share the third-party crates that clippy has built, which `cargo check --features` would build
# anew for each feature. A package still gets only the dependencies that its feature names.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
export CARGO_TARGET_DIR
rm -rf "$CARGO_TARGET_DIR/features"
mkdir -p "$CARGO_TARGET_DIR/features"
cd "$CARGO_TARGET_DIR/features"
ln -s "$root"/{mosaik,mosaik-macros,examples,tests,ui-tests,clippy.toml} .
cp "$root/Cargo.lock" .
sed 's|^members = \[|&"alone/*", |' "$root/Cargo.toml" >Cargo.toml

# package NAME DEFAULT_FEATURES FIRST_LINE_TO_DROP: prints the manifest, without targets.
package() {
    mkdir -p "alone/$1"
    sed -e "s/^name = \"mosaik\"/name = \"alone-$1\"/" -e '/^readme/d' \
        -e "s/^default = .*/default = [$2]/" -e "/^$3/,\$d" mosaik/Cargo.toml
    printf '[lints]\nworkspace = true\n'
}
target() {
    printf '[[%s]]\nname = "%s"\npath = "%s"\n%s\n' "$1" "$2" "$root/mosaik/src/lib.rs" "${3-}"
}
examples=()
for feature in "$@"; do
    manifest=$(package "$feature" "\"$feature\"" '\[dev-dependencies\]'
        target example "$feature-alone" 'crate-type = ["lib"]')
    echo "$manifest" >"alone/$feature/Cargo.toml"
    examples+=(--example "$feature-alone")
done
manifest=$(package lib "" '\[dev-dependencies\]'; target example no-features 'crate-type = ["lib"]')
echo "$manifest" >alone/lib/Cargo.toml
manifest=$(package tests "" '\[\[bin\]\]'; target test no-features)
echo "$manifest" >alone/tests/Cargo.toml

workspace=(--workspace --features "$(printf 'mosaik/%s ' "$@")")
cargo check "${workspace[@]}" "${examples[@]}"
cargo clippy "${workspace[@]}" --example no-features --test no-features -- -D warnings

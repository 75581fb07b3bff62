#!/usr/bin/env bash
# Follows the README in an empty package outside the checkout: three processes that count, with mosaik by
# path, by the URL of a git repository, and from the archives of `cargo package`. It also builds the
# program of "Getting started". Compiles everything once: some ten minutes.
set -euo pipefail
checkout=$(git -C "$(dirname "$0")/.." rev-parse --show-toplevel)
folder=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$folder"' EXIT

# Prints the block of the page $1 that contains the text $2.
block() {
    awk -v text="$2" '/^```/ { if (index(block, text)) { printf "%s", block; exit }
                               block = ""; inside = !inside; next }
                      inside { block = block $0 "\n" }' "$checkout/$1"
}

# Writes the manifest and the program $2 of the page $1 into the package.
follow() {
    sed -i '/^\[dependencies\]$/,$d' Cargo.toml
    block "$1" '[dependencies]' >> Cargo.toml
    block "$1" "#[mosaik::main(\"$2" > src/main.rs
}

git clone --quiet "$checkout" "$folder/mosaik"
cd "$folder"
cargo new --quiet counter && cd counter
cp "$checkout/Cargo.lock" .

follow mosaik/docs/getting-started.md getting-started
cargo build
follow README.md counter

count() {
    cargo build
    local processes=() expected=$'count: 1\ncount: 2\ncount: 3'
    : > counts
    for _ in 1 2 3; do
        "${CARGO_TARGET_DIR:-target}/debug/counter" --network "newcomer-$$" >> counts 2>> log &
        processes+=($!)
    done
    for _ in $(seq 100); do
        [ "$(sort counts)" = "$expected" ] && break
        sleep 0.1
    done
    [ "$(sort counts)" = "$expected" ] || { echo "they did not count to three:"; cat counts log; exit 1; }
    kill "${processes[@]}"
    wait
    echo "the README's first program counts, with mosaik $1"
}
export MOSAIK_OFFLINE=true
count "by path"

sed -i "s|{ path = \"../mosaik/mosaik\" }|{ git = \"file://$folder/mosaik\" }|" Cargo.toml
cargo tree --depth 1 > tree
grep --quiet "mosaik v.* (file://" tree
count "from git"

(cd ../mosaik && cargo package -p mosaik-macros -p mosaik)
for archive in "${CARGO_TARGET_DIR:-../mosaik/target}"/package/*.crate; do tar -xf "$archive" -C "$folder"; done
rm -rf "$folder/mosaik"
ls "$folder"/mosaik-{macros-,}[0-9]*/{LICENSE,README.md} > /dev/null
sed -i "s|{ git = [^}]* }|{ path = \"$(echo "$folder"/mosaik-[0-9]*)\" }|" Cargo.toml
printf '[patch.crates-io]\nmosaik-macros.path = "%s"\n' "$folder"/mosaik-macros-[0-9]* >> Cargo.toml
count "from its archives"

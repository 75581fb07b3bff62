#!/usr/bin/env bash
# What a release promises to those who build on it, shown with the releases themselves. From git's
# history, and into target/released/ (third-party crates are built once for all):
#
#   tests/released.sh compile         its examples and tests compile with today's crates
#   tests/released.sh test [FILTER]   its integration tests pass with today's crates, but for those
#                                     that tests/released/COMMIT lists, each with the reason
#   tests/released.sh nodes [OPTION]  its nodes and today's work together; the options are those of
#                                     `faults --scenario rollout`
#   tests/released.sh --of COMMIT ... `compile` or `test` for an older release than the newest, or for `all`
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
cd "$root"
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
built=$CARGO_TARGET_DIR/debug

# Each main that counts as released, the newest last.
RELEASED=(97981d3 6512ee7 94dcfe2f ac8a9715 2764f6c6)

usage() {
    sed -n 's/^#   //p' "$0" >&2
    echo "releases: ${RELEASED[*]}" >&2
    exit 2
}

# A clone may be shallow: then the release is fetched.
has_history() {
    git cat-file -e "$1^{commit}" 2>/dev/null && return
    git fetch --quiet --unshallow 2>/dev/null || true
    git cat-file -e "$1^{commit}" 2>/dev/null
}

# unpack FOLDER COMMIT: the release, below the folder of a new workspace. Cargo knows packages by their
# path in the workspace, and would otherwise mistake them for today's, which share the target directory.
unpack() {
    folder=$CARGO_TARGET_DIR/released/$1
    rm -rf "$folder"
    mkdir -p "$folder/$2"
    git archive "$2" | tar -x -C "$folder/$2"
}

# as_members COMMIT PATH...: makes the release's manifest that of the folder, with these members.
as_members() {
    local commit=$1 list=
    shift
    for path in "$@"; do list+="\"$commit/$path\", "; done
    mv "$folder/$commit"/Cargo.{toml,lock} "$folder/"
    sed -i -e "s|^members = .*|members = [${list%, }]|" -e '/^exclude = /d; /^default-members = /d' \
        -e "s|path = \"|&$commit/|" "$folder/Cargo.toml"
}

# has_one_test_program COMMIT: succeeds if the release's integration tests are all in tests/all.
has_one_test_program() {
    git cat-file -e "$1:tests/all" 2>/dev/null
}

# against_today COMMIT: the release's examples and tests, which depend on today's crate and run today's
# `mosaik` command.
against_today() {
    unpack "$1-today" "$1"
    # With today's profiles and features, third-party crates are not compiled again.
    local manifest=$folder/$1/Cargo.toml tests=$folder/$1/tests/Cargo.toml members=(tests)
    sed -i '/^\[workspace.dependencies\]/,$d' "$manifest"
    sed -n '/^\[workspace.dependencies\]/,$p' Cargo.toml >>"$manifest"
    # But the release's own code needs its own versions of these.
    for crate in postcard x509-cert; do
        sed -i "/^$crate = /d; /^\[workspace.dependencies\]/a $(git show "$1:Cargo.toml" | grep "^$crate = " || echo '#')" "$manifest"
    done
    if has_one_test_program "$1"; then
        sed -i '/^\[dev-dependencies\]/,$d' "$tests"
        sed -n -e '/^\[dev-dependencies\]/a proc-macro2.workspace = true' \
            -e '/^\[dev-dependencies\]/,$p' tests/extended/Cargo.toml >>"$tests"
    else
        tests=$folder/$1/tests/extended/Cargo.toml
        members+=(tests/extended)
    fi
    as_members "$1" examples examples/orderbook "${members[@]}"
    cp Cargo.lock "$folder/"
    # Today's workspace has `pure` from mosaik-macros. Without it, iroh would be compiled again.
    sed -i -e '/^mosaik-macros = /d' \
        -e 's|^blake3 = \(".*"\)|blake3 = { version = \1, features = ["pure"] }|' \
        -e "s|^mosaik = .*|mosaik = { path = \"$root/mosaik\", default-features = false }|" \
        "$folder/Cargo.toml"
    sed -i -e "s|\"[./]*mosaik/src/bin/|\"$root/mosaik/src/bin/|" \
        -e '/^mimalloc/d; /^\[dependencies\]/a mimalloc.workspace = true' "$tests"
    # This flood reaches the quota only on a fast machine. The patch adds to it, and changes no assertion.
    if [ "$1" = 94dcfe2f ]; then patch -s -p1 -d "$folder/$1" <tests/released/gossip-flood.patch; fi
    # This test reads the manifest of the crate, which is today's.
    local platforms=$folder/$1/tests/all/network/platforms.rs
    [ ! -f "$platforms" ] || sed -i "s|env!(\"CARGO_MANIFEST_DIR\")|\"$root\"|" "$platforms"
}

# released_service COMMIT: builds the service of the scenario `rollout` with the release's crate, as
# target/debug/examples/released-service. Today's packages are in the workspace, under another version
# and unbuilt, so that third-party crates have the features with which the tests have built them.
released_service() {
    unpack "$1" "$1"
    ln -s "$root"/{mosaik,mosaik-macros,examples,tests,ui-tests} "$folder/"
    cp Cargo.lock "$folder/"
    sed -e 's|^members = \[|&"service", |' -e "s|^exclude = \[|&\"$1\", |" \
        -e '/^version = \|^mosaik/s|\(version = "=\?\)[^"]*|\1999.0.0|' Cargo.toml >"$folder/Cargo.toml"
    # A workspace holds one version of openraft 0.10, and it must be the release's.
    local raft
    raft=$(sed -n 's/^openraft = [^"]*"\([^"]*\).*/\1/p' "$folder/$1/Cargo.toml")
    sed -i "/^openraft/s/\"=[^\"]*/\"$raft/" "$folder/Cargo.toml"
    mkdir -p "$folder/service/examples"
    cat >"$folder/service/Cargo.toml" <<END
[package]
name = "released-service"
edition.workspace = true

[dependencies]
mosaik = { path = "../$1/mosaik", default-features = false, features = ["main", "prometheus"] }
$(printf '%s.workspace = true\n' anyhow clap serde serde_json tokio)
END
    cat >"$folder/service/examples/released-service.rs" <<END
#[allow(dead_code)]
#[path = "$root/tests/campaigns/src/faults/rollout/node.rs"]
mod node;
#[path = "$root/tests/campaigns/src/faults/rollout/guest.rs"]
mod guest;

fn main() -> std::process::ExitCode {
    if std::env::var("FAULTS_ROLE").is_ok_and(|role| role.contains("RolloutGuest")) {
        return guest::serve_guest();
    }
    node::serve()
}
END
    cat >"$folder/service/examples/released-chain.rs" <<END
#[allow(dead_code)]
#[path = "$root/tests/extended/src/chain.rs"]
mod chain;

#[mosaik::main("chain", offline = true, log = "error")]
async fn main(network: mosaik::Network) -> anyhow::Result<()> {
    chain::serve(&network).await
}
END
    cargo build --manifest-path "$folder/Cargo.toml" --workspace \
        --example released-service --example released-chain
}

# What a release's tests and today's would say of a wrong value differently: --skip for each.
skipped() {
    sed -n 's/^\([a-z0-9_:]\+\) .*/--skip \1/p' "tests/released/$1" 2>/dev/null | tr '\n' ' '
}

commits=("${RELEASED[-1]}")
if [ "${1-}" = --of ]; then
    [[ " all ${RELEASED[*]} " == *" ${2-} "* ]] || usage
    if [ "$2" = all ]; then commits=("${RELEASED[@]}"); else commits=("$2"); fi
    shift 2
fi
[ $# -ge 1 ] || usage
what=$1
shift
for commit in "${commits[@]}"; do
    if ! has_history "$commit"; then
        echo "skipped: this clone does not hold commit $commit, and it cannot be fetched" >&2
        continue
    fi
    case $what:$commit in
    compile:*)
        against_today "$commit"
        cargo check --manifest-path "$folder/Cargo.toml" --workspace --all-targets
        ;;
    test:*)
        against_today "$commit"
        programs=(--workspace --test '*' --no-fail-fast)
        if has_one_test_program "$commit"; then programs=(-p mosaik-tests --test all); fi
        # shellcheck disable=SC2046 # the words of the list are arguments
        cargo test --manifest-path "$folder/Cargo.toml" "${programs[@]}" -- \
            $(skipped "$commit") "$@"
        ;;
    "nodes:${RELEASED[-1]}")
        released_service "$commit"
        # With an example, the features are those of the tests, and nothing is built again.
        cargo build --locked --workspace --bin faults --example hello
        # Three nodes, with each storage and each quorum.
        "$built/faults" --scenario rollout --from "$built/examples/released-service" \
            --seed 8 --runs 4 --jobs 2 --megabytes 1 --guests half "$@"
        RELEASED_NODE=$built/examples/released-chain cargo test --locked --workspace --test extended -- \
            --ignored source_works_with_released_handlers_and_members
        ;;
    *) usage ;;
    esac
done

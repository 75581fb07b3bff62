#!/usr/bin/env bash
# What the last release promises to those who build on it, shown with that release itself. It comes from
# git's history, and is built in target/released/:
#
#   tests/released.sh programs        its examples and the programs of its guide compile with today's
#                                     crates, after the upgrade steps in tests/released/upgrade.patch
#   tests/released.sh nodes [OPTION]  its nodes roll over to today's; the options are those of
#                                     `faults --scenario rollout`
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
cd "$root"
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
built=$CARGO_TARGET_DIR/debug

# The last release: 0.1.5.
RELEASE=9014e6a4

# A clone may be shallow: then the release is fetched.
has_history() {
    git cat-file -e "$RELEASE^{commit}" 2>/dev/null && return
    git fetch --quiet --unshallow 2>/dev/null || true
    git cat-file -e "$RELEASE^{commit}" 2>/dev/null
}

# new_workspace NAME VERSION: an empty folder with today's manifest and lock file. Cargo knows packages by
# their version and their path in the workspace, and would otherwise mistake these for today's, which
# share the target directory.
new_workspace() {
    folder=$CARGO_TARGET_DIR/released/$1
    rm -rf "$folder"
    mkdir -p "$folder"
    cp Cargo.lock "$folder/"
    sed "/^version = \|^mosaik/s|\(version = \"=\?\)[^\"]*|\1$2|" Cargo.toml >"$folder/Cargo.toml"
}

# Today's workspace, in which the release's programs take the place of their successors.
check_programs() {
    local programs=(examples tests/basic/guide tests/extended/guide)
    new_workspace programs 998.0.0
    git ls-files -z mosaik mosaik-macros tests ui-tests "${programs[@]/#/:!}" |
        tar -c --null -T - | tar -xm -C "$folder"
    git archive "$RELEASE" "${programs[@]}" | tar -xm -C "$folder"
    patch -s -p1 -d "$folder" <tests/released/upgrade.patch
    # The guide's tests include the shop, whose state keeps its dates of chrono.
    sed -i '/^\[dev-dependencies\]/a chrono.workspace = true' "$folder/tests/Cargo.toml"

    echo '#![allow(missing_docs)] mod guide;' >"$folder/tests/extended/main.rs"
    cargo check --manifest-path "$folder/Cargo.toml" --workspace \
        --examples --bin orderbook --test guide --test extended
}

# Builds the nodes of the rollouts with the release's crate, as target/debug/examples/released-*. Today's
# packages are in the workspace, unbuilt, so that third-party crates have the features with which the
# tests have built them.
build_released_nodes() {
    new_workspace nodes 999.0.0
    mkdir -p "$folder/$RELEASE" "$folder/service/examples"
    git archive "$RELEASE" | tar -x -C "$folder/$RELEASE"
    ln -s "$root"/{mosaik,mosaik-macros,examples,tests,ui-tests} "$folder/"
    sed -i -e 's|^members = \[|&"service", |' -e "s|^exclude = \[|&\"$RELEASE\", |" "$folder/Cargo.toml"

    # A workspace holds one version of openraft 0.10, and it must be the release's.
    local raft
    raft=$(sed -n 's/^openraft = [^"]*"\([^"]*\).*/\1/p' "$folder/$RELEASE/Cargo.toml")
    sed -i "/^openraft/s/\"=[^\"]*/\"$raft/" "$folder/Cargo.toml"

    cat >"$folder/service/Cargo.toml" <<END
[package]
name = "released-service"
edition.workspace = true

[dependencies]
mosaik = { path = "../$RELEASE/mosaik", default-features = false, features = ["jwt", "main", "prometheus"] }
simulated-tee.path = "../$RELEASE/tests/simulated-tee"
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
    sed -e 's|after\.rs|before.rs|' -e "s|\.\./\.\./\.\./released|$root/tests/released|" \
        tests/extended/src/bin/steps-node.rs >"$folder/service/examples/released-steps.rs"
    cargo build --manifest-path "$folder/Cargo.toml" --workspace \
        --example released-service --example released-chain --example released-steps
}

roll_nodes_over() {
    build_released_nodes
    # With an example, the features are those of the tests, and nothing is built again.
    cargo build --locked --workspace --bin faults --example hello

    # Three nodes, with each storage and each quorum.
    "$built/faults" --scenario rollout --from "$built/examples/released-service" \
        --seed 8 --runs 4 --jobs 2 --megabytes 1 --guests half "$@"
    RELEASED_NODE=$built/examples/released-chain RELEASED_STEPS=$built/examples/released-steps \
        cargo test --locked --workspace --test extended -- --ignored \
        source_works_with_released_handlers_and_members nodes_roll_over_after_the_upgrade_steps
}

case ${1-} in
programs) check=check_programs ;;
nodes) check=roll_nodes_over ;;
*)
    sed -n 's/^#   //p' "$0" >&2
    exit 2
    ;;
esac
shift

if has_history; then
    "$check" "$@"
else
    echo "skipped: this clone does not hold commit $RELEASE, and it cannot be fetched" >&2
fi

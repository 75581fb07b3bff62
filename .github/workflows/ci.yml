name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    name: ${{ matrix.check }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        check:
          - run
          - full docs dependencies features
          - full systems newest
          - full long
          - full faults postgres
          - full costs
          - full guide
          - full upgrade
    env:
      CARGO_TARGET_DIR: ${{ github.workspace }}/target
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests/released.sh builds the last release
          persist-credentials: false

      # Clippy's lints and the compiler's messages in ui-tests/ depend on the version.
      - name: Install Rust
        run: |
          rustup toolchain install 1.100.1 --profile minimal --component rustfmt,clippy
          rustup default 1.100.1

      # Jobs build with different features, so each has a cache of its own. Only main writes them.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.check }}
          save-if: ${{ github.ref == 'refs/heads/main' }}

      - uses: actions/setup-node@v6
        with:
          node-version: 26

      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none

      # The scripts can install packages only as root. The runner already has gcc and Chromium.
      # Ubuntu restricts the user namespaces in which tests build their networks.
      - name: Prepare the runner
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq iproute2 nftables postgresql python3-venv valgrind
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0

      - run: .ci/${{ matrix.check }}

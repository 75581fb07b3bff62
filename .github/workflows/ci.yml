name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests/released.sh builds earlier releases
          persist-credentials: false

      # Clippy's lints and the compiler's messages in ui-tests/ depend on the version.
      - name: Install Rust
        run: |
          rustup toolchain install 1.95.0 --profile minimal --component rustfmt,clippy
          rustup default 1.95.0

      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none

      # .ci/run can install packages only as root. The runner already has gcc, npm and Chromium.
      # Ubuntu restricts the user namespaces in which tests build their networks.
      - name: Prepare the runner
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq iproute2 nftables python3-venv
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0

      - run: .ci/run

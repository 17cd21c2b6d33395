# Runs the README's two commands on real ARM Linux and macOS machines. The jobs `arm` and `macos` of
# .ci/jobs.toml can only emulate the first, and type-check for the second.
name: platforms
on:
  pull_request:
  push:
    branches: [main]
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
env:
  # The oldest version that we support: `rust-version` in Cargo.toml.
  RUSTUP_TOOLCHAIN: 1.100.1
jobs:
  try-it:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-26.04-arm, macos-26]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo run --bin detsim
      # One of the tests compares trace hashes with those that were recorded on x86-64.
      - run: cargo test --workspace --no-fail-fast

# The steps are in `cargo xtask`, so that they also run on your machine. See docs/internals/ci.md.
name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@d915a31d3cb64096b97269d1c7dd6373c82e7d31 # v1
        with:
          toolchain: 1.100.1
          components: clippy, rustfmt
      # For the toolchains that are newer than the system's.
      - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
      - if: runner.os == 'Linux'
        run: sudo env "PATH=$PATH" "HOME=$HOME" CI=true bash .ci/run
      # Most other steps need Linux.
      - if: runner.os != 'Linux'
        run: eval "$(cargo xtask ci --missing)" && cargo xtask ci

  client:
    strategy:
      matrix:
        features: [driver, "dns-srv,sasl,tls"]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@d915a31d3cb64096b97269d1c7dd6373c82e7d31 # v1
        with:
          toolchain: 1.100.1
      - run: cargo check --package roo-client --features ${{ matrix.features }}

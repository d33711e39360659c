# The steps are in `cargo xtask`, so that they also run on your machine. See docs/internals/ci.md.
name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: 0

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@e97e2d8cc328f1b50210efc529dca0028893a2d9 # v1
        with:
          toolchain: 1.95.0
          components: clippy, rustfmt
      - if: runner.os == 'Linux'
        run: sudo env "PATH=$PATH" "HOME=$HOME" CI=true bash .ci/run
      # Most other steps need Linux.
      - if: runner.os != 'Linux'
        run: cargo xtask ci

  client:
    strategy:
      matrix:
        include:
          - { rust: 1.85.0, features: driver }
          - { rust: 1.89.0, features: "dns-srv,sasl,tls" }
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@e97e2d8cc328f1b50210efc529dca0028893a2d9 # v1
        with:
          toolchain: ${{ matrix.rust }}
      - run: cargo check --package roo-client --features ${{ matrix.features }}

# The checks that take too long for every change. See docs/internals/ci.md.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all:
    runs-on: ubuntu-24.04
    # Debian with micromamba. The tests create network namespaces and containers.
    container:
      image: mambaorg/micromamba:2-debian12
      options: --privileged --user root --init
    timeout-minutes: 360
    steps:
      - run: apt-get update && apt-get install --yes curl git
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: dtolnay/rust-toolchain@e97e2d8cc328f1b50210efc529dca0028893a2d9 # v1
        with:
          toolchain: 1.95.0
          components: clippy, rustfmt
      # This installs the tools, and calls `cargo xtask ci --all`.
      - run: bash .ci/run --all

  instructions:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@e97e2d8cc328f1b50210efc529dca0028893a2d9 # v1
        with:
          toolchain: 1.95.0
      - run: sudo apt-get update && sudo apt-get install --yes valgrind
      - run: cargo xtask instructions

# A tag publishes a release. Started by hand, this only builds and tests the files.
# docs/internals/release.md lists the secrets and the steps before the first release.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
  workflow_dispatch:

permissions:
  contents: read

concurrency: release

env:
  RELEASE_REGISTRY: ghcr.io/${{ github.repository_owner }}

jobs:
  tag:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@d915a31d3cb64096b97269d1c7dd6373c82e7d31 # v1
        with:
          toolchain: 1.100.1
      - if: github.event_name == 'push'
        run: cargo xtask check-tag "$GITHUB_REF_NAME"

  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@d915a31d3cb64096b97269d1c7dd6373c82e7d31 # v1
        with:
          toolchain: 1.100.1
      - run: cargo install --locked cargo-deny@0.22.3
      - run: cargo deny --all-features check advisories

  test:
    needs: tag
    uses: ./.github/workflows/test.yml

  linux:
    needs: tag
    strategy:
      matrix:
        include:
          # Without a list, all parts are built, including those that are the same on every platform.
          - runner: ubuntu-24.04
          - runner: ubuntu-24.04-arm
            parts: archive debian image packages
    name: ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The same system as in the Dockerfile. The tests of the package and the image start containers.
    container:
      image: rust:1.100-bookworm
      # nightly.yml says why they need the host's control groups.
      options: --privileged --cgroupns=host
    env:
      # In the container, the checkout belongs to another user.
      GIT_CONFIG_COUNT: 1
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - if: ${{ !matrix.parts }}
        uses: azure/setup-helm@2f5e7bc67f1f9972ab16657bb795f36d8f04de0e # v5.1.0
      # For the toolchains that are newer than the system's.
      - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
      - run: echo "$HOME/.rookeeper-tools/bin" >>"$GITHUB_PATH"
      - run: cargo xtask release --install-tools --check ${{ matrix.parts }}
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: files-${{ matrix.runner }}
          path: |
            target/release-files
            !target/release-files/SHA256SUMS
          if-no-files-found: error
      - if: ${{ !matrix.parts }}
        uses: actions/upload-pages-artifact@184611a949513b20f61dfa428290541c8711cfdf # v5.0.1
        with:
          path: target/book

  macos:
    needs: tag
    runs-on: macos-15
    timeout-minutes: 120
    env:
      # Maven would prefer the runner's older Java to the one in PATH.
      JAVA_HOME: ""
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@d915a31d3cb64096b97269d1c7dd6373c82e7d31 # v1
        with:
          toolchain: 1.100.1
      # For the toolchains that are newer than the system's.
      - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
      - run: echo "$HOME/.rookeeper-tools/bin" >>"$GITHUB_PATH"
      - run: cargo xtask release --install-tools --check archive packages
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: files-macos
          path: |
            target/release-files
            !target/release-files/SHA256SUMS
          if-no-files-found: error

  # If a step fails, run the job again: each step skips or replaces what it has published.
  publish:
    if: github.event_name == 'push'
    needs: [advisories, test, linux, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release
    permissions:
      contents: write
      packages: write
      attestations: write
      # For signatures and trusted publishing.
      id-token: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@d915a31d3cb64096b97269d1c7dd6373c82e7d31 # v1
        with:
          toolchain: 1.100.1
      - uses: azure/setup-helm@2f5e7bc67f1f9972ab16657bb795f36d8f04de0e # v5.1.0
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          pattern: files-*
          merge-multiple: true
          path: target/release-files
      - uses: docker/login-action@8aa5831fb8d48d8f76594c7ddde61ae58019f550 # v4.8.0
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - uses: actions/attest-build-provenance@4d101475d8b20a2381f78447822ac1eab6504dd8 # v4.2.2
        with:
          subject-path: target/release-files/*
      - run: cargo xtask publish image
      - run: cargo xtask publish chart
      - name: Look up the digests of the image and the chart
        id: published
        shell: bash
        run: |
          registry=${RELEASE_REGISTRY,,}
          digest() { skopeo inspect --raw "docker://$registry/$1:${GITHUB_REF_NAME#v}" | sha256sum | cut -c-64; }
          image=$(digest rookeeper)
          chart=$(digest charts/rookeeper)
          printf '%s\n' "registry=$registry" "image=sha256:$image" "chart=sha256:$chart" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@4d101475d8b20a2381f78447822ac1eab6504dd8 # v4.2.2
        with:
          subject-name: ${{ steps.published.outputs.registry }}/rookeeper
          subject-digest: ${{ steps.published.outputs.image }}
          push-to-registry: true
          create-storage-record: false
      - uses: actions/attest-build-provenance@4d101475d8b20a2381f78447822ac1eab6504dd8 # v4.2.2
        with:
          subject-name: ${{ steps.published.outputs.registry }}/charts/rookeeper
          subject-digest: ${{ steps.published.outputs.chart }}
          push-to-registry: true
          create-storage-record: false
      - uses: rust-lang/crates-io-auth-action@3268eb413133e2960fa4ae0e963ca76380c54cd9 # v1.0.6
        id: crates
      - run: cargo xtask publish crates
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.crates.outputs.token }}
      - run: cargo xtask publish wheels
      - run: cargo xtask publish files
        env:
          GH_TOKEN: ${{ github.token }}
      # This is the last step, because Maven Central rejects a second upload.
      - run: cargo xtask publish java
        env:
          CENTRAL_USERNAME: ${{ secrets.CENTRAL_USERNAME }}
          CENTRAL_PASSWORD: ${{ secrets.CENTRAL_PASSWORD }}
          MAVEN_GPG_KEY: ${{ secrets.MAVEN_GPG_KEY }}
          MAVEN_GPG_PASSPHRASE: ${{ secrets.MAVEN_GPG_PASSPHRASE }}

  book:
    needs: publish
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@368f82528645a54fb793d4d04e342629a3f51346 # v5.0.1

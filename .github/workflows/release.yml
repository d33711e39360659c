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
  CARGO_INCREMENTAL: 0
  RELEASE_REGISTRY: ghcr.io/${{ github.repository_owner }}

jobs:
  tag:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@e97e2d8cc328f1b50210efc529dca0028893a2d9 # v1
        with:
          toolchain: 1.95.0
      - if: github.event_name == 'push'
        run: cargo xtask check-tag "$GITHUB_REF_NAME"

  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@e97e2d8cc328f1b50210efc529dca0028893a2d9 # v1
        with:
          toolchain: 1.95.0
      - run: cargo install --locked cargo-deny@0.19.0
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
      image: rust:1.95-bookworm
      options: --privileged
    env:
      # In the container, the checkout belongs to another user.
      GIT_CONFIG_COUNT: 1
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - if: ${{ !matrix.parts }}
        uses: azure/setup-helm@1a275c3b69536ee54be43f2070a358922e12c8d4 # v4.3.1
      - run: cargo xtask release --install-tools --check ${{ matrix.parts }}
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: files-${{ matrix.runner }}
          path: |
            target/release-files
            !target/release-files/SHA256SUMS
          if-no-files-found: error
      - if: ${{ !matrix.parts }}
        uses: actions/upload-pages-artifact@7b1f4a764d45c48632c6b24a0339c27f5614fb0b # v4.0.0
        with:
          path: target/book

  macos:
    needs: tag
    runs-on: macos-15
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@e97e2d8cc328f1b50210efc529dca0028893a2d9 # v1
        with:
          toolchain: 1.95.0
      - run: cargo xtask release --check archive packages
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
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
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: dtolnay/rust-toolchain@e97e2d8cc328f1b50210efc529dca0028893a2d9 # v1
        with:
          toolchain: 1.95.0
      - uses: azure/setup-helm@1a275c3b69536ee54be43f2070a358922e12c8d4 # v4.3.1
      - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0 # v5.0.0
        with:
          pattern: files-*
          merge-multiple: true
          path: target/release-files
      - uses: docker/login-action@c94ce9fb468520275223c153574b00df6fe4bcc9 # v3.7.0
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - uses: actions/attest-build-provenance@96278af6caaf10aea03fd8d33a09a777ca52d62f # v3.2.0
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
      - uses: actions/attest-build-provenance@96278af6caaf10aea03fd8d33a09a777ca52d62f # v3.2.0
        with:
          subject-name: ${{ steps.published.outputs.registry }}/rookeeper
          subject-digest: ${{ steps.published.outputs.image }}
          push-to-registry: true
          create-storage-record: false
      - uses: actions/attest-build-provenance@96278af6caaf10aea03fd8d33a09a777ca52d62f # v3.2.0
        with:
          subject-name: ${{ steps.published.outputs.registry }}/charts/rookeeper
          subject-digest: ${{ steps.published.outputs.chart }}
          push-to-registry: true
          create-storage-record: false
      - uses: rust-lang/crates-io-auth-action@c6f97d42243bad5fab37ca0427f495c86d5b1a18 # v1.0.5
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
      - uses: actions/deploy-pages@d6db90164ac5ed86f2b6aed7e0febac5b3c0c03e # v4.0.5

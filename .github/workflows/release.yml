# A tag such as v0.2.0 publishes the packages, the image and the chart. See docs/contributing/releasing.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

concurrency: release-${{ github.ref }}

env:
  RUST: "1.100"
  REPOSITORY: ghcr.io/${{ github.repository }}

jobs:
  # What would stop `publish` fails here, before the long builds.
  check:
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: read
    outputs:
      is-new: ${{ steps.release.outputs.is-new }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUST" --profile minimal && rustup default "$RUST"
      - run: cargo xtask publish --check --repository "$REPOSITORY" --tag "$GITHUB_REF_NAME"
      - name: The changelog has a section for this version
        run: grep --line-regexp --fixed-strings "## ${GITHUB_REF_NAME#v}" CHANGELOG.md
      - name: The runner has the tools, and the registry accepts the token
        run: |
          skopeo --version
          helm version
          echo "$TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
        env:
          TOKEN: ${{ github.token }}
      # SHA256SUMS is uploaded last. A release that has it is complete, and its files must not change.
      - id: release
        run: |
          assets=$(gh api --paginate "repos/$GITHUB_REPOSITORY/releases" \
            --jq '.[] | select(.tag_name == env.GITHUB_REF_NAME and (.draft | not)) | .assets[].name')
          grep --line-regexp SHA256SUMS <<<"$assets" || echo is-new=true >>"$GITHUB_OUTPUT"
        env:
          GH_TOKEN: ${{ github.token }}
      - name: The release can still get its files
        if: steps.release.outputs.is-new
        run: .github/workflows/require-open-release.sh
        env:
          GH_TOKEN: ${{ github.token }}

  test:
    needs: check
    if: needs.check.outputs.is-new
    uses: ./.github/workflows/ci.yml

  linux:
    needs: check
    if: needs.check.outputs.is-new
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, target: x86_64-unknown-linux-gnu }
          - { runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-gnu }
    runs-on: ${{ matrix.runner }}
    # Ubuntu 22.04, because a binary needs the glibc that it was built with.
    container: buildpack-deps:jammy
    env:
      CARGO_HOME: /usr/local/cargo
      RUSTUP_HOME: /usr/local/rustup
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # Git rejects a checkout that belongs to another user, and the binary names its commit.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: |
          curl --proto =https --fail --silent --show-error --output /tmp/rustup.sh https://sh.rustup.rs
          sh /tmp/rustup.sh -y --no-modify-path --profile minimal --default-toolchain "$RUST"
          echo "$CARGO_HOME/bin" >>"$GITHUB_PATH"
      - run: cargo build --locked --release --package coffer --features all-providers,pkcs11
      - run: target/release/coffer demo --once
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: target/release/coffer
          if-no-files-found: error
          overwrite: true

  # No test runs on these platforms. A build that fails is left out of the release, and does not stop it.
  clients:
    needs: check
    if: needs.check.outputs.is-new
    continue-on-error: true
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: macos-15-intel, target: x86_64-apple-darwin }
          - { runner: macos-15, target: aarch64-apple-darwin }
          - { runner: ubuntu-24.04, target: x86_64-pc-windows-gnu }
    runs-on: ${{ matrix.runner }}
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - if: contains(matrix.target, 'windows')
        run: sudo apt-get update && sudo apt-get install --yes gcc-mingw-w64-x86-64 nasm
      - run: rustup toolchain install "$RUST" --profile minimal --target "$TARGET"
      - run: cargo "+$RUST" build --locked --release --package coffer --features all-providers,pkcs11 --target "$TARGET"
      - if: contains(matrix.target, 'darwin')
        run: '"target/$TARGET/release/coffer" version'
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: |
            target/${{ matrix.target }}/release/coffer
            target/${{ matrix.target }}/release/coffer.exe
          if-no-files-found: error
          overwrite: true

  packages:
    needs: [linux, clients]
    if: ${{ !cancelled() && needs.linux.result == 'success' }}
    runs-on: ubuntu-24.04
    # The image gets this system's libraries.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # Git rejects a checkout that belongs to another user, and the packages need the commit's time.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: |
          apt-get update
          apt-get install --yes --no-install-recommends libc6 libgcc-s1 libc6-arm64-cross libgcc-s1-arm64-cross qemu-user
      - uses: actions/download-artifact@v8
        with:
          pattern: "*-*-*"
          path: target/binaries
      - run: |
          chmod +x target/binaries/*/coffer
          cargo xtask dist --out target/packages --binary target/binaries/*/coffer* \
            --url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: target/packages
          if-no-files-found: error
          overwrite: true

  publish:
    needs: [test, packages]
    if: ${{ !cancelled() && needs.test.result == 'success' && needs.packages.result == 'success' }}
    # This runner has Docker's client, skopeo, Helm and gh.
    runs-on: ubuntu-24.04
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    env:
      # A private repository has attestations only with GitHub Enterprise Cloud.
      ATTEST: ${{ vars.ATTEST || !github.event.repository.private }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: target/packages
      - run: rustup toolchain install "$RUST" --profile minimal && rustup default "$RUST"
      # skopeo, Helm and actions/attest all read Docker's credentials.
      - run: echo "$TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
        env:
          TOKEN: ${{ github.token }}
      # Somebody may have published the release during the builds, and an image cannot be taken back.
      - name: The release can still get its files
        run: .github/workflows/require-open-release.sh
        env:
          GH_TOKEN: ${{ github.token }}
      - id: pushed
        run: |
          cargo xtask publish --packages target/packages --repository "$REPOSITORY" --tag "$GITHUB_REF_NAME" \
            --outputs "$GITHUB_OUTPUT"
      - if: env.ATTEST == 'true'
        uses: actions/attest@v4
        with:
          subject-checksums: target/packages/SHA256SUMS
      - if: env.ATTEST == 'true'
        uses: actions/attest@v4
        with:
          subject-name: ${{ steps.pushed.outputs.image }}
          subject-digest: ${{ steps.pushed.outputs.image-digest }}
          push-to-registry: true
          create-storage-record: false
      - if: env.ATTEST == 'true'
        uses: actions/attest@v4
        with:
          subject-name: ${{ steps.pushed.outputs.chart }}
          subject-digest: ${{ steps.pushed.outputs.chart-digest }}
          push-to-registry: true
          create-storage-record: false
      # The release exists already if the tag was created on its page, or if this job is repeated.
      - run: |
          gh release view "$GITHUB_REF_NAME" >/dev/null ||
            gh release create "$GITHUB_REF_NAME" --draft --verify-tag --prerelease="$PRERELEASE" --notes "$NOTES"
          find target/packages -type f ! -name SHA256SUMS -exec gh release upload "$GITHUB_REF_NAME" --clobber {} +
          gh release upload "$GITHUB_REF_NAME" --clobber target/packages/SHA256SUMS
          gh release edit "$GITHUB_REF_NAME" --draft=false
        env:
          GH_TOKEN: ${{ github.token }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
          NOTES: |
            ```sh
            ${{ steps.pushed.outputs.install }}
            ```

            The image is `${{ steps.pushed.outputs.image }}@${{ steps.pushed.outputs.image-digest }}`.
            Read the [changelog](${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}/CHANGELOG.md) before you upgrade.

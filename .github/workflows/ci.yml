# Runs both tiers of the tests for pull requests, for main, and before a release.
name: ci

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      # peers/install.py unpacks packages of Debian 12.
      image: rust:1.100-bookworm
      # The tests mount file systems and keep volumes in /dev/shm. Without an init, a killed process stays a zombie.
      options: --privileged --shm-size=1g --init
    env:
      # No later run uses this build.
      CARGO_INCREMENTAL: "0"
      COFFER_PEERS: /var/cache/coffer-peers
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # Git rejects a checkout that belongs to another user, here the runner's.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install --yes --no-install-recommends iproute2 zstd
      # Debian's Python is older than the one in .python-version.
      - uses: astral-sh/setup-uv@v7
        with:
          activate-environment: true
      - run: rustup component add clippy rustfmt
      # Some peers are unpacked with only the libraries that the system lacks, so the key includes this file.
      - uses: actions/cache@v5
        with:
          path: ${{ env.COFFER_PEERS }}
          key: peers-${{ hashFiles('.github/workflows/ci.yml', 'peers/install.py', 'peers/go/**') }}
      - run: .ci/run

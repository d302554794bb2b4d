# Runs the long suites, and checks the dependencies for advisories, which appear without any commit.
name: weekly

on:
  schedule:
    - cron: "23 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.100-bookworm
    env:
      COFFER_PEERS: /var/cache/coffer-peers
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # Debian's Python is older than the one in .python-version.
      - uses: astral-sh/setup-uv@v7
        with:
          activate-environment: true
      - run: python3 peers/install.py cargo-deny && "$COFFER_PEERS/bin/cargo-deny" --locked check advisories

  # CI builds with all features. The README's commands use the default ones.
  readme:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      options: --privileged --shm-size=1g --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: cargo quick demo --once && cargo xtask test

  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # A test compares this list with xtask/src/suites/catalog.rs.
        suite:
          - backup
          - cel
          - clients
          - coffer-node
          - collector
          - delivery
          - differential
          - dr
          - envtest
          - etcd
          - features
          - fuzz --minutes 5
          - gitops
          - install
          - keys
          - kms
          - kubernetes
          - kubernetes --alone
          - kubernetes --json
          - linearizability
          - long
          - node
          - operator
          - outages
          - packages
          - providers
          - restart
          - rotate
          - seeds
          - simulation
          - switch
          - templates
          - trace
          - upgrade
          - vault
          - witnesses
    container:
      # The same container as in ci.yml, whose cache of the peers this job reads.
      image: rust:1.100-bookworm
      options: --privileged --shm-size=1g --init
      # containerd keeps its overlays in the temporary folder, so that folder cannot be on the container's own overlay.
      volumes:
        - /tmp
    env:
      CARGO_INCREMENTAL: "0"
      COFFER_PEERS: /var/cache/coffer-peers
    steps:
      - uses: actions/checkout@v7
        with:
          # The suite `upgrade` builds the last release.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install --yes --no-install-recommends iproute2 iptables zstd
      # Debian's Python is older than the one in .python-version.
      - uses: astral-sh/setup-uv@v7
        with:
          activate-environment: true
      - if: matrix.suite == 'clients'
        run: apt-get install --yes --no-install-recommends maven
      - if: matrix.suite == 'clients'
        uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      - if: matrix.suite == 'packages'
        run: |
          apt-get install --yes --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user gcc-mingw-w64-x86-64 nasm
          rustup target add aarch64-unknown-linux-gnu
      - run: rustup component add clippy
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache/restore@v5
        with:
          path: ${{ env.COFFER_PEERS }}
          key: peers-${{ hashFiles('.github/workflows/ci.yml', 'peers/install.py', 'peers/go/**') }}
      # runc needs the controllers of cgroup v2, and only a cgroup without processes can pass them to its children.
      # From then on, Docker starts each step in the cgroup of the container's first process.
      - name: Let runc create cgroups in this container
        run: |
          cd /sys/fs/cgroup
          mkdir job
          processes=$(cat cgroup.procs)
          for process in $processes; do
            echo "$process" >job/cgroup.procs || test ! -e "/proc/$process"
          done
          read -r controllers <cgroup.controllers
          for controller in $controllers; do
            echo "+$controller" >cgroup.subtree_control
          done
      - run: cargo xtask conformance ${{ matrix.suite }}
      - if: ${{ !cancelled() }}
        run: mkdir record && git ls-files --modified --others xtask/results | xargs -r cp -t record
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: record ${{ matrix.suite }}
          path: record

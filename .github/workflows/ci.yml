name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    strategy:
      fail-fast: false
      matrix:
        command: [.ci/run, ci/full client_suites, ci/full security_suites, ci/full operator_suites, ci/full seeds]
    timeout-minutes: 120
    runs-on: ubuntu-24.04
    container:
      image: "rust:1.100-bookworm"
      # The tests create namespaces and mount overlays, whose upper directory cannot be on the overlay of the container.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: actions/cache@v5
        with:
          key: build-${{ strategy.job-index }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.github/workflows/ci.yml', '.github/actions/**') }}
          path: |
            ~/.cache/highwater-ci/compiler
            ~/.cache/highwater-ci/target
      - uses: ./.github/actions/toolchains
      - run: ${{ matrix.command }}

  # The other tests need Linux: they read /proc, or create namespaces.
  macos:
    timeout-minutes: 90
    runs-on: macos-15
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: brew install rocksdb zstd openssl@3
      - run: ./test -p highwater-record -p highwater-real-runtime -p highwater-tests -p highwater-node -p highwater-testkit
      - run: ./test -p highwater --test cli end_to_end
      - run: ./run --help

  advisories:
    timeout-minutes: 15
    runs-on: ubuntu-24.04
    container: "rust:1.100-bookworm"
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: ci/deny advisories

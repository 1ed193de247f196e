# The gate, with one job for each part. See "Workflows" in CONTRIBUTING.md.
name: ci
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  gate:
    strategy:
      fail-fast: false
      matrix:
        part: [quick, rust, kafka, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      # The system tests create namespaces.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v6
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/setup
        with: {cache: '${{ matrix.part }}'}
      - run: .ci/run ${{ matrix.part }}
      - if: matrix.part == 'rust'
        run: PATH=$PWD/target/tools/bin:$PATH target/debug/xtask advisories --fetch
      - if: failure()
        uses: ./.github/actions/logs
        with: {name: '${{ matrix.part }}'}
  # The library's core, its typed API and its examples.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - run: rustup default 1.100
      - run: cargo test --locked -p quorate-core -p quorate-driver -p quorate-app
      - run: cargo test --locked -p quorate-node --doc
      - run: 'ulimit -n 4096 && cargo test --locked -p quorate-node --test node app::'
      - run: cargo test --locked -p kv -p counters

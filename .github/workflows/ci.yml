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
      image: rust:1.95-bookworm
      # The system tests create namespaces, and keep data in /dev/shm.
      options: --init --privileged --shm-size 8g
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/setup
      - run: .ci/run ${{ matrix.part }}

# The release suite, with one job for each part.
name: release-suite
on:
  workflow_call:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  part:
    strategy:
      fail-fast: false
      matrix:
        part: [code, cluster]
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --ulimit nofile=65536
    steps:
      - uses: actions/checkout@v6
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/setup
        with: {cache: suites}
      - run: .ci/suite release ${{ matrix.part }}
        timeout-minutes: 240
      - if: failure()
        uses: ./.github/actions/logs
        with: {name: 'release-${{ matrix.part }}'}

# The release suite, and a search with new seeds.
name: nightly
on:
  schedule:
    - cron: 17 1 * * *
  workflow_dispatch:
permissions:
  contents: read
jobs:
  release:
    uses: ./.github/workflows/release-suite.yml
  search:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --ulimit nofile=65536
    steps:
      - uses: actions/checkout@v6
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/setup
        with: {cache: suites}
      # When each test last started, and the inputs that the fuzzer has kept.
      - id: history
        uses: actions/cache/restore@v5
        with:
          path: |
            target/suites/search/started.json
            target/fuzz/corpus
          key: search-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: search-
      # A hosted job ends after six hours.
      - run: .ci/suite search --minutes 270
        timeout-minutes: 345
      - if: always()
        uses: actions/cache/save@v5
        with:
          path: |
            target/suites/search/started.json
            target/fuzz/corpus
          key: ${{ steps.history.outputs.cache-primary-key }}
      - if: failure()
        uses: ./.github/actions/logs
        with: {name: search}

# The nightly suite, in groups because a hosted job ends after six hours.
name: nightly
on:
  schedule:
    - cron: 17 1 * * *
  workflow_dispatch:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      groups: ${{ steps.list.outputs.groups }}
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - id: list
        run: echo "groups=$(.ci/nightly --groups)" >>"$GITHUB_OUTPUT"
  check:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        group: ${{ fromJSON(needs.list.outputs.groups) }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      options: --init --privileged --ulimit nofile=65536
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/setup
      - run: .ci/nightly ${{ matrix.group }}
        timeout-minutes: 345
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.group }}
          path: |
            target/nightly
            target/system/**/*.log
            target/system/**/*.txt
            target/kill-loop/**/*.log
            target/fuzz/found

# Builds the files and the image of a tag such as v1.2.3, and drafts its release. It publishes nothing.
name: release
on:
  push:
    tags: ['v*']
permissions:
  contents: read
jobs:
  gate:
    uses: ./.github/workflows/ci.yml
  suite:
    uses: ./.github/workflows/release-suite.yml
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container:
      # The packages need at least this system's C library, so it is the oldest that they support.
      image: rust:1.100-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: ./.github/actions/setup
        with: {cache: release}
      - run: .ci/release build "$GITHUB_REF_NAME"
        env:
          DEBFULLNAME: ${{ github.repository_owner }}
          DEBEMAIL: ${{ vars.DEBEMAIL || 'root@localhost' }}
          # Overlay storage does not work on a container's own overlay.
          STORAGE_DRIVER: vfs
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/dist
          if-no-files-found: error
  draft:
    needs: [gate, suite, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v8
        with: {pattern: ubuntu-*, path: target/dist, merge-multiple: true}
      - run: cargo install --locked mdbook@0.5.2 && .ci/book
      - run: .ci/release assemble "$GITHUB_REF_NAME"
      - run: .ci/release draft "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}

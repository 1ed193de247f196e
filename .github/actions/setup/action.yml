name: Set up
description: Adds what the scripts in .ci expect to Rust's Debian image
inputs:
  cache: {description: Jobs with the same value share their compiled dependencies, required: true}
runs:
  using: composite
  steps:
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: |
        git config --system --add safe.directory "$GITHUB_WORKSPACE"
        git config --system --add safe.directory "$GITHUB_WORKSPACE/.git"
      shell: bash
    - uses: actions/setup-go@v6
      with: {go-version-file: xtask/porcupine/go.mod, cache: false}
    - uses: actions/setup-node@v6
      with: {node-version-file: xtask/page-lint/package.json}
    - uses: actions/setup-java@v5
      with: {distribution: temurin, java-version: 25}
    - uses: mamba-org/setup-micromamba@v3
      with: {init-shell: none}
    - run: .ci/compilers /opt/compilers && echo /opt/compilers/bin >>"$GITHUB_PATH"
      shell: bash
    # It keeps the downloads and the third-party crates, but none of ours.
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: ${{ inputs.cache }}
        cache-directories: kafka

name: Set up
description: Adds what the scripts in .ci expect to Rust's Debian image
runs:
  using: composite
  steps:
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: |
        git config --system --add safe.directory "$GITHUB_WORKSPACE"
        git config --system --add safe.directory "$GITHUB_WORKSPACE/.git"
      shell: bash
    - uses: actions/setup-go@v5
      with: {go-version-file: xtask/porcupine/go.mod, cache: false}
    - uses: actions/setup-node@v4
      with: {node-version: 22}
    - uses: mamba-org/setup-micromamba@v2
      with: {init-shell: none}

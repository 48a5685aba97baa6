# Everything that is checked is in `.ci/run`, so that a contributor can run the same checks.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    # A part takes at most 45 minutes. The rest is for compiling the dependencies.
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        # A change runs the quick tier, and the night every part of xtask/src/parts.rs.
        part: >-
          ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request') && '["quick"]'
          || '["quick", "faults", "cluster", "builds", "rollouts", "services", "data", "upgrade", "vm", "simulation", "rest"]') }}
    # The tests need Debian 12, and root with the rights to mount and to create control groups.
    container:
      image: rust:1-bookworm
      options: --privileged --cgroupns=host --init
      volumes:
        - /dev:/dev
        # The container's own overlay file system cannot hold the overlays that tests create.
        - /tmp:/tmp
    steps:
      - uses: actions/checkout@v4
        with:
          # The full tier builds version 0.2.0 from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Prepare
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - name: Test
        run: .ci/run --full ${{ matrix.part }}

  # A new advisory is not the fault of a change, so it does not block pull requests.
  advisories:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup update stable
      - run: cargo xtask advisories

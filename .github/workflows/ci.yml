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
    timeout-minutes: 300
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
          # The full tier builds version 0.1.0 from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Prepare
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - name: Quick tier
        if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: .ci/run
      - name: Full tier
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: .ci/run --full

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

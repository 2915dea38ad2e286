# Runs the tests that are too slow for every change: real engines, full sweeps, the race detector and Spin.
name: slow
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    container:
      image: golang:1-bookworm
      options: --init --shm-size 1g # The tests kill processes, and run many PostgreSQL servers.
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        target: [interop, test-long, model]
    env:
      COMPACTOR_INSTALL_PACKAGES: "1"
      GOTOOLCHAIN: auto # At least the toolchain in go.mod.
    steps:
      - uses: actions/checkout@v4
      - name: Trust the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Test
        run: make ${{ matrix.target }}

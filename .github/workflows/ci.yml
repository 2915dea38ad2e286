# Runs .ci/run: all checks, and the tests against real servers.
name: ci
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-24.04
    # The linters and integration tests need Debian packages.
    container:
      image: golang:1-bookworm
      options: --init --shm-size 1g # The tests kill processes, and run many PostgreSQL servers.
    timeout-minutes: 90
    env:
      COMPACTOR_INSTALL_PACKAGES: "1"
      GOCACHE: /root/.cache/go-build
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          path: |
            /var/cache/compactor
            /go/pkg/mod
            /root/.cache/go-build
          key: ci-${{ runner.arch }}-${{ hashFiles('scripts/*.sh', '**/go.sum') }}
          restore-keys: ci-${{ runner.arch }}-
      - name: Trust the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Test
        run: .ci/run
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - name: Test
        run: make test-short
  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - name: Lint the Dockerfile
        run: make image IMAGE_FLAGS=--check
      - name: Build and run the image
        run: make image IMAGE=compactor:ci && docker run --rm --read-only compactor:ci version

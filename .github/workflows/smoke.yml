# Tests the compactor binary end to end, including against a real Lakekeeper.
name: smoke
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  schedule:
    - cron: "41 4 * * *"
permissions:
  contents: read
jobs:
  lakekeeper-minio:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        credentials: [own, vended, remote-signing]
    env:
      COMPOSE_FILE: configs/compose/lakekeeper-minio.yaml
      # Without STS, Lakekeeper signs requests instead of vending credentials.
      SMOKE_STS_ENABLED: ${{ matrix.credentials != 'remote-signing' }}
      # With empty keys, the catalog provides access to the object store.
      SMOKE_S3_ACCESS_KEY_ID: ${{ matrix.credentials == 'own' && 'compactor' || '' }}
      SMOKE_S3_SECRET_ACCESS_KEY: ${{ matrix.credentials == 'own' && 'compactor-secret' || '' }}
    steps:
      - uses: actions/checkout@v4
      - name: Start the servers and run the smoke test
        run: docker compose run --rm smoke
      - name: Print server logs
        if: failure()
        run: docker compose logs --tail 200
  local-servers:
    runs-on: ubuntu-24.04
    container:
      image: golang:1-bookworm
      options: --init --shm-size 1g # The tests kill processes, and run many PostgreSQL servers.
    timeout-minutes: 30
    env:
      COMPACTOR_INSTALL_PACKAGES: "1"
      GOTOOLCHAIN: auto # At least the toolchain in go.mod.
    steps:
      - uses: actions/checkout@v4
      - name: Trust the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Smoke
        run: make smoke
  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - name: Check vulnerabilities and licenses
        run: make audit

# Lakekeeper, MinIO and PostgreSQL for evaluation and the smoke test. The
# passwords are for local use only.
#
#   docker compose -f configs/compose/lakekeeper-minio.yaml run --rm smoke
#   docker compose -f configs/compose/lakekeeper-minio.yaml down -v
#
# Set SMOKE_S3_ACCESS_KEY_ID and SMOKE_S3_SECRET_ACCESS_KEY to empty strings to
# use vended credentials. Add SMOKE_STS_ENABLED=false for remote signing. That
# setting is stored in the warehouse, so run "down -v" before you change it.

name: compactor-smoke

x-lakekeeper: &lakekeeper
  image: quay.io/lakekeeper/catalog:${LAKEKEEPER_VERSION:-v0.15.3}
  environment: &lakekeeper-environment
    LAKEKEEPER__BASE_URI: http://catalog:8181
    LAKEKEEPER__PG_ENCRYPTION_KEY: for-a-laptop-only
    LAKEKEEPER__PG_DATABASE_URL_READ: postgresql://postgres:postgres@db:5432/postgres
    LAKEKEEPER__PG_DATABASE_URL_WRITE: postgresql://postgres:postgres@db:5432/postgres

# HTTP errors are ignored so that setup can be rerun: Lakekeeper rejects a
# second bootstrap. The smoke test reports a missing warehouse.
x-curl: &curl
  image: curlimages/curl:8.11.1
  restart: "no"

services:
  db:
    image: postgres:17-bookworm
    environment:
      POSTGRES_PASSWORD: postgres
    healthcheck:
      # Use TCP. During initialization, a temporary server accepts connections on the Unix socket.
      test: [CMD-SHELL, pg_isready -h 127.0.0.1 -U postgres]
      interval: 2s
      timeout: 5s
      retries: 30

  store:
    platform: linux/amd64
    build:
      context: minio
    # Each subdirectory is a bucket.
    entrypoint: [sh, -c, "mkdir -p /data/lake && exec minio server /data --address :9000"]
    environment:
      MINIO_ROOT_USER: compactor
      MINIO_ROOT_PASSWORD: compactor-secret
      MINIO_UPDATE: "off"
      MINIO_BROWSER: "off"
    healthcheck:
      test: [CMD, curl, -fsS, "http://127.0.0.1:9000/minio/health/cluster"]
      interval: 2s
      timeout: 5s
      retries: 30

  migrate:
    <<: *lakekeeper
    command: [migrate]
    restart: "no"
    depends_on:
      db: {condition: service_healthy}

  catalog:
    <<: *lakekeeper
    command: [serve]
    depends_on:
      migrate: {condition: service_completed_successfully}
      store: {condition: service_healthy}
    healthcheck:
      test: [CMD, /home/nonroot/lakekeeper, healthcheck]
      interval: 2s
      timeout: 5s
      retries: 30

  bootstrap:
    <<: *curl
    depends_on:
      catalog: {condition: service_healthy}
    command:
      - -sS
      - -H
      - "Content-Type: application/json"
      - --data
      - '{"accept-terms-of-use": true}'
      - http://catalog:8181/management/v1/bootstrap

  warehouse:
    <<: *curl
    depends_on:
      bootstrap: {condition: service_completed_successfully}
    command:
      - -sS
      - -H
      - "Content-Type: application/json"
      - --data
      - |
        {
          "warehouse-name": "lake",
          "project-id": "00000000-0000-0000-0000-000000000000",
          "storage-profile": {
            "type": "s3", "bucket": "lake", "key-prefix": "smoke", "endpoint": "http://store:9000", "region": "us-east-1",
            "path-style-access": true, "flavor": "s3-compat", "sts-enabled": ${SMOKE_STS_ENABLED:-true}
          },
          "storage-credential": {
            "type": "s3", "credential-type": "access-key",
            "aws-access-key-id": "compactor", "aws-secret-access-key": "compactor-secret"
          }
        }
      - http://catalog:8181/management/v1/warehouse

  # The smoke test uses static credentials, or vended credentials if
  # SMOKE_S3_ACCESS_KEY_ID is empty.
  smoke:
    image: golang:1-bookworm
    profiles: [smoke]
    depends_on:
      warehouse: {condition: service_completed_successfully}
    working_dir: /src
    volumes:
      - ../..:/src
      - go-cache:/root/.cache
      - go-modules:/go/pkg/mod
    environment:
      SMOKE_CATALOG_URI: http://catalog:8181/catalog
      SMOKE_WAREHOUSE: lake
      SMOKE_S3_ENDPOINT: http://store:9000
      SMOKE_S3_REGION: us-east-1
      SMOKE_S3_ACCESS_KEY_ID: ${SMOKE_S3_ACCESS_KEY_ID-compactor}
      SMOKE_S3_SECRET_ACCESS_KEY: ${SMOKE_S3_SECRET_ACCESS_KEY-compactor-secret}
      SMOKE_POSTGRES: postgres://postgres:postgres@db:5432/postgres
    command: [scripts/smoke.sh]

volumes:
  go-cache:
  go-modules:

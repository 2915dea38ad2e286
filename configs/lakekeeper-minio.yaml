# Lakekeeper catalog, MinIO storage, and claims (table locks) in PostgreSQL.
#
# Secrets come from the environment. Export the first two before running any
# command, including "config validate": an access key ID without its secret is
# an error.
#   COMPACTOR_CATALOG_CREDENTIAL            client_id:client_secret at the identity provider
#   COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY  MinIO secret key
#   PGPASSWORD                              PostgreSQL password (or use a password file)

catalog:
  type: rest
  uri: http://lakekeeper:8181/catalog
  warehouse: lake
  oauth2_server_uri: http://keycloak:8080/realms/iceberg/protocol/openid-connect/token
  scope: lakekeeper
  timeout: 60s

storage:
  # Leave s3 out when Lakekeeper vends credentials (STS).
  s3:
    endpoint: http://minio:9000
    region: us-east-1
    access_key_id: compactor
    url_style: path
  # Set to true to delete files even if Lakekeeper tells clients not to
  # (s3.delete-enabled=false).
  override_delete_disabled: false

claim:
  # All writers must use the same PostgreSQL database. Mode "auto" selects
  # ColdFront's lock or the multi-node bakery lock if either is installed.
  mode: advisory
  postgres: host=db port=5432 dbname=lake user=compactor sslmode=prefer
  timeout: 10m        # Maximum wait for a table's claim.
  max_hold: 15s       # How long compactor may block other writers.

# Table properties, such as history.expire.max-snapshot-age-ms, override these.
defaults:
  compact:
    target_file_size: 256MiB
  statistics:
    enabled: true       # Distinct value counts for the Spark and Trino planners.
  expire:
    enabled: true
    older_than: 7d
  orphans:
    enabled: true
    older_than: 72h

tables:
  # Entries override table properties, and later entries override earlier ones, key by key.
  - match: "sales.*"
    expire: {older_than: 30d}
  - match: sales.orders_archive
    disabled: true

metrics:
  textfile: /var/lib/node_exporter/textfile/compactor.prom

# A configuration file for the ColdFront archiver. compactor detects this format
# and reads it unchanged:
#
#   compactor run --config configs/coldfront.yaml public.measurements
#
# ColdFront 1.0 needs no file, because --dsn reads these settings from the
# server. A file that disagrees with the server is rejected.
#
# compactor uses ColdFront's table lock (claim mode coldfront). Set other
# options through the environment, for example COMPACTOR_CLAIM_TIMEOUT=5m.

postgres:
  # The node on which to acquire claims. Use any mesh node except a standby.
  dsn: "host=node1 dbname=app user=maintenance password=change-me sslmode=require"

iceberg:
  warehouse: cold
  # With or without /catalog.
  lakekeeper_endpoint: http://lakekeeper:8181/catalog
  namespace: public         # For the archiver; ignored here.

# Static credentials for an S3-compatible object store. Omit this section if
# Lakekeeper vends credentials. The default endpoint is AWS. For Google Cloud
# Storage, use endpoint storage.googleapis.com, use_ssl true and an HMAC key;
# compatible request signing is enabled automatically.
s3:
  endpoint: minio:9000
  region: us-east-1
  access_key: cold-tier
  secret_key: change-me
  use_ssl: false
  url_style: path           # path or vhost.

# Instead of s3, for Azure Data Lake Storage Gen2:
# azure:
#   connection_string: "AccountName=lake;AccountKey=...;EndpointSuffix=core.windows.net"

# For the archiver; ignored here.
archiver:
  tables:
    - source_table: measurements
      partition_period: daily
      hot_period: "14 days"

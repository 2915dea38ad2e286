"""The servers that "devenv exec" has started, and the rows that the demo writes to them."""
import importlib.resources
import json
import os
import urllib.request

import duckdb

SERVERS = json.loads(os.environ["DEVENV_SERVERS"])
LAKE = SERVERS["lake"]
NODES = SERVERS["postgres_dsns"]

# The prefix of the claim's key. All writers of a table must use the same one.
REALM = "lake"
BATCH_ROWS = 50_000


def connect():
    """Returns a DuckDB connection with the REST catalog attached as "lake"."""
    duck = duckdb.connect()
    duck.execute("SET enable_progress_bar = false")
    for name in ("avro", "httpfs", "iceberg"):
        package = importlib.resources.files("duckdb_extension_" + name)
        duck.load_extension(str(next(package.glob(f"extensions/*/{name}.duckdb_extension"))))

    endpoint = LAKE["S3Endpoint"].removeprefix("http://")
    duck.execute(f"""CREATE SECRET (TYPE s3, KEY_ID '{LAKE["AccessKey"]}', SECRET '{LAKE["SecretKey"]}',
        ENDPOINT '{endpoint}', REGION '{LAKE["Region"]}', URL_STYLE path, USE_SSL false)""")
    duck.execute(f"""ATTACH '{LAKE["Warehouse"]}' AS lake (TYPE iceberg, ENDPOINT '{LAKE["CatalogURI"]}',
        AUTHORIZATION_TYPE none, READ_ONLY false)""")
    return duck


def metadata(table):
    """Returns the metadata of the table NAMESPACE.NAME, as the catalog serves it."""
    namespace, name = table.split(".")
    with urllib.request.urlopen(f"{LAKE['CatalogURI']}/v1/namespaces/{namespace}/tables/{name}") as response:
        return json.load(response)["metadata"]


def rows(batches):
    """Returns a query for the rows of the numbered batches. Each insert writes one batch."""
    return f"""SELECT batch, id, md5(batch || '-' || id) AS payload
        FROM unnest({sorted(batches)}::INTEGER[]) b(batch), range({BATCH_ROWS}) r(id)"""


def compactor_environment(dsn):
    """Returns compactor's settings, with claims on the node at dsn, or without claims if dsn is None."""
    claim = {"COMPACTOR_CLAIM_MODE": "none"}
    if dsn:
        claim = {"COMPACTOR_CLAIM_MODE": "bakery", "COMPACTOR_CLAIM_POSTGRES": dsn, "COMPACTOR_CLAIM_REALM": REALM}
    return os.environ | claim | {
        "COMPACTOR_CONFIG": os.devnull,
        "COMPACTOR_CATALOG_URI": LAKE["CatalogURI"],
        "COMPACTOR_CATALOG_WAREHOUSE": LAKE["Warehouse"],
        "COMPACTOR_STORAGE_S3_ENDPOINT": LAKE["S3Endpoint"],
        "COMPACTOR_STORAGE_S3_ACCESS_KEY_ID": LAKE["AccessKey"],
        "COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY": LAKE["SecretKey"],
    }

"""The DuckDB release of this Python environment, with the lake's REST catalog attached as "lake"."""
import importlib.resources

import duckdb

import rpc

lake = rpc.LAKE
duck = duckdb.connect(config={"allow_unsigned_extensions": "true", "threads": "2"})


def sql(statement):
    return rpc.format_rows(duck.execute(statement).fetchall())


for name in ("httpfs", "avro", "iceberg"):
    package = importlib.resources.files("duckdb_extension_" + name)
    sql(f"LOAD '{next(package.glob(f'extensions/*/{name}.duckdb_extension'))}'")
sql(f"""CREATE SECRET (TYPE s3, KEY_ID '{lake["AccessKey"]}', SECRET '{lake["SecretKey"]}', REGION '{lake["Region"]}',
    ENDPOINT '{lake["S3Endpoint"].removeprefix("http://")}', URL_STYLE 'path', USE_SSL false)""")
sql(f"ATTACH '' AS lake (TYPE iceberg, ENDPOINT '{lake['CatalogURI']}', AUTHORIZATION_TYPE 'none', ACCESS_DELEGATION_MODE 'none')")

rpc.serve(dict(sql=sql))

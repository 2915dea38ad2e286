"""ClickHouse, embedded as chDB, with the lake's REST catalog as the database "lake"."""
from chdb import session

import rpc

lake = rpc.LAKE
clickhouse = session.Session()


def sql(statement):
    return clickhouse.query(statement, "TabSeparated").data().splitlines()


sql("SET allow_experimental_database_iceberg = 1, allow_experimental_insert_into_iceberg = 1, write_full_path_in_iceberg_metadata = 1")
sql(f"""CREATE DATABASE lake ENGINE = DataLakeCatalog('{lake["CatalogURI"]}/v1', '{lake["AccessKey"]}', '{lake["SecretKey"]}')
    SETTINGS catalog_type = 'rest', warehouse = '{lake["Bucket"]}', storage_endpoint = '{lake["S3Endpoint"]}/{lake["Bucket"]}'""")

rpc.serve(dict(sql=sql))

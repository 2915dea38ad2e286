"""A Spark session with the Iceberg runtime, connected to the test lake."""
import functools
import glob
import os

import rpc

lake = rpc.LAKE
os.environ["AWS_REGION"] = lake["Region"]

from pyspark.sql import SparkSession, functions  # noqa: E402 (the region must be set before the JVM starts)

settings = {
    "spark.jars": ",".join(glob.glob(os.environ["INTEROP_JARS"] + "/*.jar")),
    "spark.ui.enabled": "false", "spark.driver.memory": "1g", "spark.executor.memory": "512m", "spark.driver.bindAddress": "127.0.0.1",
    "spark.driver.host": "127.0.0.1", "spark.sql.shuffle.partitions": "1", "spark.sql.session.timeZone": "UTC",
    "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
    "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
    # Spark Connect closes response streams after 1 second and cancels detached queries after 10.
    "spark.plugins": "org.apache.spark.sql.connect.SparkConnectPlugin",
    "spark.connect.grpc.binding.address": "127.0.0.1", "spark.connect.grpc.binding.port": "0",
    "spark.connect.execute.reattachable.senderMaxStreamDuration": "1s",
    "spark.connect.execute.manager.detachedTimeout": "10s", "spark.connect.execute.manager.maintenanceInterval": "1s",
}
if "INTEROP_JDBC" in os.environ:  # DriverManager does not find drivers in spark.jars.
    settings["spark.driver.extraClassPath"] = glob.glob(os.environ["INTEROP_JDBC"] + "/postgresql-*.jar")[0]
if "INTEROP_TOKEN" in os.environ:
    settings["spark.connect.authenticate.token"] = os.environ["INTEROP_TOKEN"]
catalog = {
    "type": "rest", "uri": lake["CatalogURI"], "warehouse": lake["Warehouse"], "cache-enabled": "false",
    "credential": lake["AccessKey"] + ":" + lake["SecretKey"], "io-impl": "org.apache.iceberg.aws.s3.S3FileIO",
    "s3.endpoint": lake["S3Endpoint"], "s3.path-style-access": "true", "client.region": lake["Region"],
    "s3.access-key-id": lake["AccessKey"], "s3.secret-access-key": lake["SecretKey"],
}
builder = SparkSession.builder.master(os.environ.get("INTEROP_MASTER", "local[2]"))
for key, value in settings.items():
    builder = builder.config(key, value)
for key, value in catalog.items():
    builder = builder.config("spark.sql.catalog.lake." + key, value)
spark = builder.getOrCreate()
spark.sparkContext.setLogLevel("ERROR")


def sql(statement):
    return [list(row) for row in spark.sql(statement).collect()]


def connect():
    """Returns the address of the Spark Connect server."""
    service = getattr(spark._jvm, "org.apache.spark.sql.connect.service.SparkConnectService$")
    return f"127.0.0.1:{getattr(service, 'MODULE$').localPort()}"


def spark_rows(table, where="", columns="*"):
    condition = f" WHERE {where}" if where else ""
    return rpc.format_rows(tuple(row) for row in spark.sql(f"SELECT {columns} FROM lake.{table}{condition}").collect())


def spark_filters(table):
    """Filters each primitive column by each of its values, and returns the differences from a full scan."""
    frame = spark.table("lake." + table)
    rows = frame.collect()
    wanted, found = {}, []
    for name in [f.name for f in frame.schema if f.name != "id" and f.dataType.typeName() != "struct"] + ["st.k"]:
        values = {row["id"]: row["st"] and row["st"]["k"] if name == "st.k" else row[name] for row in rows}
        for value in {repr(v): v for v in values.values()}.values():
            condition = functions.col(name).isNull() if value is None else functions.col(name) == functions.lit(value)
            label = f"{name} = {value!r}"
            wanted[label] = sorted(i for i, v in values.items() if repr(v) == repr(value))
            found.append(frame.where(condition).select(functions.lit(label).alias("label"), "id"))
    # A single job for all filters is ten times faster.
    result = {label: [] for label in wanted}
    for row in functools.reduce(lambda a, b: a.union(b), found).collect():
        result[row["label"]].append(row["id"])
    return [f"{label}: {sorted(ids)} instead of {wanted[label]}" for label, ids in result.items() if sorted(ids) != wanted[label]]


def spark_planned(table, conditions):
    """Returns, per condition, the matching row IDs and either the files that rewrite_data_files selects or its error."""
    jvm, session, name = spark._jvm, spark._jsparkSession, "lake." + table
    converter = jvm.org.apache.spark.sql.execution.datasources.SparkExpressionConverter
    loaded = jvm.org.apache.iceberg.spark.Spark3Util.loadIcebergTable(session, name)
    result = []
    for first in range(0, len(conditions), 50):
        batch = conditions[first : first + 50]
        rows = spark.table(name).selectExpr("id", *(f"({condition}) AS c{i}" for i, condition in enumerate(batch))).collect()
        result += [{"Rows": [row["id"] for row in rows if row[f"c{i}"]]} for i in range(len(batch))]
    for condition, planned in zip(conditions, result):
        try:
            where = converter.convertToIcebergExpression(converter.collectResolvedSparkExpression(session, name, condition))
            tasks = loaded.newScan().filter(where).planFiles().iterator()
            planned["Files"] = []
            while tasks.hasNext():
                planned["Files"].append(tasks.next().file().location())
        except Exception as error:
            planned["Error"] = str(error)[:300]
    return result


rpc.serve(dict(spark=spark, sql=sql, connect=connect, spark_rows=spark_rows, spark_filters=spark_filters, spark_planned=spark_planned))

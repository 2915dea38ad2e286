"""Runs Flink SQL through the driver of the interoperability tests."""
import contextlib
import os
import subprocess
import tempfile
import urllib.error
import urllib.request

import harness
import s3

ENGINES = harness.HERE.parent / "interop" / "engines"
JVM_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
OPENS = [f"--add-opens=java.base/java.{package}=ALL-UNNAMED" for package in ("lang", "nio", "util")]


@contextlib.contextmanager
def cluster(catalog):
    """Yields a function that runs a statement to its end. catalog has the properties of the catalog `bench`."""
    jars = os.environ["BENCH_FLINK_JARS"]
    port = s3.free_port()
    options = ", ".join(f"'{key}' = '{value}'" for key, value in catalog.items())

    def sql(statement):
        try:
            urllib.request.urlopen(f"http://127.0.0.1:{port}/sql", statement.encode()).close()
        except urllib.error.HTTPError as error:
            raise harness.Failure(error.read().decode()) from None

    with tempfile.TemporaryDirectory() as scratch:
        subprocess.run(["javac", "-proc:none", "-cp", jars, "-d", scratch, ENGINES / "Commands.java", ENGINES / "flink/FlinkDriver.java"], check=True)
        command = ["java", *JVM_OPTIONS, *OPENS, "-cp", f"{scratch}:{jars}",
                   f"-Dport={port}", f"-Djava.io.tmpdir={scratch}", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
                   "FlinkDriver", f"CREATE CATALOG bench WITH ('type' = 'iceberg', {options})", "false"]
        with subprocess.Popen(command, cwd=scratch) as server:
            try:
                s3.await_ready(server, f"http://127.0.0.1:{port}")
                yield sql
            finally:
                server.kill()

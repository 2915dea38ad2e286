"""A DuckDB writer that does not retry: writer.py TABLE [NODE].

With NODE, the index of a PostgreSQL node, each insert holds the table's claim. The SQL is that of
docs/guides/bakery.md. The writer reads one JSON request per line, and prints its events.
"""
import contextlib
import json
import signal
import sys
import time

import duckdb
import psycopg2

import lake


def report(kind):
    print(json.dumps({"kind": kind, "time": time.time()}), flush=True)


@contextlib.contextmanager
def claim(dsn, table):
    """Holds the table's claim. Yields a function that renews it, and fails if it is lost."""
    key = f'{lake.REALM}"demo"."{table}"'
    with contextlib.closing(psycopg2.connect(dsn)) as connection:
        connection.autocommit = True
        sql = connection.cursor()
        sql.execute("SET idle_session_timeout = '30s'")

        report("waiting")
        sql.execute("CALL bakery.acquire(%s, 'DuckDB', NULL, interval '2 min')", [key])
        (ticket,) = sql.fetchone()
        report("holding")

        def renew():
            sql.execute("SELECT bakery.keep(%s)", [ticket])
            if not sql.fetchone()[0]:
                raise RuntimeError("the claim is lost")

        yield renew
        sql.execute("SELECT bakery.release(%s, %s)", [key, ticket])


@contextlib.contextmanager
def no_claim():
    report("writing")
    yield lambda: None


def insert(duck, table, renew, batch, hang):
    """Inserts a batch. With hang, it stops just before the commit, and waits to be killed."""
    duck.begin()
    duck.execute(f"INSERT INTO lake.demo.{table} {lake.rows([batch])}")
    if hang:
        report("hung")
        signal.pause()

    renew()
    try:
        duck.commit()
        report("committed")
    except duckdb.Error as error:
        if "CommitFailedException" not in str(error):
            raise
        report("conflict")
    report("idle")


def main(table, node=None):
    duck = lake.connect()
    report("ready")
    for line in sys.stdin:
        held = claim(lake.NODES[int(node)], table) if node else no_claim()
        with held as renew:
            insert(duck, table, renew, **json.loads(line))
        report("ready")


if __name__ == "__main__":
    main(*sys.argv[1:])

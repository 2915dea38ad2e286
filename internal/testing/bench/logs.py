"""Generates request logs, whose bytes are nearly all in one JSON column."""
import datetime
import functools

import duckdb

FIRST_DAY = datetime.date(2026, 1, 1)
DISTINCT_BODIES = 400_000


@functools.cache
def bodies():
    """Formatting JSON costs more than writing it, so the bodies repeat, but too far apart to compress any better."""
    return duckdb.sql(f"""SELECT to_json({{
        trace_id: md5('t' || n), span_id: hex(hash(n || 's')), request_id: md5('r' || n)::UUID,
        method: ['GET', 'GET', 'POST', 'PUT'][1 + (h % 4)::INT], path: '/api/v2/orders/' || h % 9999991, status: if(h % 53 = 0, 500, 200),
        duration_ms: h % 99991 / 100, client: {{ip: concat_ws('.', 10, h % 251, h % 241, h % 239), session: base64(unhex(sha256('c' || n)))}},
        message: if(h % 53 = 0, 'upstream timed out', 'request completed')}})::VARCHAR
        FROM (SELECT n, hash(n) AS h FROM range({DISTINCT_BODIES}) t(n))""").to_arrow_table().column(0)


def batch(number, count, rows_per_day):
    """Returns one of a series of Arrow tables of count rows each. A row takes about 120 bytes in Parquet."""
    first = number * count
    data = duckdb.sql(f"""SELECT id, TIMESTAMP '{FIRST_DAY}' + to_milliseconds(id * 86400000 // {rows_per_day}) AS ts, ts::DATE AS day,
        'service-' || hash(id) % 40 AS service FROM range({first}, {first + count}) t(id)""").to_arrow_table()
    return data.append_column("body", bodies().slice(number % (DISTINCT_BODIES // count) * count, count))

"""Syncs the Postgres table "products" to a SQLite file. This is the Python equivalent of a KafkaSync::Consumer.

On an error, the program exits without committing its offsets. The batch is redelivered after a restart.
"""

import json
import os
import signal
import sqlite3
import sys
import time

import psycopg
from confluent_kafka import Consumer, KafkaException

GROUP = os.environ["GROUP"]
TABLE = os.environ.get("TABLE")  # needed only if the topic is not named after its one table


def is_our_table(table):
    """Other tables are skipped only if TABLE is set. Otherwise a wrong name would skip every message in silence."""
    if not TABLE and table != "public." + os.environ["TOPIC"]:
        raise ValueError(f"the topic has a message of {table}: set TABLE to the table that this program copies")
    return not TABLE or table == TABLE


def read(record):
    """Parses a message. A delay message gets a higher version than its original, because it repairs a load that came too early."""
    if record.error():
        raise KafkaException(record.error())
    headers = {name: value.decode() for name, value in record.headers()}
    if record.value() is None or not is_our_table(headers["table"]) or headers.get("for", GROUP) != GROUP:
        return None  # a tombstone, which follows its delete; or for another table or consumer
    id = None if headers["op"] == "t" else int(json.loads(record.value())["id"])  # a string with `bigint: string`
    return headers, id, 2 * int(headers["seq"]) + ("delayed" in headers)


def load(primary, ids):
    """Loads the current rows from the primary. A message only says that a row has changed."""
    if not ids:
        return {}
    rows = primary.execute("SELECT id, name, price::text FROM products WHERE id = ANY(%s)", [list(ids)])
    return {id: {"name": name, "price": price} for id, name, price in rows}


def write(store, versions, rows):
    """Stores rows and deletions, unless a newer version is stored."""
    for id, version in versions.items():
        row = json.dumps(rows[id]) if id in rows else None  # a deleted row keeps its version
        store.execute(
            "INSERT INTO products VALUES (?, ?, ?) ON CONFLICT (id) DO UPDATE"
            " SET row = excluded.row, version = excluded.version WHERE version <= excluded.version",
            (id, row, version),
        )


def apply(records, primary, store):
    messages = [message for message in map(read, records) if message]
    # Keep only the highest version of each row.
    versions, gone = {}, set()
    for headers, id, version in messages:
        if headers["op"] != "t" and version >= versions.get(id, 0):
            versions[id] = version
            (gone.add if headers["op"] == "d" else gone.discard)(id)
    try:
        rows = load(primary, versions)
        # Postgres streams a commit to replication clients just before other sessions can see it.
        if early := versions.keys() - rows.keys() - gone:
            time.sleep(0.1)
            rows |= load(primary, early)
        with store:  # one transaction
            write(store, versions, rows)
        for headers, _, _ in messages:
            if "sweep" in headers:
                sweep(2 * int(headers["sweep"]), primary, store)
    except psycopg.errors.UndefinedTable as error:
        # Messages outlive a dropped table. Delete nothing: its truncate follows, unless it is restored.
        print(f"passing the messages of a table that does not exist: {error}", file=sys.stderr)
    # Truncate last: a row loaded for an older message may predate the truncate.
    with store:
        for headers, _, version in messages:
            if headers["op"] == "t":
                store.execute("UPDATE products SET row = NULL, version = ? WHERE version < ?", (version, version))


def sweep(before, primary, store):
    """Reloads the rows stored before a finished backfill, which may have been deleted without a message.

    They get the version of the backfill's start, so that later messages still replace them.
    """
    while stale := [id for id, in store.execute("SELECT id FROM products WHERE version < ? LIMIT 1000", (before,))]:
        with store:
            write(store, dict.fromkeys(stale, before), load(primary, stale))


def main():
    ended = []
    signal.signal(signal.SIGTERM, lambda *_: ended.append(True))
    signal.signal(signal.SIGINT, lambda *_: ended.append(True))
    primary = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
    store = sqlite3.connect(os.environ["STORE"])
    store.execute("CREATE TABLE IF NOT EXISTS products (id INTEGER PRIMARY KEY, row TEXT, version INTEGER NOT NULL)")
    store.execute("CREATE INDEX IF NOT EXISTS versions ON products (version)")
    consumer = Consumer({
        "bootstrap.servers": os.environ["KAFKA_BROKERS"],
        "group.id": GROUP,
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
    })
    consumer.subscribe([os.environ["TOPIC"]])
    while not ended:
        records = consumer.consume(num_messages=1000, timeout=0.2)
        if records:
            apply(records, primary, store)
            consumer.commit(asynchronous=False)
    consumer.close()
    store.close()


main()

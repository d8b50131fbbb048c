"""A service that stores each order in SQLite. The bug is that it commits first; the argument `fixed` corrects it."""

import os
import sqlite3
import sys

from confluent_kafka import Consumer, KafkaException

is_fixed = "fixed" in sys.argv
database = sqlite3.connect(os.environ["HIGHWATER_DIR"] + "/archive.db")
database.execute("CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, body BLOB)")
consumer = Consumer({
    "bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"],
    "client.id": "archive",
    "group.id": "archive",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
})
consumer.subscribe(["orders"])


def commit():
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:
        print("these orders may be read again:", error)


while True:
    if orders := [order for order in consumer.consume(10, 0.5) if not order.error()]:
        if not is_fixed:
            commit()
        with database:
            database.executemany("INSERT OR IGNORE INTO orders VALUES (?, ?)", [(order.key().decode(), order.value()) for order in orders])
        if is_fixed:
            commit()

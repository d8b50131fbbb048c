"""Debezium's PostgreSQL connector, in a distributed Kafka Connect worker."""

import collections
import json
import os
import shutil
import signal
from pathlib import Path

from harness import apache_kafka
from harness.checks import equal
from harness.ports import reserve_port
from harness.process import run

from .connect import Worker
from .deployment import Follower, case

TOPIC, PARTITIONS = "shop.public.items", 3
CONNECTOR = {"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput", "topic.prefix": "shop",
             "database.hostname": "127.0.0.1", "database.user": "postgres", "database.dbname": "postgres",
             "topic.creation.default.partitions": PARTITIONS, "topic.creation.default.cleanup.policy": "compact"}
TOMBSTONE = None


class Postgres:
    """A server of Debian's package, with logical replication."""

    def __init__(self, deployment):
        self.programs, self.port = max(Path("/usr/lib/postgresql").glob("*/bin")), reserve_port()
        data, as_user = deployment.directory / "postgres", []
        data.mkdir()
        # PostgreSQL does not run as root.
        if os.geteuid() == 0:
            as_user = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]
            deployment.directory.chmod(0o711)
            shutil.chown(data, "nobody")
        run(*as_user, self.programs / "initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C", data)
        self.process = deployment.run("postgres", *as_user, self.programs / "postgres", "-D", data, "-p", self.port,
                                      "--listen_addresses=127.0.0.1", "--unix_socket_directories=", "--wal_level=logical")
        deployment.wait(lambda: "ready to accept connections" in self.process.log.read_text(), "PostgreSQL")

    def execute(self, statement):
        run(self.programs / "psql", "-X", "-h", "127.0.0.1", "-p", self.port, "-U", "postgres", "-c", statement)


class Table:
    """Changes the table `items`. `events` has what each change must yield, by id: (operation, name before, name after)."""

    def __init__(self, postgres):
        self.postgres, self.names, self.events = postgres, {}, collections.defaultdict(list)
        postgres.execute("CREATE TABLE items (id integer PRIMARY KEY, name text); ALTER TABLE items REPLICA IDENTITY FULL")

    def insert(self, ids, operation="c"):
        self.postgres.execute(f"INSERT INTO items SELECT id, 'item ' || id FROM generate_series({ids[0]}, {ids[-1]}) AS id")
        for key in ids:
            self.names[key] = f"item {key}"
            self.events[key].append((operation, None, self.names[key]))

    def update(self, ids):
        self.postgres.execute(f"UPDATE items SET name = name || '+' WHERE id BETWEEN {ids[0]} AND {ids[-1]}")
        for key in ids:
            self.events[key].append(("u", self.names[key], self.names[key] + "+"))
            self.names[key] += "+"

    def delete(self, ids):
        self.postgres.execute(f"DELETE FROM items WHERE id BETWEEN {ids[0]} AND {ids[-1]}")
        for key in ids:
            self.events[key] += [("d", self.names.pop(key), None), TOMBSTONE]

    def change(self, first):
        """Updates 100 rows, deletes half of those, and inserts 100 that no earlier call has used."""
        self.update(range(first, first + 100))
        self.delete(range(first + 50, first + 100))
        self.insert(range(first + 1_000, first + 1_100))


def events_of(records):
    events = collections.defaultdict(list)
    for record in records:
        change = record.value and json.loads(record.value)["payload"]
        events[json.loads(record.key)["payload"]["id"]].append(
            change and (change["op"], *(change[side] and change[side]["name"] for side in ("before", "after"))))
    return events


@case("debezium", slow=True)
def every_change_arrives_once_across_a_worker_restart(deployment):
    # This also installs PostgreSQL.
    plugins = apache_kafka.jars("debezium")
    postgres = Postgres(deployment)
    table = Table(postgres)
    # The snapshot reports existing rows as read.
    table.insert(range(500), operation="r")
    worker = Worker(deployment, {"plugin.path": plugins})
    worker.request("/health")
    worker.request("/connectors/shop/config",
                   put=CONNECTOR | {"database.port": postgres.port, "topic.creation.default.replication.factor": deployment.count})
    deployment.wait(lambda: TOPIC in deployment.client.admin().list_topics(timeout=60).topics, "the connector's topic")
    topic = Follower(deployment.client, TOPIC, PARTITIONS)

    def check(what):
        # The newest rows are inserted last, and are in every partition.
        deployment.wait(lambda: events_of(topic.poll()).keys() >= table.events.keys(), what)
        found = events_of(topic.records)
        equal({key: (events, table.events.get(key)) for key, events in found.items() if events != table.events.get(key)}, {},
              f"the rows with wrong events after {what}, as (found, expected)")

    check("the snapshot")
    table.change(0)
    check("the first changes")

    # The worker has no local state: without its offsets, the connector would take another snapshot.
    worker.process.stop()
    table.change(100)
    worker.process.spawn()
    check("the changes while the worker was stopped")
    table.change(200)
    check("the changes after the restart")
    equal([task["state"] for task in worker.request("/connectors/shop/status")["tasks"]], ["RUNNING"], "the connector's tasks")
    # Unlike SIGKILL, an immediate shutdown frees the shared memory.
    postgres.process.stop(signal.SIGQUIT)

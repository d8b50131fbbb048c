"""Spark's Kafka source and sink (spark/KafkaJobs.java), in batch queries and in Structured Streaming."""

import base64
import json
import time
from pathlib import Path
from urllib.parse import urlparse

from harness import apache_kafka
from harness.checks import same
from harness.process import run

from ..model import CODECS, Record, Stored
from .deployment import WAIT_S, Follower, case, until_exit

PARTITIONS = 3
# Spark's own launcher opens these packages of the JDK too.
OPENED = ("java.lang", "java.lang.invoke", "java.net", "java.nio", "java.util", "java.util.concurrent", "sun.nio.ch", "sun.util.calendar")


def job(deployment, *arguments):
    opens = (f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in OPENED)
    return ["env", "SPARK_LOCAL_IP=127.0.0.1",
            *apache_kafka.java(*apache_kafka.TEST_JVM_FLAGS, "-Xmx1g", *opens, "KafkaJobs", deployment.bootstrap, deployment.directory,
                               *arguments, step="spark")]


class Input:
    """Produces to the topic `input`. `records` has the committed ones, with the offsets that the broker has acknowledged."""

    def __init__(self, deployment):
        deployment.create_topics(PARTITIONS, "input")
        self.client, self.records = deployment.client, []
        # Later than the timestamps of the aborted records and the markers, so that a search by time finds none of those.
        self.first_timestamp = time.time_ns() // 1_000_000 + 1_800_000

    def send(self, count_per_codec):
        """Each codec's records follow an aborted transaction, which leaves a gap in the offsets."""
        aborting = until_exit(self.client.transactional("aborting"))
        for codec in CODECS:
            aborting.begin()
            aborting.send("input", *(Record(b"aborted", partition=partition) for partition in range(PARTITIONS)))
            aborting.abort()
            records = [self.record(len(self.records) + number) for number in range(count_per_codec)]
            places = self.client.produce("input", records, codec, idempotent=True)
            self.records += [Stored(*place, record.key, record.value, record.headers, record.timestamp, "input")
                             for place, record in zip(places, records)]

    def record(self, number):
        return Record(value=b"\xff\0value %d" % number if number % 7 else None, key=b"key %d" % number if number % 5 else None,
                      headers=[("number", b"%d" % number)] * (number % 3), timestamp=self.first_timestamp + number, partition=number % PARTITIONS)


def in_order(records):
    return sorted(records, key=lambda record: (record.partition, record.offset))


def read_rows(files):
    """Returns the records in the JSON files that a job has written, which omit null columns."""
    def binary(row, column):
        return base64.b64decode(row[column]) if column in row else None

    rows = (json.loads(line) for file in files for line in file.read_text().splitlines())
    return in_order(Stored(row["partition"], row["offset"], binary(row, "key"), binary(row, "value"),
                           [(header["key"], binary(header, "value")) for header in row.get("headers", [])], row["timestamp"], row["topic"])
                    for row in rows)


@case("spark", slow=True)
def batch_queries_read_and_write_exact_records(deployment):
    source = Input(deployment)
    deployment.create_topics(PARTITIONS, "output")
    source.send(600)
    recent = source.records[1_000:]
    run(*job(deployment, "batch", recent[0].timestamp), timeout_s=2 * WAIT_S)
    same(read_rows(deployment.directory.glob("all/*.json")), in_order(source.records), "the rows of the whole topic")
    same(read_rows(deployment.directory.glob("recent/*.json")), in_order(recent), "the rows from startingTimestamp")

    def contents(records):
        return [(record.partition, record.key, record.value, record.headers) for record in in_order(records)]

    output = Follower(deployment.client, "output", PARTITIONS)
    deployment.wait(lambda: len(output.poll()) >= len(source.records), "the records of the Kafka sink")
    same(contents(output.records), contents(source.records), "the records of the Kafka sink")


@case("spark", faults=True, slow=True)
def a_stream_continues_from_its_checkpoint_after_kill_9(deployment):
    def streamed():
        # Each file of the sink's log has a version line, and then one line for each data file.
        logs = deployment.directory.glob("streamed/_spark_metadata/[0-9]*")
        return read_rows({Path(urlparse(json.loads(line)["path"]).path) for log in logs for line in log.read_text().splitlines()[1:]})

    def check():
        last = source.records[-PARTITIONS:]
        deployment.wait(lambda: (rows := streamed()) and all(record in rows for record in last), "the last record of each partition")
        same(streamed(), in_order(source.records), "the rows of the stream")

    source = Input(deployment)
    source.send(900)
    application = deployment.run("spark", *job(deployment, "stream"))
    deployment.wait(lambda: len(streamed()) >= 500, "the first micro-batches")
    application.kill()
    assert len(streamed()) < len(source.records), "Spark was not killed in the middle of its input"

    deployment.crash_broker(1, lambda: None)
    source.send(60)
    application.spawn()
    check()
    source.send(60)
    check()

"""A Java application moves from Apache Kafka to three Highwater nodes, and skips and repeats no record."""

import collections
import queue
import subprocess
import threading
from pathlib import Path

import confluent_kafka as ck
import confluent_kafka.admin as cka

from harness import apache_kafka
from harness.checks import equal, eventually, same, same_items
from harness.process import WAIT_S, run

from .secured_kafka import AUTHORIZER, SecuredKafka, await_all, contents, read_topic

PROTOCOLS = ("classic", "consumer")
# Kafka compacts it within seconds. Tombstones stay, so that both clusters end with the same keys.
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}


class Application:
    """The process of Application.java."""

    def __init__(self, launcher):
        command = apache_kafka.java(*apache_kafka.TEST_JVM_FLAGS, Path(__file__).with_name("Application.java"))
        self.process = launcher.spawn("application", *command, stdout=subprocess.PIPE)
        self.done, self.committed, self.consumed = queue.Queue(), [], collections.defaultdict(list)
        threading.Thread(target=self.read_output, daemon=True).start()

    def read_output(self):
        for line in open(self.process.popen.stdout.fileno(), closefd=False):
            match line.split():
                case ["committed", order]:
                    self.committed.append(order)
                case ["consumed", protocol, partition, offset, order]:
                    self.consumed[protocol].append((int(partition), int(offset), order))
                case ["ok"]:
                    self.done.put(True)
        self.done.put(False)

    def __call__(self, *words):
        self.process.send(" ".join(words))
        assert self.done.get(timeout=WAIT_S), f"the application failed at {words}:\n{self.process.tail()}"

    def await_orders(self, count):
        goal = len(self.committed) + count
        self.process.wait_for(lambda: len(self.committed) >= goal, f"{count} more orders", 120)

    def await_consumers(self):
        goal = len(self.committed)
        self.process.wait_for(lambda: all(len(self.consumed[one]) >= goal for one in PROTOCOLS), "the consumers", 120)


def by_offset(records):
    return [(partition, record.offset(), *contents(record)) for partition, some in sorted(records.items()) for record in some]


def check_copies(kafka, cluster):
    """Both clusters end at the same offsets. Each compacts at its own times, so only the newest values must be equal."""
    for topic in ("orders", "balances"):
        (original, original_ends), (copy, ends) = (read_topic(one.bootstrap, topic) for one in (kafka, cluster))
        equal(ends, original_ends, f"the end offsets of {topic}")
        original, copy = by_offset(original), by_offset(copy)
        if topic == "balances":
            original, copy = (sorted({record[2]: record for record in records}.values()) for records in (original, copy))
        same(copy, original, f"the records of {topic}")


def check_read_only(cluster):
    errors = []
    producer = ck.Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    producer.produce("orders", b"local", on_delivery=lambda error, _: errors.append(error))
    producer.flush(20)
    assert errors and errors[0], f"a write to a mirrored topic must fail at once: {errors}"


def test_a_java_application_moves_from_kafka_with_its_offsets(launcher):
    kafka = SecuredKafka(launcher, {"log.cleaner.backoff.ms": 500, "group.consumer.min.heartbeat.interval.ms": 500,
                                    "group.consumer.heartbeat.interval.ms": 500})
    kafka.allow("TOPIC", "*", "READ", "DESCRIBE_CONFIGS")
    kafka.allow("GROUP", "*", "DESCRIBE")
    kafka.create_topic("orders", 3, {"retention.ms": "-1"})
    kafka.create_topic("balances", 2, COMPACTED)
    application = Application(launcher)
    cluster = launcher.cluster(3, AUTHORIZER | {"default.replication.factor": 3, "group.initial.rebalance.delay.ms": 0}, faults=True).start()

    def link(*arguments, code=0):
        return run(launcher.binary, "link", *arguments, "-b", cluster.bootstrap, code=code)

    def rejection():
        done = subprocess.run([launcher.binary, "link", "promote", "old", "-b", cluster.bootstrap], capture_output=True,
                              text=True, timeout=WAIT_S, check=False)
        assert done.returncode == 1, f"promote exited with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    # The link starts on a history with aborted transactions and compacted batches.
    application("start-producer", kafka.bootstrap)
    application("start-consumers", kafka.bootstrap)
    application.await_orders(300)
    eventually(lambda: len(by_offset(read_topic(kafka.bootstrap, "balances")[0])) < len(application.committed) * 2 // 3,
               "compaction in Kafka", 120, 1)
    link("add", "old", "--from", kafka.address, "--topics", "*", "--groups", "*", "--client-config", kafka.properties)
    admin = cka.AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    eventually(lambda: {"orders", "balances"} <= admin.list_topics(timeout=10).topics.keys(), "the mirrored topics", 60)
    check_read_only(cluster)
    settings, = await_all(admin.describe_configs([cka.ConfigResource("TOPIC", "balances")]))
    equal({key: settings[key].value for key in COMPACTED}, COMPACTED, "the settings of the mirrored topic")

    for node in cluster.brokers:
        cluster.kill(node)
        application.await_orders(100)
        cluster.start(node)
        cluster.await_whole()
    kafka.cut()
    application.await_orders(100)
    kafka.heal()
    assert "billing-classic" in (text := rejection()) and "billing-consumer" in text, f"the groups have members: {text}"

    # The consumers stop first, so their offsets are in the middle of the log.
    application.await_consumers()
    application("stop-consumers")
    application.await_orders(100)
    assert "Stop the producers" in (text := rejection()), f"the producer is running: {text}"
    application("pause-producer")
    application("open-transaction")
    assert "transaction" in (text := rejection()), f"a transaction is open: {text}"
    application("close-producer", "abort")
    # A new leader epoch at the source is no truncation.
    kafka.kill_and_restart()
    eventually(lambda: subprocess.run([launcher.binary, "link", "promote", "old", "-b", cluster.bootstrap],
                                      timeout=WAIT_S, check=False).returncode == 0, "the promotion", 60, 1)
    check_copies(kafka, cluster)
    kafka.node.kill()

    moved_at = len(application.committed)
    assert all(len(application.consumed[one]) < moved_at for one in PROTOCOLS), "the groups had no lag when they moved"
    application("start-consumers", cluster.bootstrap)
    application("start-producer", cluster.bootstrap)
    application.await_orders(300)
    application("pause-producer")
    application("close-producer")
    application.await_consumers()
    application("stop-consumers")
    stored = [(partition, offset, value.decode()) for partition, offset, _, value, *_ in by_offset(read_topic(cluster.bootstrap, "orders")[0])]
    same_items((order for *_, order in stored), application.committed, "the orders in Highwater")
    for protocol in PROTOCOLS:
        same_items(application.consumed[protocol], stored, f"the records that the {protocol} group consumed")
    print(f"{moved_at} orders in Kafka, and {len(stored) - moved_at} more in Highwater")

"""A copy of Apache Kafka has its share groups and its deletions, and a push link knows its limits."""

import json
import os
import subprocess

import confluent_kafka as ck
import confluent_kafka.admin as cka

from harness.checks import equal, eventually
from harness.process import run

from .secured_kafka import SecuredKafka, await_all, read_topic

HEARTBEATS = {"group.share.min.heartbeat.interval.ms": 500, "group.share.heartbeat.interval.ms": 500}
DEAD_LETTERS = {"errors.deadletterqueue.topic.name": "dlq.jobs", "errors.deadletterqueue.copy.record.enable": "true"}


def produce(bootstrap, topic, records):
    producer = ck.Producer({"bootstrap.servers": bootstrap})
    for key, value in records:
        producer.produce(topic, value, key)
    equal(producer.flush(60), 0, "the unsent records")


def worker(bootstrap):
    consumer = ck.ShareConsumer({"bootstrap.servers": bootstrap, "group.id": "workers"})
    consumer.subscribe(["jobs"])
    return consumer


def take(consumer, last):
    """Acknowledges and returns the jobs up to `last`."""
    jobs = []

    def poll():
        jobs.extend(int(message.value()) for message in consumer.poll(1))
        return last in jobs

    eventually(poll, f"the job {last}", 60)
    assert not any(consumer.commit_sync().values())
    return jobs


def check_workers(bootstrap):
    """The workers get the jobs that have waited, and have their settings."""
    consumer = worker(bootstrap)
    equal(take(consumer, 29), list(range(10, 30)), "the jobs")
    consumer.close()
    admin = cka.AdminClient({"bootstrap.servers": bootstrap})
    settings, = await_all(admin.describe_configs([cka.ConfigResource(cka.ResourceType.GROUP, "workers")]))
    equal({key: settings[key].value for key in DEAD_LETTERS}, DEAD_LETTERS, "the settings for dead letters")


def test_the_jobs_of_a_share_group_wait_in_a_mirror_and_in_an_import(launcher):
    kafka = SecuredKafka(launcher, HEARTBEATS | {"share.coordinator.state.topic.num.partitions": 1, "authorizer.class.name": ""})
    kafka.create_topic("jobs", 1)
    kafka.create_topic("dlq.jobs", 1, {"errors.deadletterqueue.group.enable": "true"})
    entries = [cka.ConfigEntry(key, value, incremental_operation=cka.AlterConfigOpType.SET)
               for key, value in (DEAD_LETTERS | {"share.auto.offset.reset": "earliest"}).items()]
    await_all(kafka.admin.incremental_alter_configs([cka.ConfigResource(cka.ResourceType.GROUP, "workers", incremental_configs=entries)]))
    produce(kafka.bootstrap, "jobs", [(None, str(job)) for job in range(10)])
    running = worker(kafka.bootstrap)
    take(running, 9)
    cluster = launcher.cluster(1, HEARTBEATS).start()

    def link(*arguments, code=0):
        return run(launcher.binary, "link", *arguments, "-b", cluster.bootstrap, code=code)

    link("add", "old", "--from", kafka.address, "--topics", "*", "--groups", "*", "--client-config", kafka.properties)
    eventually(lambda: "workers" in link("status", "old"), "the group", 60)
    assert "workers: the group has members" in link("promote", "old", code=1)
    running.close()
    produce(kafka.bootstrap, "jobs", [(None, str(job)) for job in range(10, 30)])
    link("promote", "old")
    check_workers(cluster.bootstrap)

    kafka.node.stop()
    data = launcher.directory / "imported"
    command = (launcher.binary, "import", "--kafka-log-dir", kafka.node.data, "--data-dir", data)
    refusal = run(*command, code=1)
    assert "users: link" in refusal, refusal
    run(*command, "--force")
    check_workers(launcher.cluster(1, HEARTBEATS, one_process=True, data=data).start().bootstrap)


def test_a_key_that_is_deleted_during_a_long_outage_is_deleted_in_the_mirror(launcher):
    kafka = SecuredKafka(launcher, {"log.cleaner.backoff.ms": 200})
    kafka.allow("TOPIC", "*", "READ", "DESCRIBE_CONFIGS")
    kafka.create_topic("table", 1, {"cleanup.policy": "compact", "delete.retention.ms": "1000", "segment.ms": "100",
                                    "min.cleanable.dirty.ratio": "0"})
    produce(kafka.bootstrap, "table", [("kept", "1"), ("deleted", "1")])
    cluster = launcher.cluster(1).start()
    admin = cka.AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    run(launcher.binary, "link", "add", "old", "--from", kafka.address, "--topics", "table",
        "--client-config", kafka.properties, "-b", cluster.bootstrap)

    def keys(bootstrap):
        return {record.key() for record in read_topic(bootstrap, "table")[0][0]}

    def topic_id():
        listed = "table" in admin.list_topics(timeout=10).topics
        return listed and str(await_all(admin.describe_topics(ck.TopicCollection(["table"])))[0].topic_id)

    first_id = eventually(topic_id, "the mirror", 60)
    eventually(lambda: keys(cluster.bootstrap) == {b"kept", b"deleted"}, "both keys", 60)
    kafka.cut()
    produce(kafka.bootstrap, "table", [("deleted", None)])

    def is_compacted():
        produce(kafka.bootstrap, "table", [("filler", "1")])
        return b"deleted" not in keys(kafka.bootstrap)

    eventually(is_compacted, "Kafka's compaction", 60, 0.5)
    kafka.heal()
    eventually(lambda: topic_id() not in (False, first_id), "a new copy", 120)
    eventually(lambda: keys(cluster.bootstrap) == {b"kept", b"filler"}, "the keys of the source", 60)
    assert "Left out: ACLs" in run(launcher.binary, "link", "promote", "old", "-b", cluster.bootstrap, code=1)


def test_records_above_the_limit_on_requests_block_a_push_link_until_all_are_skipped(launcher):
    kafka = SecuredKafka(launcher, {"socket.request.max.bytes": 200_000})
    kafka.allow("TOPIC", "*", "WRITE", "CREATE")
    cluster = launcher.cluster(1).start()

    def command(*arguments, code=0):
        return run(launcher.binary, *arguments, "-b", cluster.bootstrap, code=code)

    def status():
        return json.loads(subprocess.run([launcher.binary, "link", "status", "hq", "-o", "json", "-b", cluster.bootstrap],
                                         capture_output=True, check=False).stdout)

    command("topic", "create", "photos")
    produce(cluster.bootstrap, "photos", [(None, value) for name in "abc" for value in (name, os.urandom(300_000))] + [(None, "d")])
    command("link", "add", "hq", "--to", kafka.address, "--topics", "photos", "--compression", "none", "--client-config", kafka.properties)
    eventually(lambda: status()["state"] == "blocked", "the rejection", 120, 1)
    assert "socket.request.max.bytes" in status()["problems"][0]["message"]
    command("link", "skip", "hq", "--all", "--yes")
    eventually(lambda: (found := status())["skipped_count"] == 3 and found["lag_records"] == 0, "the other records", 120, 1)
    equal([record.value() for record in read_topic(kafka.bootstrap, "photos")[0][0]], [b"a", b"b", b"c", b"d"], "the records")

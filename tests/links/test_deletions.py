"""A link to or from Apache Kafka deletes what its source has deleted, and nothing else."""

import time

import confluent_kafka as ck
import confluent_kafka.admin as cka

from harness.checks import equal, eventually
from harness.process import run

from .secured_kafka import AUTHORIZER, SecuredKafka, await_all, read_topic

DAY_MS = 86_400_000


def produce_days(bootstrap, topic, count):
    """Writes `count` records of 4 kB that lz4 shrinks, with timestamps that cover the last ten days."""
    producer = ck.Producer({"bootstrap.servers": bootstrap, "compression.type": "lz4", "batch.num.messages": 20})
    now_ms = int(time.time() * 1000)
    for number in range(count):
        producer.produce(topic, b"%d" % number * 1000, timestamp=now_ms - 10 * DAY_MS * (count - number) // count)
    equal(producer.flush(60), 0, "the unsent records")


def record_count(bootstrap, topic):
    return sum(len(records) for records in read_topic(bootstrap, topic)[0].values())


def admin_of(bootstrap):
    return cka.AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})


def offset_of(admin, group):
    listed, = await_all(admin.list_consumer_group_offsets([ck.ConsumerGroupTopicPartitions(group)]))
    return next((partition.offset for partition in listed.topic_partitions), None)


def test_a_mirror_keeps_old_records_until_its_promotion_and_loses_a_deleted_group(launcher):
    kafka = SecuredKafka(launcher)
    kafka.allow("TOPIC", "*", "READ", "DESCRIBE_CONFIGS")
    kafka.allow("GROUP", "*", "DESCRIBE")
    kafka.create_topic("orders", 1)
    produce_days(kafka.bootstrap, "orders", 4000)

    def commit(group):
        """The error of a partition, such as a coordinator that is still loading, raises nothing."""
        offsets = ck.ConsumerGroupTopicPartitions(group, [ck.TopicPartition("orders", 0, 100)])
        await_all(kafka.admin.alter_consumer_group_offsets([offsets]))
        return offset_of(kafka.admin, group) == 100

    eventually(lambda: commit("billing") and commit("restarted"), "the offsets at the source", 60)
    cluster = launcher.cluster(1, AUTHORIZER | {"log.retention.check.interval.ms": 500, "log.initial.task.delay.ms": 0}).start()
    admin = admin_of(cluster.bootstrap)

    def link(*arguments, code=0):
        return run(launcher.binary, "link", *arguments, "-b", cluster.bootstrap, code=code)

    add = ("add", "old", "--from", kafka.address, "--topics", "*", "--client-config", kafka.properties)
    assert "regular expression" in link(*add, "--groups", ".*", code=1)
    link(*add, "--groups", "*")
    eventually(lambda: offset_of(admin, "restarted") == 100, "the copied offset", 60)
    await_all(kafka.admin.delete_consumer_groups(["restarted"]))
    eventually(lambda: offset_of(admin, "restarted") is None, "the removal of the offset", 60)
    equal(offset_of(admin, "billing"), 100, "the offset of the other group")
    eventually(lambda: record_count(cluster.bootstrap, "orders") == 4000, "all records", 60)

    assert "already reached by 120" in link("promote", "old", "--dry-run")
    assert "--yes" in link("promote", "old", code=2)
    equal(record_count(cluster.bootstrap, "orders"), 4000, "the records before the promotion")
    await_all(kafka.admin.incremental_alter_configs([cka.ConfigResource("TOPIC", "orders", incremental_configs=[
        cka.ConfigEntry("retention.ms", "-1", incremental_operation=cka.AlterConfigOpType.SET)])]))
    eventually(lambda: "no stored data" in link("promote", "old", "--dry-run"), "the new retention", 60)
    link("promote", "old")
    equal(record_count(cluster.bootstrap, "orders"), 4000, "the records after the promotion")


def test_old_records_that_are_pushed_get_the_retention_of_their_topic(launcher):
    kafka = SecuredKafka(launcher)
    kafka.allow("TOPIC", "*", "WRITE", "CREATE")
    cluster = launcher.cluster(1).start()
    run(launcher.binary, "topic", "create", "archive", "-c", "retention.ms=-1", "-b", cluster.bootstrap)
    produce_days(cluster.bootstrap, "archive", 100)
    run(launcher.binary, "link", "add", "hq", "--to", kafka.address, "--topics", "archive",
        "--client-config", kafka.properties, "-b", cluster.bootstrap)
    eventually(lambda: "archive" in kafka.admin.list_topics(timeout=10).topics, "the topic in Kafka", 60)
    eventually(lambda: record_count(kafka.bootstrap, "archive") == 100, "all records", 60)
    settings, = await_all(kafka.admin.describe_configs([cka.ConfigResource("TOPIC", "archive")]))
    equal(settings["retention.ms"].value, "-1", "the retention in Kafka")

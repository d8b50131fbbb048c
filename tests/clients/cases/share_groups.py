"""Share groups (KIP-932) with Java's client and tools, confluent-kafka and franz-go."""

import json
import re

import confluent_kafka as ck
import confluent_kafka.admin as cka

from harness.checks import equal, same_items
from harness.process import run

from . import confluent
from .apps import deployment as apps
from .external import CACHE, HERE, JAVA_CLAIM, JVM, SHARE_GROUPS_JAVA
from .model import Record

CASES = []
TOPIC, GROUP = "jobs", "workers"
TOOLS = "org.apache.kafka.tools"
# A member gets a new assignment with its next heartbeat.
SETTINGS = {"group.share.min.heartbeat.interval.ms": 500, "group.share.heartbeat.interval.ms": 500}
# The tests of franz-go's own suite that need share groups.
FRANZ_GO_TESTS = ("TestShareGroup", "TestShareGroupETL", "TestShareGroupAckOnClose", "TestShareGroupOffsetsAdmin",
                  "TestConsumeRegexShareSkipsInternal")


def case(client, **options):
    return apps.case(client, SETTINGS, cases=CASES, **options)


def create_queue(deployment, partitions=1):
    """Configures the group first, so that a broker that knows the topic knows these settings too."""
    settings = {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": "60000"}
    group = cka.ConfigResource(cka.ResourceType.GROUP, GROUP, incremental_configs=[
        cka.ConfigEntry(key, value, incremental_operation=cka.AlterConfigOpType.SET) for key, value in settings.items()])
    confluent.result(deployment.client.admin().incremental_alter_configs([group]), group)
    deployment.create_topics(partitions, TOPIC)


def send(deployment, values, partitions=1, codec="none"):
    """Returns the partition and the offset of each value."""
    records = [Record(str(value).encode(), partition=index % partitions) for index, value in enumerate(values)]
    return deployment.client.produce(TOPIC, records, codec, idempotent=True)


# confluent-kafka


def member(deployment, mode):
    consumer = ck.ShareConsumer(deployment.client.base(group_id=GROUP, share_acknowledgement_mode=mode))
    consumer.subscribe([TOPIC])
    return apps.until_exit(consumer)


def take(deployment, consumer, count, outcome=None):
    """Returns (value, delivery count) for `count` records. `outcome` maps a value to its explicit acknowledgement."""
    deliveries = []
    while len(deliveries) < count:
        for message in deployment.wait(lambda: list(consumer.poll(1)), f"more than {len(deliveries)} records"):
            assert not message.error(), message.error()
            deliveries.append((message.value().decode(), message.delivery_count()))
            if outcome:
                consumer.acknowledge(message, outcome(message.value().decode()))
        errors = consumer.commit_sync()
        assert not any(errors.values()), errors
    return deliveries


def as_named(value):
    return ck.AcknowledgeType[value]


@case("confluent-kafka")
def implicit_acknowledgements_cover_every_partition_and_codec(deployment):
    create_queue(deployment, 3)
    for codec in confluent.CODECS:
        values = [f"{codec}{number}" for number in range(1500)]
        send(deployment, values, 3, codec)
        with member(deployment, "implicit") as consumer:
            same_items(take(deployment, consumer, len(values)), [(value, 1) for value in values], "the deliveries")


@case("confluent-kafka")
def only_released_records_return_until_the_delivery_limit(deployment):
    create_queue(deployment)
    send(deployment, ["RELEASE", "ACCEPT", "REJECT"])
    consumer = member(deployment, "explicit")
    same_items(take(deployment, consumer, 7, as_named), [("ACCEPT", 1), ("REJECT", 1), *(("RELEASE", n) for n in range(1, 6))],
               "the deliveries")
    send(deployment, ["ACCEPT"])
    equal(take(deployment, consumer, 1, as_named), [("ACCEPT", 1)], "after the delivery limit")


@case("confluent-kafka", faults=True)
def a_member_continues_after_sigkill_of_each_broker(deployment):
    create_queue(deployment, 3)
    consumer, accepted = member(deployment, "implicit"), set()

    def has_received(sent):
        places = {(message.partition(), message.offset()) for message in consumer.poll(1) if not message.error()}
        equal(places & accepted, set(), "records that were delivered after their acceptance")
        succeeded = {where.partition for where, error in consumer.commit_sync().items() if not error}
        accepted.update(place for place in places if place[0] in succeeded)
        sent -= places
        return not sent

    def process_more():
        sent = set(send(deployment, range(30), 3))
        deployment.wait(lambda: has_received(sent), "the new records")

    process_more()
    for node in deployment.cluster.brokers:
        deployment.crash_broker(node, process_more)
    process_more()
    assert accepted, "no acknowledgement succeeded"


# Kafka's tools


def tool(deployment, name, *arguments):
    return run(*JVM, f"{TOOLS}.{name}", "--bootstrap-server", deployment.bootstrap, *arguments)


@case("console tools")
def kafka_share_groups_administers_the_group_of_a_console_share_consumer(deployment):
    def consume(count):
        return tool(deployment, "consumer.ConsoleShareConsumer", "--topic", TOPIC, "--group", GROUP, "--max-messages", count).split()

    def groups(*arguments):
        return tool(deployment, "consumer.group.ShareGroupCommand", "--timeout", 60_000, *arguments)

    def described():
        header, *rows = (line.split() for line in groups("--describe", "--group", GROUP).strip().splitlines())
        return [[row[header.index(column)] for column in ("TOPIC", "START-OFFSET", "LAG")] for row in rows]

    create_queue(deployment)
    send(deployment, "abc")
    equal(consume(3), list("abc"), "the records")
    send(deployment, "de")
    equal(described(), [[TOPIC, "3", "2"]], "the offsets")
    equal(groups("--list", "--state").split(), ["GROUP", "STATE", GROUP, "Empty"], "the groups")
    groups("--reset-offsets", "--group", GROUP, "--topic", TOPIC, "--to-earliest", "--execute")
    with member(deployment, "implicit") as consumer:
        equal(take(deployment, consumer, 5), [(value, 1) for value in "abcde"], "the deliveries after the reset")
        assert f"{TOPIC}:0" in groups("--describe", "--members", "--group", GROUP)
    groups("--delete-offsets", "--group", GROUP, "--topic", TOPIC)
    equal(described(), [], "the offsets after their deletion")
    groups("--delete", "--group", GROUP)
    equal(groups("--list").split(), [], "the groups after the deletion")


@case("console tools")
def kafka_share_consumer_perf_test_reads_one_partition_with_four_members(deployment):
    create_queue(deployment)
    send(deployment, range(20_000))
    output = tool(deployment, "ShareConsumerPerformance", "--topic", TOPIC, "--group", GROUP, "--num-records", 20_000,
                  "--threads", 4, "--timeout", 120_000)
    header, row = (line.split(", ") for line in output.splitlines() if ", " in line)
    equal(row[header.index("data.consumed.in.nMsg")], "20000", "the number of records")


@case("console tools", faults=True)
def kafka_verifiable_share_consumer_continues_after_sigkill_of_each_broker(deployment):
    create_queue(deployment, 3)
    process = deployment.run("consumer", *JVM, f"{TOOLS}.VerifiableShareConsumer", "--bootstrap-server", deployment.bootstrap,
                             "--topic", TOPIC, "--group-id", GROUP, "--acknowledgement-mode", "sync")

    def acknowledged():
        """Returns the records whose acknowledgement has a result. One that failed may still have taken effect."""
        finished, accepted = set(), set()
        for event in map(json.loads, re.findall(r"^\{.*\}\n", process.log.read_text(), re.MULTILINE)):
            places = {(one["partition"], offset) for one in event.get("partitions", []) for offset in one["offsets"]}
            if event["name"] == "records_consumed":
                equal(places & accepted, set(), "records that were delivered after their acceptance")
            elif event["name"] == "offsets_acknowledged":
                finished |= places
                accepted |= places if event["success"] else set()
        return finished if accepted else set()

    def process_more():
        sent = set(send(deployment, range(30), 3))
        deployment.wait(lambda: sent <= acknowledged(), "the acknowledgements of the new records")

    process_more()
    for node in deployment.cluster.brokers:
        deployment.crash_broker(node, process_more)
    process_more()


# Cases in other languages


def register_java(claim):
    case("java", name=claim)(lambda deployment: run(*JVM, "Main", deployment.bootstrap, claim))


def register_franz_go(test):
    @case("franz-go", name=test, slow=True)
    def run_test(deployment):
        run(HERE / "setup", "--only", "franz-go", timeout_s=apps.TIMEOUT_S)
        output = run(CACHE / "bin/franz-go-tests", "-test.v", f"-test.run=^{test}$", KGO_SEEDS=deployment.bootstrap,
                     KGO_TEST_RF=str(deployment.count), KGO_TEST_RECORDS="50000", KGO_LOG_LEVEL="warn")
        # Without share groups the test would skip itself.
        assert f"--- PASS: {test} " in output, output


for name in re.findall(JAVA_CLAIM, SHARE_GROUPS_JAVA.read_text(), re.MULTILINE):
    register_java(name)
for name in FRANZ_GO_TESTS:
    register_franz_go(name)

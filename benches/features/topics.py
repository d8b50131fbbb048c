"""Tasks that create, change and delete topics."""

import confluent_kafka as ck
import confluent_kafka.admin as cka
from sides import LIMIT_S, Fixture, Peer, Side, Task, cost_of, file_of

ONE_REQUEST = "one request to Kafka"


def topic_create(side: Side, count: int) -> float:
    names = side.new_names(count)

    def create() -> None:
        if side.is_kafka:
            side.create(names)
        else:
            side.command("topic", "create", *names)
        # Kafka responds before the partitions exist.
        side.await_partitions(names)

    return cost_of(create).seconds


def topic_delete(side: Side, count: int, is_command: bool) -> float:
    names = side.new_names(count)
    side.create(names)
    side.await_partitions(names)
    if not is_command:
        return cost_of(lambda: [one.result() for one in side.admin.delete_topics(names, operation_timeout=LIMIT_S).values()]).seconds
    return cost_of(lambda: side.command("topic", "delete", "--yes", *names)).seconds


def delete_records(side: Side, partitions: int) -> float:
    topic, producer = side.new_topic(partitions), ck.Producer({"bootstrap.servers": side.bootstrap})
    for index in range(10 * partitions):
        producer.produce(topic, b"value", partition=index % partitions)
    assert producer.flush(LIMIT_S) == 0
    wanted = [ck.TopicPartition(topic, index, 5) for index in range(partitions)]
    return cost_of(lambda: [one.result() for one in side.admin.delete_records(wanted).values()]).seconds


def apply(side: Side, count: int, is_repeated: bool) -> float:
    """A file with two ACLs for each topic."""
    names = side.new_names(count)
    tables = (f'[topics."{name}"]\nsettings."retention.ms" = "30d"\n[[acls]]\nuser = "{name}"\n'
              f'allow = ["read", "write"]\nresources = "topic:{name}"'.encode() for name in names)
    file = file_of(side, tables)
    if is_repeated:
        side.command("apply", "-f", file)
    seconds = cost_of(lambda: side.command("apply", "-f", file)).seconds
    side.command("apply", "-f", file_of(side, []), "--prune", "--yes")
    return seconds


def fill_to(side: Side, count: int) -> None:
    while (missing := count - len(side.admin.list_topics(timeout=LIMIT_S).topics)) > 0:
        names = side.new_names(min(missing, 500))
        side.create(names)
        side.await_partitions(names)


def one_topic(side: Side, existing: int) -> float:
    def create_singly() -> None:
        names = side.new_names(100)
        for name in names:
            side.create([name])
        side.await_partitions(names)

    return cost_of(create_singly).seconds


def one_setting(side: Side, existing: int) -> float:
    topic = side.new_topic()

    def change(value: int) -> None:
        entry = cka.ConfigEntry("retention.ms", str(10**9 + value), incremental_operation=cka.AlterConfigOpType.SET)
        resource = cka.ConfigResource(cka.ResourceType.TOPIC, topic, incremental_configs=[entry])
        side.admin.incremental_alter_configs([resource])[resource].result()

    def change_often() -> None:
        for value in range(100):
            change(value)

    return cost_of(change_often).seconds


EMPTY, MANY = Fixture(), Fixture(fill_to)
WITH_ACLS = Fixture(settings={"authorizer.enable": "true", "super.users": "User:ANONYMOUS"})

TASKS = [
    Task("topic_create", topic_create, (50, 500), "topics", "s", ONE_REQUEST, Peer.KAFKA, fixture=EMPTY),
    Task("topic_delete", lambda side, size: topic_delete(side, size, is_command=not side.is_kafka), (50, 500), "topics", "s",
         ONE_REQUEST, Peer.KAFKA, fixture=EMPTY),
    Task("topic_delete_request", lambda side, size: topic_delete(side, size, is_command=False), (50, 500), "topics", "s",
         "the same request to Kafka", Peer.KAFKA, fixture=EMPTY),
    Task("delete_records", delete_records, (100, 1000), "partitions", "s", "Kafka", Peer.KAFKA,
         "which stores the new start offsets up to a minute later"),
    Task("apply", lambda side, size: apply(side, size, is_repeated=False), (500, 5000), "topics", "s", "no peer", None, fixture=WITH_ACLS),
    Task("apply_again", lambda side, size: apply(side, size, is_repeated=True), (500, 5000), "topics", "s", "no peer", None, fixture=WITH_ACLS),
    Task("one_setting", one_setting, (600, 6000), "topics", "s for 100", "Kafka", Peer.KAFKA, fixture=MANY),
    Task("one_topic", one_topic, (600, 6000), "other topics", "s for 100", "Kafka", Peer.KAFKA, fixture=MANY),
]

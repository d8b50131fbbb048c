"""Tasks that copy records to another cluster."""

import time

import confluent_kafka as ck
import confluent_kafka.admin as cka
from harness import mirror_maker
from harness.checks import eventually
from sides import LIMIT_S, Fixture, Peer, Side, Task, cpu_seconds

RECORD_COUNT = 200_000


def push_keyed(side: Side, partitions: int) -> float:
    """librdkafka has placed the keys, and the link places them as the Java client does: each pair of partitions has records.

    MirrorMaker keeps the partitions. Its start is not counted.
    """
    target = Side(side.launcher, f"{side.directory.name}-{side.new_names()[0]}", side.binary, None, Fixture())
    topic = side.new_topic(partitions)
    target.create([topic], partitions)
    producer = ck.Producer({"bootstrap.servers": side.bootstrap, "queue.buffering.max.messages": RECORD_COUNT})
    ends = {ck.TopicPartition(topic, index): cka.OffsetSpec.latest() for index in range(partitions)}

    def write(count: int) -> None:
        for number in range(count):
            producer.produce(topic, b"v" * 100, b"device-%d" % number)
        assert producer.flush(LIMIT_S) == 0

    def await_copy(count: int) -> None:
        eventually(lambda: sum(end.result().offset for end in target.admin.list_offsets(ends).values()) >= count, "the copy", LIMIT_S)

    if side.is_kafka:
        copier = mirror_maker.start(side.launcher, side.bootstrap, target.bootstrap, topic)
        write(1)
        await_copy(1)
        time.sleep(2)
        before = cpu_seconds(copier)
        write(RECORD_COUNT - 1)
    else:
        write(RECORD_COUNT)
        copier, before = side.process, cpu_seconds(side.process)
        side.command("link", "add", topic, "--to", target.bootstrap, "--topics", topic)
    await_copy(RECORD_COUNT)
    cost = cpu_seconds(copier) - before
    if side.is_kafka:
        copier.kill()
    else:
        side.command("link", "remove", topic, "--yes")
    target.process.kill()
    return cost


TASKS = [Task("push_keyed", push_keyed, (20, 200), "partitions", "CPU s", "MirrorMaker 2", Peer.KAFKA)]

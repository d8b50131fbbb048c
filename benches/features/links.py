"""Tasks that copy records to another cluster."""

import time
from collections.abc import Callable

import confluent_kafka as ck
import confluent_kafka.admin as cka
from harness import mirror_maker
from harness.checks import eventually
from harness.mqtt.wire import Message
from mqtt import connect, publish, receive
from sides import LIMIT_S, Fixture, Peer, Side, Task, cost_of, cpu_seconds

RECORD_COUNT = 200_000
# What each site sends, and gets, in one exchange.
UP_COUNT, DOWN_COUNT = 200, 20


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


def add_sites(centre: Side, count: int) -> None:
    """Each site is a broker process on this machine."""
    while len(centre.sites) < count:
        name = f"site{len(centre.sites)}"
        site = Side(centre.launcher, f"{centre.directory.name}-{name}", centre.binary, None, Fixture())
        site.command("link", "add", "hq", "--to", centre.bootstrap, "--topics", "mqtt.messages", "--down", f"cmd/{name}/#")
        centre.sites.append(site)


def exchange(centre: Side, count: int) -> None:
    devices, application = [connect(site) for site in centre.sites], connect(centre)
    application.subscribe("plant/#", qos=1)
    for device in devices:
        device.subscribe("cmd/#", qos=1)
    publish(connect(centre), [Message(f"cmd/site{number}/valve", b"open", 1) for number in range(count)] * DOWN_COUNT)
    for number, device in enumerate(devices):
        publish(device, [Message(f"plant/site{number}/sensor{sensor}", b"21.5", 1) for sensor in range(UP_COUNT)])
    receive(application, count * UP_COUNT)
    for device in devices:
        receive(device, DOWN_COUNT)
    for client in (*devices, application):
        client.disconnect()


def centre_cpu(centre: Side, call: Callable[[], object]) -> float:
    before = cpu_seconds(centre.process)
    call()
    return cpu_seconds(centre.process) - before


SITES = Fixture(add_sites)
TASKS = [
    Task("sites_exchange", lambda side, count: centre_cpu(side, lambda: exchange(side, count)), (20, 200), "sites",
         "CPU s of the centre", fixture=SITES),
    Task("sites_idle", lambda side, count: centre_cpu(side, lambda: time.sleep(20)), (20, 200), "sites",
         "CPU s of the centre in 20 s", fixture=SITES),
    Task("sites_list", lambda side, count: cost_of(lambda: side.command("link", "sites")).seconds, (20, 200), "sites", "s", fixture=SITES),
    Task("push_keyed", push_keyed, (20, 200), "partitions", "CPU s", "MirrorMaker 2", Peer.KAFKA),
]

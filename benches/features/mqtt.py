"""Tasks of MQTT clients. Where the client is in Python, its own time is part of both costs."""

import functools
import random
import select
import subprocess
import time
from collections.abc import Callable

from harness.mqtt import wire
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message
from sides import LIMIT_S, NO_FSYNC, Fixture, Peer, Side, Task, cost_of, file_of, log_lines, run

MOSQUITTO = "mosquitto", Peer.MOSQUITTO
STORED = {"clean": False, "session_expiry": 3600}
# The most unacknowledged publishes, which is mosquitto's default.
WINDOW = 20


def connect(side: Side, client_id: str = "", /, **options: object) -> Raw:
    client = Raw(side.mqtt)
    assert client.connect(client_id or side.new_names()[0], **options) == 0
    return client


def publish(client: Raw, messages: list[Message]) -> None:
    for start in range(0, len(messages), WINDOW):
        client.publish(*messages[start:start + WINDOW])


def receive(client: Raw, count: int) -> None:
    for _ in range(count):
        client.next()


def tool(side: Side, name: str, *arguments: object) -> list[object]:
    host, port = side.mqtt.split(":")
    return [name, "-h", host, "-p", port, *arguments]


def connects(side: Side, count: int) -> float:
    return cost_of(lambda: [connect(side).disconnect() for _ in range(count)]).seconds


def one_by_one(side: Side, count: int, qos: int) -> float:
    """Between two stored sessions. Each message is sent when the previous exchange is complete."""
    publisher, subscriber = connect(side, **STORED), connect(side, **STORED)
    subscriber.subscribe(subscriber.client_id, qos=qos)

    def exchange() -> None:
        for _ in range(count):
            packet_id = publisher.next_id()
            publisher.send(wire.publish(Message(subscriber.client_id, b"21.5", qos), packet_id))
            if qos:
                publisher.response()
            if qos == 2:
                publisher.send(wire.ack("PUBREL", packet_id))
            subscriber.next()
            if qos == 2:
                subscriber.pump()
                publisher.response("PUBCOMP")

    return cost_of(exchange).seconds


def stream(side: Side, count: int, size: int) -> float:
    """From mosquitto_pub to mosquitto_sub, with QoS 1."""
    topic, payload = side.new_names()[0], random.Random(1).randbytes(size // 2).hex().encode()
    lines = file_of(side, [payload] * count)
    connect(side).publish(Message(topic, b"subscribed", retain=True))
    command = [str(word) for word in tool(side, "mosquitto_sub", "-t", topic, "-q", 1, "-C", count + 1, "-F", "%l")]
    output = side.directory / "output"
    with output.open("wb") as sink, subprocess.Popen(command, stdout=sink) as subscriber:
        while not output.stat().st_size:
            time.sleep(0.01)
        return cost_of(lambda: (run(*tool(side, "mosquitto_pub", "-t", topic, "-q", 1, "-l"), stdin=lines), subscriber.wait(LIMIT_S))).seconds


def subscribes(side: Side, count: int, is_stored: bool) -> float:
    client = connect(side, **STORED if is_stored else {})
    cost = cost_of(lambda: [client.subscribe(f"site/{number}/#") for number in range(count)])
    client.disconnect(session_expiry=0)
    return cost.seconds


def resumes(side: Side, count: int) -> float:
    names = side.new_names(count)
    for name in names:
        client = connect(side, name, **STORED)
        client.subscribe(f"commands/{name}")
        client.disconnect()
    return cost_of(lambda: [connect(side, name, **STORED).drop() for name in names]).seconds


def backlog(side: Side, count: int) -> float:
    client = connect(side, **STORED)
    client.subscribe(f"{client.client_id}/#")
    client.disconnect()
    run(*tool(side, "mosquitto_pub", "-t", f"{client.client_id}/a", "-q", 1, "-l"), stdin=file_of(side, log_lines(count)))
    return cost_of(lambda: run(*tool(side, "mosquitto_sub", "-c", "-i", client.client_id, "-t", "other", "-q", 1, "-C", count))).seconds


def retained(side: Side, count: int) -> float:
    prefix, = side.new_names()
    publish(connect(side), [Message(f"{prefix}/{number}/state", b"on", 0, retain=True) for number in range(count)])
    time.sleep(0.5)
    return cost_of(lambda: run(*tool(side, "mosquitto_sub", "-t", f"{prefix}/+/state", "-C", count))).seconds


def fan_out(side: Side, count: int, is_shared: bool) -> float:
    """Ten subscribers get `count` messages together."""
    topic, = side.new_names()
    members = [connect(side) for _ in range(10)]
    for member in members:
        member.subscribe(f"$share/workers/{topic}" if is_shared else topic, qos=0)
    lines = file_of(side, [b"job"] * (count if is_shared else count // 10))

    def deliver() -> None:
        run(*tool(side, "mosquitto_pub", "-t", topic, "-l"), stdin=lines)
        left = count
        while left:
            ready = select.select([member.socket for member in members], [], [], LIMIT_S)[0]
            left -= sum(one.recv(1 << 20).count(b"b") for one in ready)

    return cost_of(deliver).seconds


def wills(side: Side, count: int) -> float:
    watcher = connect(side)
    watcher.subscribe(watcher.client_id)
    devices = [connect(side, will=Message(watcher.client_id, b"offline")) for _ in range(count)]

    def drop_all() -> None:
        for device in devices:
            device.drop()
        receive(watcher, count)

    return cost_of(drop_all).seconds


def pub_lines(side: Side, count: int) -> float:
    topic, lines = side.new_names()[0], file_of(side, log_lines(count))
    if side.is_mosquitto:
        return cost_of(lambda: run(*tool(side, "mosquitto_pub", "-t", topic, "-q", 1, "-l"), stdin=lines)).seconds
    return cost_of(lambda: run(side.binary, "pub", "-h", side.mqtt, "-q", 1, topic, stdin=lines)).seconds


def sub_since(side: Side, count: int) -> float:
    """mosquitto has no history, so a stored session gets the same messages."""
    if side.is_mosquitto:
        return backlog(side, count)
    topic, = side.new_names()
    run(side.binary, "pub", "-h", side.mqtt, topic, stdin=file_of(side, log_lines(count)))
    return cost_of(lambda: run(side.binary, "sub", "-h", side.mqtt, topic, "--since", "1h", "-n", count)).seconds


SHARED = Fixture()


def task(name: str, measure: Callable[[Side, int], float], count: int, size_unit: str, skipped_work: str = "") -> Task:
    return Task(f"mqtt_{name}", measure, (count, 10 * count), size_unit, "s", *MOSQUITTO, skipped_work, SHARED)


TASKS = [
    task("connect", connects, 100, "connections"),
    *(task(f"qos{qos}", functools.partial(one_by_one, qos=qos), 50, "messages", NO_FSYNC) for qos in range(3)),
    task("100_b", functools.partial(stream, size=100), 5_000, "messages", NO_FSYNC),
    task("16_kb", functools.partial(stream, size=16_000), 500, "messages", NO_FSYNC),
    task("256_kb", functools.partial(stream, size=256_000), 50, "messages", NO_FSYNC),
    task("subscribe", functools.partial(subscribes, is_stored=False), 100, "filters"),
    task("subscribe_stored", functools.partial(subscribes, is_stored=True), 100, "filters", NO_FSYNC),
    task("resume", resumes, 50, "sessions", NO_FSYNC),
    task("backlog", backlog, 5_000, "messages"),
    task("retained", retained, 2_000, "names"),
    task("fan_out", functools.partial(fan_out, is_shared=False), 20_000, "deliveries"),
    task("shared", functools.partial(fan_out, is_shared=True), 5_000, "messages"),
    task("wills", wills, 50, "devices", NO_FSYNC),
    task("pub", pub_lines, 5_000, "lines"),
    task("sub_since", sub_since, 5_000, "messages"),
]

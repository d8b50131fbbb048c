"""The MQTT rows: Highwater with its defaults beside mosquitto, which has persistence in the session rows only, NATS and RabbitMQ.

Every measurement gets a newly started broker, and the other broker does not run meanwhile.
"""

import contextlib
import os
import resource
import time

from brokers import Broker, Highwater
from harness import mosquitto, nats, rabbitmq
from harness.checks import equal
from harness.ports import reserve_port
from harness.process import Process

# Parameters of the rows, as documented in docs/contributors/benchmarking.md.
SUBSCRIBERS = 500
PUBLISHERS = 50
WINDOWS = (1, 20)
IDLE_CLIENTS = 5_000
FAST_SUBSCRIBERS = 20
# Messages a second by durability, as in the end-to-end rows of Kafka.
RATES = {"fsync": 200, "replicated": 1_000}
DIRECTIONS = (("mqtt", "kafka"), ("kafka", "mqtt"))
# Numbers of sessions that resume with BACKLOG messages each; the goal for the rate applies to the last.
RESUMED_SESSIONS = (500, 1_000, 2_000)
BACKLOG = 100
TOPICS = {"own": (), "common": ("--common-topics",)}
OFFLINE_SESSIONS = 100_000
# The sessions of the baseline, and those that resume after a restart: enough for every coordinator partition.
PROBED_SESSIONS = 16
IDLE_SECONDS = 5

WARMUP_SECONDS = 0.3
# RabbitMQ loads and compiles its modules at their first use.
DELIVERY_WARMUP_SECONDS = 1


class MqttHighwater(Highwater):
    """One Highwater broker with an MQTT listener."""

    # The log cleaner compacts the records of new sessions once, within `log.cleaner.backoff.ms` (15 s).
    settle_seconds = 17

    def __init__(self, bench, name):
        super().__init__(bench, name)
        self.mqtt = self.listeners["mqtt"] = f"127.0.0.1:{reserve_port()}"


class Peer(Broker):
    """Another MQTT broker."""

    def __init__(self, bench):
        super().__init__(bench, self.side)
        self.mqtt = f"127.0.0.1:{self.port}"

    def start(self):
        self.process = self.bench.add(self.configure())
        self.process.spawn()
        self.process.await_start()


class Mosquitto(Peer):
    """One mosquitto broker. By default it keeps messages in memory only."""

    side = "mosquitto"
    settle_seconds = 1
    # Further lines of its configuration file.
    lines = ()

    def configure(self) -> Process:
        return mosquitto.Mosquitto(self.directory, self.port, self.lines, self.bench.options.mosquitto)

    def persist(self):
        """Saves sessions at a clean stop and drops no queued message. The window to a client is Highwater's."""
        self.lines = ("persistence true", "max_queued_messages 1000000", "max_inflight_messages 128", "set_tcp_nodelay true",
                      "connection_messages false")


class Nats(Peer):
    """One NATS server. By default it acknowledges without an fsync."""

    side = "nats"
    jetstream = ()

    def configure(self) -> Process:
        return nats.Nats(self.directory, self.port, self.jetstream, self.bench.options.nats)


class NatsWithFsync(Nats):
    side = "nats_sync"
    jetstream = ("sync_interval: always",)


class RabbitMq(Peer):
    """One RabbitMQ node. Each stored session has a quorum queue, which fsyncs a message before its PUBACK."""

    side = "rabbitmq"

    def configure(self) -> Process:
        """The window to a client is Highwater's. Source: https://www.rabbitmq.com/docs/mqtt#quorum-queues"""
        conf = ("mqtt.durable_queue_type = quorum", "mqtt.prefetch = 128")
        node = rabbitmq.RabbitMq(self.directory, self.port, conf, self.bench.options.rabbitmq)
        self.bench.add(node.epmd).spawn()
        return node

    def discard(self) -> None:
        if self.process and self.process.epmd.is_alive():
            self.process.epmd.kill()
        super().discard()


def brokers(bench, persistent=False, kinds=(MqttHighwater, Mosquitto)):
    """Stops the brokers of the Kafka rows and returns Highwater and, if it is installed, mosquitto."""
    bench.stop()
    # Inherited by the brokers and the generator; the usual soft limit is 1,024.
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    ours, theirs = kinds
    sides = [ours(bench, "highwater-mqtt")]
    if bench.options.mosquitto:
        sides.append(theirs(bench))
        if persistent:
            sides[-1].persist()
    return sides


@contextlib.contextmanager
def started(side):
    try:
        side.start()
        yield
    finally:
        side.discard()


def measure(bench, row, side, load, *arguments):
    figures = bench.load("mqtt", load, "--mqtt", side.mqtt, "--broker-pid", side.pid, *arguments)
    bench.record(row, side, figures)


def span(bench):
    return ("--warmup", WARMUP_SECONDS, "--seconds", bench.options.seconds)


def mqtt_fan_out(bench):
    """QoS 0 from one publisher to 500 subscribers: deliveries a second."""
    for side in bench.turns(brokers(bench)):
        with started(side):
            measure(bench, "mqtt_fan_out", side, "fan-out", *span(bench), "--subscribers", SUBSCRIBERS)


def mqtt_publish(bench):
    """QoS 1 from 50 publishers with 1 and with 20 messages in flight each: PUBACKs a second."""
    sides = brokers(bench)
    if bench.options.nats:
        sides += [Nats(bench), NatsWithFsync(bench)]
    for window in WINDOWS:
        for side in bench.turns(sides):
            os.sync()
            with started(side):
                measure(bench, f"mqtt_publish_{window}", side, "publish", *span(bench),
                        "--publishers", PUBLISHERS, "--in-flight", window)


def mqtt_deliver(bench) -> None:
    """QoS 1 from 50 publishers to 50 stored sessions, with 1 and with 20 messages in flight each: deliveries a second."""
    sides = brokers(bench)[:1] + ([RabbitMq(bench)] if bench.options.rabbitmq else [])
    for window in WINDOWS:
        for side in bench.turns(sides):
            with started(side):
                os.sync()
                measure(bench, f"mqtt_deliver_{window}", side, "publish", "--deliver", "--warmup", DELIVERY_WARMUP_SECONDS,
                        "--seconds", bench.options.seconds, "--publishers", PUBLISHERS, "--in-flight", window)
                if isinstance(side, RabbitMq):
                    equal(side.process.queue_types(), ["quorum"] * PUBLISHERS, "the types of RabbitMQ's queues")


def mqtt_idle(bench):
    """Broker memory for each of 5,000 idle connections, without and with a subscription."""
    for side in bench.turns(brokers(bench)):
        with started(side):
            measure(bench, "mqtt_idle", side, "idle", "--clients", IDLE_CLIENTS)


def mqtt_kafka(bench):
    """Latency from an MQTT publisher to a Kafka consumer, and the reverse. Highwater only."""
    side = brokers(bench)[0]
    for durability, rate in RATES.items():
        for sender, receiver in bench.turns(DIRECTIONS):
            with started(side):
                side.run("create-topics", "mqtt.messages", "--config", f"durability={durability}")
                measure(bench, f"{sender}_to_{receiver}_{durability}", side, "e2e", *span(bench),
                        "--bootstrap", side.bootstrap, "--from", sender, "--to", receiver, "--rate", rate)


def mqtt_stalled(bench):
    """Latency of 20 fast subscribers, without and beside a subscriber that does not read."""
    cases = [(side, stalled) for side in brokers(bench) for stalled in (0, 1)]
    for side, stalled in bench.turns(cases):
        with started(side):
            measure(bench, f"mqtt_stalled_{stalled}", side, "e2e", *span(bench), "--rate", 1_000,
                    "--subscribers", FAST_SUBSCRIBERS, "--stalled", stalled)


def mqtt_resume(bench):
    """Offline sessions with 100 messages each resume: messages a second, and broker CPU at three sizes."""
    sides = brokers(bench, persistent=True)
    for topics, flags in TOPICS.items():
        for count in RESUMED_SESSIONS:
            arguments = ("--sessions", count, "--messages", BACKLOG, *flags)
            for side in bench.turns(sides):
                with started(side):
                    bench.load("mqtt", "store", "--mqtt", side.mqtt, *arguments)
                    time.sleep(WARMUP_SECONDS)
                    measure(bench, f"mqtt_resume_{topics}_{count}", side, "resume", *arguments)


def offline(bench, side, count):
    """Returns the cost of `count` offline sessions: while idle, and in a restart until sessions resume."""
    with started(side):
        created = bench.load("mqtt", "store", "--mqtt", side.mqtt, "--sessions", count, "--messages", 0)
        time.sleep(side.settle_seconds if count > PROBED_SESSIONS else 1)
        before = side.usage()
        time.sleep(IDLE_SECONDS)
        figures = side.usage()
        figures |= {"cpu_s": round(figures["cpu_s"] - before["cpu_s"], 2), "sessions_s": created["messages_s"]}
        # The clean stop comes first, because mosquitto saves its sessions only then.
        for name, end in (("restart_s", side.stop), ("crash_restart_s", side.kill)):
            end()
            begun = time.monotonic()
            side.start()
            bench.load("mqtt", "resume", "--mqtt", side.mqtt, "--sessions", PROBED_SESSIONS, "--messages", 0)
            figures[name] = round(time.monotonic() - begun, 3)
        return figures | {"restarted_rss_mib": side.usage()["rss_mib"]}


def mqtt_offline(bench):
    """100,000 offline sessions beside 16: memory, idle CPU, and the time from a restart until sessions resume."""
    for side in brokers(bench, persistent=True) * max(1, bench.options.pairs // 2):
        few, many = (offline(bench, side, count) for count in (PROBED_SESSIONS, OFFLINE_SESSIONS))
        added = {f"added_{name}": max(0, round(many[name] - few[name], 3))
                 for name in ("rss_mib", "cpu_s", "restart_s", "crash_restart_s")}
        bench.record("mqtt_offline", side, many | added)


ROWS = (mqtt_fan_out, mqtt_publish, mqtt_deliver, mqtt_idle, mqtt_kafka, mqtt_stalled, mqtt_resume, mqtt_offline)

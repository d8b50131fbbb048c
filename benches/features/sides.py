"""The brokers that are compared, and the ways to measure a task."""

import enum
import os
import random
import resource
import subprocess
import time
from collections.abc import Callable, Iterable
from concurrent import futures
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import confluent_kafka as ck
import confluent_kafka.admin as cka
from harness import apache_kafka
from harness.broker import Broker
from harness.checks import eventually
from harness.launcher import Launcher
from harness.mosquitto import Mosquitto
from harness.ports import reserve_port
from harness.process import Process
from kafka import JVM_FLAGS

LIMIT_S = 600
NO_FSYNC = "which responds before it has stored anything on the disk"
# It drops no queued message, and does not delay small packets.
MOSQUITTO_CONF = ("persistence true", "max_queued_messages 0", "set_tcp_nodelay true", "connection_messages false")


class Peer(enum.Enum):
    KAFKA = enum.auto()
    MOSQUITTO = enum.auto()


@dataclass(frozen=True, eq=False)
class Fixture:
    """Brokers that several tasks share. `fill` gives them the state for a size. The settings are only those that turn a feature on."""

    fill: Callable[[Side, int], None] = lambda side, size: None
    settings: dict[str, str] = field(default_factory=dict)
    kafka_settings: dict[str, str] = field(default_factory=dict)


class Side:
    """A broker in a new directory: that of `binary`, or else `peer`. The commands are those of `binary` in both cases."""

    def __init__(self, launcher: Launcher, name: str, binary: Path, peer: Peer | None, fixture: Fixture) -> None:
        self.launcher, self.binary = launcher, binary
        self.is_kafka, self.is_mosquitto = peer is Peer.KAFKA, peer is Peer.MOSQUITTO
        self.directory: Path = launcher.directory / name
        self.directory.mkdir()
        self.process: apache_kafka.Node | Broker | Mosquitto = launcher.add(
            apache_kafka.Node(self.directory, fixture.kafka_settings, jvm_flags=JVM_FLAGS) if self.is_kafka
            else Mosquitto(self.directory, reserve_port(), MOSQUITTO_CONF) if self.is_mosquitto
            else Broker(binary, self.directory, ["kafka", "mqtt", "http"], [], fixture.settings))
        self.name_count = 0
        # The size for which the fixture has added state.
        self.filled = 0
        # The brokers that push to this one.
        self.sites: list[Side] = []
        self.start()

    def start(self) -> None:
        self.process.spawn()
        self.process.await_start()
        if not self.is_kafka:
            self.mqtt: str = self.process.address if self.is_mosquitto else self.process.addresses["mqtt"]
        if not self.is_mosquitto:
            self.bootstrap: str = self.process.bootstrap
            self.admin = cka.AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})
            self.admin.list_topics(timeout=LIMIT_S)

    def new_names(self, count: int = 1) -> list[str]:
        self.name_count += count
        return [f"t{number}" for number in range(self.name_count - count, self.name_count)]

    def create(self, names: list[str], partitions: int = 1) -> None:
        """Sends one request."""
        for created in self.admin.create_topics([cka.NewTopic(name, partitions) for name in names],
                                                operation_timeout=LIMIT_S, request_timeout=LIMIT_S).values():
            created.result()

    def new_topic(self, partitions: int = 1) -> str:
        """Returns once all partitions accept records."""
        name, = self.new_names()
        self.create([name], partitions)
        self.await_partitions([name], partitions)
        return name

    def await_partitions(self, names: list[str], partitions: int = 1) -> None:
        wanted = {ck.TopicPartition(name, index): cka.OffsetSpec.latest() for name in names for index in range(partitions)}
        deadline = time.monotonic() + LIMIT_S
        while True:
            asked = time.monotonic()
            done, waiting = futures.wait(self.admin.list_offsets(wanted, request_timeout=5).values(), timeout=6)
            if not waiting and not any(found.exception() for found in done):
                return
            assert time.monotonic() < deadline, f"{names[0]} has no leader"
            if waiting or asked > deadline - LIMIT_S + 10:
                # The client may keep an early response in which the topics were unknown.
                self.admin = cka.AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})
            time.sleep(0.1)

    def await_packed(self, topic: str) -> None:
        """Waits until Highwater has replaced the sealed segments of partition 0, beside which it writes packed files."""
        def is_packed() -> bool:
            directory = self.process.data / f"{topic}-0"
            active = max(int(segment.stem) for segment in directory.glob("*.msg"))
            return all(int(partial.stem) == active for partial in directory.glob("*.packed"))

        time.sleep(1)
        eventually(is_packed, f"{topic} is packed", LIMIT_S)

    def new_packed_topic(self, megabytes: int, *settings: str) -> tuple[str, range]:
        """Returns a topic of zstd batches as it is stored in the long run, and the timestamps of its records.

        Only Highwater gets `settings`.
        """
        topic = self.new_topic()
        if self.is_kafka:
            return topic, self.write_logs(topic, megabytes)
        self.command("topic", "alter", topic, *(f"-c{one}" for one in ("segment.compression.delay.ms=0", *settings)))
        timestamps = self.write_logs(topic, megabytes)
        self.await_packed(topic)
        return topic, timestamps

    def command(self, *arguments: object, stdin: Path | None = None) -> bytes:
        """Runs a command of `highwater` against this broker."""
        return run(self.binary, *arguments, "-b", self.bootstrap, stdin=stdin)

    def write_logs(self, topic: str, megabytes: int) -> range:
        """Writes JSON logs in zstd batches of 100 KB, with timestamps 1 ms apart. Returns those."""
        producer = ck.Producer({"bootstrap.servers": self.bootstrap, "compression.type": "zstd", "enable.idempotence": True,
                                "linger.ms": 100, "batch.size": 100_000})
        lines, now_ms = log_lines(10_007), int(time.time() * 1000)
        timestamps = range(now_ms - megabytes * 10**6 // len(lines[0]), now_ms)
        for timestamp in timestamps:
            while len(producer) > 50_000:
                producer.poll(0.01)
            producer.produce(topic, lines[timestamp % len(lines)], timestamp=timestamp)
        assert producer.flush(LIMIT_S) == 0
        return timestamps


@dataclass(frozen=True)
class Task:
    """`measure` returns the cost in `unit` for one of `sizes`. On the broker `peer`, it uses what `compared` names.

    `skipped_work` is what the peer does not store or verify. Such a row has no goal.
    """

    name: str
    measure: Callable[[Side, int], float]
    sizes: tuple[int, int]
    size_unit: str
    unit: str
    compared: str = "no peer"
    peer: Peer | None = None
    skipped_work: str = ""
    fixture: Fixture | None = None


class Cost(NamedTuple):
    """What a call took. The CPU time is that of the programs that it ran."""

    seconds: float
    cpu_seconds: float
    loopback_mb: float


def cost_of(call: Callable[[], object]) -> Cost:
    def now() -> Cost:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        sent = int(Path("/sys/class/net/lo/statistics/tx_bytes").read_text())
        return Cost(time.monotonic(), usage.ru_utime + usage.ru_stime, sent / 1e6)

    os.sync()
    before = now()
    call()
    return Cost(*(end - start for start, end in zip(before, now(), strict=True)))


def run(*command: object, stdin: Path | None = None) -> bytes:
    with open(stdin or os.devnull, "rb") as source:
        done = subprocess.run([str(word) for word in command], stdin=source, capture_output=True, timeout=LIMIT_S, check=False)
    assert done.returncode == 0, f"{command[:3]}: {done.stderr.decode()[-1000:]}"
    return done.stdout


def file_of(side: Side, lines: Iterable[bytes]) -> Path:
    path = side.directory / "input"
    path.write_bytes(b"".join(line + b"\n" for line in lines))
    return path


def cpu_seconds(process: Process) -> float:
    """The CPU time of all threads of a running process."""
    fields = Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def log_lines(count: int) -> list[bytes]:
    """Access logs of about 230 bytes, which zstd compresses to a sixth."""
    chance = random.Random(1)
    form = (b'{"level":"info","service":"checkout","method":"GET","path":"/api/v2/orders/%06d","status":%d,"trace":"%016x",'
            b'"agent":"Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/140.0","region":"eu-central","ms":%03d}')
    return [form % (chance.randrange(10**6), chance.choice((200, 200, 404)), chance.getrandbits(64), chance.randrange(999))
            for _ in range(count)]

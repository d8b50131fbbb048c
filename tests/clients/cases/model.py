"""What the cases of all clients share: record types, and the registry that pytest collects."""

import dataclasses
import itertools
import os
import time
import zlib

import pytest

from harness.checks import short

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
# Name of a third-party client or application -> the values of `Case.client` that run it.
PROGRAMS = {
    "Apache Kafka's client": {"java", "cluster", "kip-848 java"},
    "Apache Kafka's console tools": {"console tools", "tools", "kip-848 tools"},
    "confluent-kafka": {"confluent-kafka", "kip-848 confluent-kafka"},
    "kafka-python": {"kafka-python"}, "aiokafka": {"aiokafka"}, "kafkajs": {"kafkajs"}, "rdkafka": {"rdkafka"},
    "segmentio/kafka-go": {"kafka-go"}, "kcat": {"kcat"}, "Kafka Streams": {"streams"}, "Kafka Connect": {"connect"},
    "MirrorMaker 2": {"mirrormaker"}, "Quix Streams": {"quix"}, "paho-mqtt": {"paho-mqtt", "paho"}, "MQTT.js": {"mqtt.js"},
    "rumqttc": {"rumqttc"}, "Mosquitto's clients and bridge": {"mosquitto"}, "franz-go": {"franz-go"},
    "Spark's Kafka source and sink": {"spark"}, "Debezium for PostgreSQL": {"debezium"},
}


@dataclasses.dataclass
class Record:
    """A record to produce. Headers are an ordered list of (name, bytes or None)."""

    value: bytes | None
    key: bytes | None = None
    headers: list = dataclasses.field(default_factory=list)
    timestamp: int | None = None
    partition: int = 0


@dataclasses.dataclass
class Stored:
    """A record as received by a consumer."""

    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    headers: list
    timestamp: int
    topic: str = ""


class Refused(Exception):
    """The broker rejected a request; `code` is the Kafka error code."""

    def __init__(self, code, text=""):
        super().__init__(f"error {code} {text}")
        self.code = code


@dataclasses.dataclass
class Case:
    """One test of one client. `run` takes the bootstrap address or, if the case starts brokers, a `Launcher`.

    The flags are markers of pytest.ini, except for `faults`: the case kills, pauses or restarts a broker.
    """

    client: str
    claim: str
    run: object
    timeout_s: int
    alone: bool = False
    slow: bool = False
    highwater_only: bool = False
    faults: bool = False

    @property
    def third_party(self):
        """A failure after a fault may be a rare loss of data, so such a case is not repeated."""
        return not self.faults and any(self.client in clients for clients in PROGRAMS.values())


# The cases that share their brokers.
CASES = []


def parametrize(cases):
    """Returns a decorator that runs a test for each `case`. Its id is `CLIENT:CLAIM`, with hyphens for spaces and commas."""

    def parameter(case):
        marks = [getattr(pytest.mark, name) for name in ("alone", "slow", "highwater_only", "third_party") if getattr(case, name)]
        name = f"{case.client}:{case.claim}".replace(",", "").replace(" ", "-")
        return pytest.param(case, id=name, marks=[pytest.mark.timeout(case.timeout_s, func_only=True), *marks])

    # A fixed shuffle, so that cases that compute (JVMs) overlap with cases that wait.
    order = sorted(cases, key=lambda case: 0 if case.alone else zlib.crc32(f"{case.client}: {case.claim}".encode()))
    return pytest.mark.parametrize("case", [parameter(case) for case in order])


def sized(claim, count):
    return f"{claim}[{count} node{'s' * (count > 1)}]"


_counter = itertools.count()


def fresh(prefix):
    """A topic or group name that no other case and no earlier run has used."""
    return f"{prefix}-{os.getpid()}-{time.time_ns() // 1_000_000 % 100_000_000}-{next(_counter)}"


def take_through(last, take):
    """Calls `take()` for more records until one has the offset `last` or a higher one; returns all of them."""
    records = take()
    while records[-1].offset < last:
        records += take()
    return records


def refused(action, codes, what):
    """Runs `action` and checks that the broker rejects it with one of `codes`."""
    try:
        got = action()
    except Refused as error:
        if error.code not in codes:
            raise AssertionError(f"{what}: got error {error.code}, want {sorted(codes)}") from error
        return
    raise AssertionError(f"{what}: was accepted ({short(got)}), want error {sorted(codes)}")

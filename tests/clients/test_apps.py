"""Kafka Streams, Connect, MirrorMaker 2, Quix Streams, Spark, Debezium and KIP-848 consumers, each case against brokers of its own."""

from .cases.apps import connect, consumer_protocol, debezium, logs, mirror, quix, spark, streams  # noqa: F401 - they register cases
from .cases.apps.deployment import CASES
from .cases.model import parametrize


@parametrize(CASES)
def test(case, launcher):
    case.run(launcher)

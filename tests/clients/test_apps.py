"""Kafka Streams, Connect, MirrorMaker 2, Quix Streams and KIP-848 consumers, each case against brokers of its own."""

from .cases.apps import connect, consumer_protocol, logs, mirror, quix, streams  # noqa: F401 - they register cases
from .cases.apps.deployment import CASES
from .cases.model import parametrize


@parametrize(CASES)
def test(case, launcher):
    case.run(launcher)

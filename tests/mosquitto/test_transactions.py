"""What MQTT clients see of a Kafka transaction, and the limit on how long one holds them back."""

import confluent_kafka as ck
import pytest

from harness.mqtt.wire import Message

from .brokers import highwater


def transactional(world, timeout_ms):
    producer = ck.Producer({"bootstrap.servers": world.cluster.bootstrap, "transactional.id": "t", "transaction.timeout.ms": timeout_ms})
    producer.init_transactions(30)
    return producer


def test_a_transaction_changes_a_retained_message_only_if_it_commits(launcher):
    world = highwater(launcher)
    world.connect().publish(Message("state", b"old", retain=True))
    producer = transactional(world, 60_000)
    for value, end, expected in [(b"aborted", producer.abort_transaction, b"old"), (b"new", producer.commit_transaction, b"new")]:
        producer.begin_transaction()
        producer.produce("mqtt.messages", value, "state", headers={"mqtt.retain": "1"})
        producer.flush(30)
        assert world.subscriber("state").next().payload == b"old"
        end(30)
        # This waits until the marker has been read.
        world.subscriber("other").drain()
        assert [message.payload for message in world.subscriber("state").drain()] == [expected]


def test_a_timeout_above_the_brokers_maximum_is_rejected(launcher):
    world = highwater(launcher, {"transaction.max.timeout.ms": 60_000})
    transactional(world, 60_000)
    with pytest.raises(ck.KafkaException, match="INVALID_TRANSACTION_TIMEOUT"):
        transactional(world, 60_001)

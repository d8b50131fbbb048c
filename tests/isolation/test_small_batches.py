"""Many batches of one small record, which the broker caches, take little memory in every codec."""

import confluent_kafka as ck
import pytest

from clients.cases.mqtt.hostile import anonymous_rss
from harness.checks import equal

BATCHES = 10_000
# A cached batch takes about 300 bytes, and one that keeps a page of the heap resident 4,096 or more.
BYTES_PER_BATCH_MAX = 1_500


@pytest.mark.highwater_only
@pytest.mark.parametrize("codec", ["gzip", "snappy", "lz4", "zstd"])
def test_cached_batches_do_not_fragment_the_heap(launcher, codec):
    broker = launcher.cluster(1).start().brokers[1]
    producer = ck.Producer({"bootstrap.servers": broker.bootstrap, "compression.type": codec, "batch.num.messages": 1,
                            "acks": 1, "max.in.flight": 5})
    consumer = ck.Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "small", "enable.auto.commit": False})

    def memory_after(count):
        for _ in range(count):
            producer.produce("small", 200 * "a", partition=0)
        equal(producer.flush(120), 0, "unsent records")
        return anonymous_rss(broker.pid)

    before = memory_after(100)
    consumer.assign([ck.TopicPartition("small", 0, 0)])
    growth = max(memory_after(BATCHES // 10) for _ in range(10)) - before
    equal(len(consumer.consume(BATCHES, 60)), BATCHES, "consumed records")
    consumer.close()
    print(f"{codec}: {growth // BATCHES} bytes per batch")
    assert growth <= BATCHES * BYTES_PER_BATCH_MAX

"""Large records whose contents follow from their offsets, so that gigabytes are verified without a ledger in memory."""

import random
import time

import confluent_kafka as ck

from harness.checks import equal

VALUE_BYTES = 20_000
KEYS = 2_000
# Each piece occurs twice, so a value compresses to about half its size.
TEXT = b"".join(2 * random.Random(it).randbytes(500) for it in range(16_000))
STALL_S = 120


def value_at(offset):
    start = offset * VALUE_BYTES % (len(TEXT) - VALUE_BYTES)
    return b"%10d" % offset + TEXT[start:start + VALUE_BYTES - 10]


def pushed_offset(headers):
    """The offset that a record had before a push link copied it."""
    return int(dict(headers)["highwater.offset"])


class Bulk:
    """Adds a producer and a consumer of the single partition of `topic` to `load`. `end` is the acknowledged end offset."""

    def __init__(self, load, topic, bytes_per_s):
        self.load, self.topic, self.end = load, topic, 0
        load.spawn(self.produce, bytes_per_s / VALUE_BYTES)
        load.spawn(self.read, lambda _: load.end.is_set())

    def produce(self, rate):
        def delivered(error, message):
            equal((error, message.offset()), (None, self.end), f"the acknowledgement in {self.topic}")
            self.end += 1

        producer = ck.Producer(self.load.settings(enable_idempotence=True, compression_type="lz4"))
        sent, began = 0, time.monotonic()
        while not self.load.end.wait(0.1):
            while sent < min((time.monotonic() - began) * rate, self.end + KEYS):
                producer.produce(self.topic, value_at(sent), str(sent % KEYS), on_delivery=delivered)
                sent += 1
            producer.poll(0)
        equal(producer.flush(60), 0, "unsent records")

    def read(self, is_done, start=0, bootstrap=None, topic=None):
        """Checks each record from `start` until `is_done(position)`, and returns that position.

        With `bootstrap` and `topic`, it reads a link's copy. One with another name is that of a push link, which may repeat records.
        """
        bootstrap, topic = bootstrap or self.load.bootstrap, topic or self.topic
        is_pushed, place = topic != self.topic, f"{topic} at {bootstrap}"
        consumer = ck.Consumer(self.load.settings(bootstrap_servers=bootstrap, group_id=topic, enable_auto_commit=False, auto_offset_reset="error"))
        consumer.assign([ck.TopicPartition(topic, 0, start)])
        position, deadline = start, time.monotonic() + STALL_S
        while not is_done(position):
            assert time.monotonic() < deadline, f"the consumer of {place} has stalled at offset {position}"
            for message in consumer.consume(500, 0.5):
                equal(message.error(), None, f"the error at offset {position} of {place}")
                offset = pushed_offset(message.headers()) if is_pushed else message.offset()
                assert message.value() == value_at(offset), f"offset {offset} of {place} has another value"
                if is_pushed and offset < position:
                    continue
                # Up to `KEYS` records are committed before the producer knows.
                is_compacted = self.topic == "compacted" and position < offset <= self.end
                assert offset == position or is_compacted, f"offset {offset} of {place} came in place of {position}"
                position, deadline = offset + 1, time.monotonic() + STALL_S
        consumer.close()
        return position

    def read_again(self, count):
        """Checks the newest `count` records."""
        end = self.end
        self.read(lambda position: position >= end, max(0, end - count))

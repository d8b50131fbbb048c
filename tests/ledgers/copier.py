"""A consume-transform-produce client, which must copy a topic of the load exactly once."""

import functools
import time

import confluent_kafka as ck

from harness.checks import equal, in_threads, same

from .load import TOPICS, read_all

SOURCE, TARGET, NAME = "fsync", "copied", "copier"
PARTITIONS = range(TOPICS[SOURCE])
TIMEOUT_S = 10
CATCH_UP_S = 90


class Copier:
    """Adds itself to `load`. `NAME` is its group and its transactional id."""

    def __init__(self, load):
        self.load, self.commit_count, self.positions = load, 0, {}
        load.create_topic(TARGET, len(PARTITIONS))
        load.spawn(self.run, load.end.is_set)

    def run(self, is_done):
        """After an error, a new producer fences the old one, and continues from the committed offsets."""
        while not is_done():
            consumer = ck.Consumer(self.load.settings(group_id=NAME, enable_auto_commit=False, topic_metadata_refresh_interval_ms=500))
            try:
                self.copy(consumer, ck.Producer(self.load.settings(transactional_id=NAME, retry_backoff_ms=10)), is_done)
            except (ck.KafkaException, AssertionError) as error:
                print(f"the copier restarts after {error}", flush=True)
            finally:
                consumer.close()

    def copy(self, consumer, producer, is_done):
        producer.init_transactions(TIMEOUT_S)
        committed = consumer.committed([ck.TopicPartition(SOURCE, it) for it in PARTITIONS], TIMEOUT_S)
        self.positions = {it.partition: max(it.offset, 0) for it in committed}
        consumer.assign([ck.TopicPartition(SOURCE, *it) for it in self.positions.items()])
        while not is_done():
            if not (messages := consumer.consume(2_000, 0.2)):
                continue
            producer.begin_transaction()
            for message in messages:
                if message.error():
                    raise ck.KafkaException(message.error())
                producer.produce(TARGET, message.value(), partition=message.partition())
            ends = {it.partition(): it.offset() + 1 for it in messages}
            offsets = [ck.TopicPartition(SOURCE, *it) for it in ends.items()]
            send = functools.partial(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata(), TIMEOUT_S)
            # After the group coordinator is killed, librdkafka ignores the timeout (its issues 5456 and 5511).
            in_threads([send], TIMEOUT_S + 1)
            producer.commit_transaction(TIMEOUT_S)
            self.positions |= ends
            self.commit_count += 1

    def verify(self, log):
        """Copies the rest of `log`, which was read after the load had stopped, and compares."""
        ends, deadline = {it: log[SOURCE, it][-1][0] + 1 for it in PARTITIONS}, time.monotonic() + CATCH_UP_S
        self.run(lambda: self.positions == ends or time.monotonic() > deadline)
        equal(self.positions, ends, "the copier's offsets")
        # `read_all` needs a record at the log end. Initializing waits for the last transaction's markers.
        ck.Producer(self.load.settings(transactional_id=NAME)).init_transactions(CATCH_UP_S)
        producer = ck.Producer(self.load.settings(enable_idempotence=True))
        for partition in PARTITIONS:
            producer.produce(TARGET, "end", partition=partition)
        equal(producer.flush(CATCH_UP_S), 0, "unsent records")
        for (_, partition), records in read_all(self.load.bootstrap, [(TARGET, it) for it in PARTITIONS]).items():
            expected = [value for _, value in log[SOURCE, partition]]
            same([value for _, value in records], [*expected, "end"], f"the copy of {SOURCE}-{partition}")

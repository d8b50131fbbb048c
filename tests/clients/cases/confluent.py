"""confluent-kafka (librdkafka) behind the interface that the shared tests use."""

import confluent_kafka as ck
import confluent_kafka.admin as cka

from .model import Refused, Stored, take_through

NAME = "confluent-kafka"
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
# Features this client supports beyond the common interface.
FEATURES = {"idempotence", "static", "list_offsets_max_timestamp", "delete_groups", "describe_groups",
            "incremental_alter", "null_header", "cluster_id", "binary_header"}


def wanted(error):
    """Turns a librdkafka error into `Refused`."""
    inner = error.args[0] if isinstance(error, ck.KafkaException) else error
    return Refused(inner.code(), inner.str())


class Client:
    """A client for one bootstrap address; each method opens and closes its own connections."""

    def __init__(self, bootstrap):
        self.bootstrap = bootstrap
        self.opened = None

    def base(self, **extra):
        settings = {k.replace("_", "."): v for k, v in extra.items()}
        return {"bootstrap.servers": self.bootstrap, "log_level": 0, **settings}

    # Producing

    def produce(self, topic, records, codec="none", acks="all", idempotent=False, linger_ms=20,
                large=False):
        """Sends all records and waits; returns (partition, offset) in the order of `records`."""
        settings = self.base(acks=acks, linger_ms=linger_ms, compression_type=codec,
                             message_timeout_ms=30_000)
        if idempotent:
            settings["enable.idempotence"] = True
        if large:
            settings |= {"message.max.bytes": 20_000_000, "batch.size": 4_000_000}
        producer = ck.Producer(settings)
        answers = [None] * len(records)

        def at(index):
            def delivered(error, message):
                answers[index] = error or (message.partition(), message.offset())

            return delivered

        for index, record in enumerate(records):
            arguments = {"key": record.key, "value": record.value, "partition": record.partition,
                         "headers": record.headers or None, "on_delivery": at(index)}
            if record.timestamp is not None:
                arguments["timestamp"] = record.timestamp
            while True:
                try:
                    producer.produce(topic, **arguments)
                    break
                except BufferError:
                    producer.poll(0.1)
        left = producer.flush(45)
        if left:
            raise AssertionError(f"{left} records still unanswered after 45 s")
        for answer in answers:
            if not isinstance(answer, tuple):
                raise wanted(answer)
        return answers

    def transactional(self, transactional_id, timeout_ms=60_000):
        return Transactional(self, transactional_id, timeout_ms)

    # Consuming

    def read(self, topic, count, partitions=(0,), start=0, timeout_s=30, isolation="read_uncommitted"):
        """The first `count` records from offset `start` of each partition."""
        consumer = ck.Consumer(self.base(group_id="unused", enable_auto_commit=False,
                                         auto_offset_reset="earliest", isolation_level=isolation))
        try:
            consumer.assign([ck.TopicPartition(topic, p, start) for p in partitions])
            return take(consumer, count, timeout_s)
        finally:
            consumer.close()

    def read_from_each(self, topic, last, isolation, fetch_bytes):
        """For each offset up to `last`, the records from there to `last`, read by one consumer that seeks."""
        consumer = ck.Consumer(self.base(group_id="unused", enable_auto_commit=False, isolation_level=isolation,
                                         max_partition_fetch_bytes=fetch_bytes, fetch_wait_max_ms=5, check_crcs=True))
        try:
            for start in range(last + 1):
                consumer.assign([ck.TopicPartition(topic, 0, start)])
                yield take_through(last, lambda: take(consumer, 1, 30))
        finally:
            consumer.close()

    def read_from_time(self, topic, timestamp, count):
        """Asks for the offset of `timestamp`, seeks there and reads `count` records."""
        consumer = ck.Consumer(self.base(group_id="unused", enable_auto_commit=False))
        try:
            found = consumer.offsets_for_times([ck.TopicPartition(topic, 0, timestamp)], timeout=10)[0]
            consumer.assign([ck.TopicPartition(topic, 0, 0)])
            take(consumer, 1, 10)
            consumer.seek(ck.TopicPartition(topic, 0, found.offset))
            return found.offset, take(consumer, count, 10)
        finally:
            consumer.close()

    def offset_for_time(self, topic, timestamp):
        """The offset of the first record at or after `timestamp`, or -1."""
        consumer = ck.Consumer(self.base(group_id="unused"))
        try:
            found = consumer.offsets_for_times([ck.TopicPartition(topic, 0, timestamp)], timeout=10)[0]
            return found.offset if found.offset >= 0 else -1
        finally:
            consumer.close()

    def watermarks(self, topic, partition=0):
        """(log start, high watermark)."""
        consumer = ck.Consumer(self.base(group_id="unused"))
        try:
            return consumer.get_watermark_offsets(ck.TopicPartition(topic, partition), timeout=10)
        finally:
            consumer.close()

    def last_stable_offset(self, topic, partition=0):
        where = ck.TopicPartition(topic, partition)
        asked = self.admin().list_offsets({where: cka.OffsetSpec.latest()}, request_timeout=30,
                                          isolation_level=ck.IsolationLevel.READ_COMMITTED)
        return result(asked, where).offset

    def member(self, group, topic, instance=None, session_ms=10_000):
        return Member(self, group, topic, instance, session_ms)

    def committed(self, group, topic, partitions):
        """The committed offset of each partition, -1 where there is none."""
        consumer = ck.Consumer(self.base(group_id=group))
        try:
            got = consumer.committed([ck.TopicPartition(topic, p) for p in partitions], timeout=15)
            return {one.partition: max(one.offset, -1) for one in got}
        finally:
            consumer.close()

    def commit_alone(self, group, topic, offsets):
        """Commits without joining the group (a simple consumer)."""
        consumer = ck.Consumer(self.base(group_id=group, enable_auto_commit=False))
        try:
            consumer.commit(offsets=[ck.TopicPartition(topic, p, o) for p, o in offsets.items()],
                            asynchronous=False)
        finally:
            consumer.close()

    def commit_start(self, group, topic, partitions):
        """Commits offset 0 for an empty group, so that its members need no offset reset.

        If a rebalance interrupts a reset, librdkafka may repeat it later and read records twice, also from Apache Kafka
        (see docs/users/consumer-groups.md).
        """
        self.commit_alone(group, topic, dict.fromkeys(range(partitions), 0))

    # Admin

    def admin(self):
        """One admin client for the whole case: its futures end when it is dropped."""
        self.opened = self.opened or cka.AdminClient(self.base())
        return self.opened

    def create_topic(self, name, partitions=1, configs=None):
        new = cka.NewTopic(name, num_partitions=partitions, replication_factor=1, config=configs or {})
        result(self.admin().create_topics([new], operation_timeout=15), name)

    def delete_topic(self, name):
        result(self.admin().delete_topics([name], operation_timeout=15), name)

    def create_partitions(self, name, total):
        result(self.admin().create_partitions([cka.NewPartitions(name, total)]), name)

    def topics(self):
        """Topic name -> partition count."""
        listed = self.admin().list_topics(timeout=10).topics
        return {name: len(topic.partitions) for name, topic in listed.items()}

    def topic_configs(self, name):
        """Every config of the topic, as strings."""
        resource = cka.ConfigResource(cka.ConfigResource.Type.TOPIC, name)
        got = result(self.admin().describe_configs([resource]), resource)
        return {key: entry.value for key, entry in got.items()}

    def alter_topic(self, name, key, value):
        resource = cka.ConfigResource(cka.ConfigResource.Type.TOPIC, name)
        resource.add_incremental_config(
            cka.ConfigEntry(key, value, incremental_operation=cka.AlterConfigOpType.SET))
        result(self.admin().incremental_alter_configs([resource]), resource)

    def delete_records(self, topic, offset):
        """Returns the new log start."""
        where = ck.TopicPartition(topic, 0, offset)
        return result(self.admin().delete_records([where]), where).low_watermark

    def groups(self):
        """Group id -> state, lower case."""
        listed = self.admin().list_consumer_groups(request_timeout=10).result()
        return {one.group_id: one.state.name.lower() for one in listed.valid}

    def group_members(self, group):
        """(state, member count, partition count assigned in total)."""
        got = result(self.admin().describe_consumer_groups([group]), group)
        assigned = sum(len(member.assignment.topic_partitions) for member in got.members)
        return got.state.name.lower(), len(got.members), assigned

    def delete_group(self, group):
        result(self.admin().delete_consumer_groups([group]), group)

    def list_offset(self, topic, spec, partition=0):
        """(offset, timestamp) for `earliest`, `latest` or `max_timestamp`."""
        kind = {"earliest": cka.OffsetSpec.earliest(), "latest": cka.OffsetSpec.latest(),
                "max_timestamp": cka.OffsetSpec.max_timestamp()}[spec]
        where = ck.TopicPartition(topic, partition)
        got = result(self.admin().list_offsets({where: kind}), where)
        return got.offset, got.timestamp

    def cluster(self):
        """(cluster id, broker count, controller id)."""
        got = self.admin().describe_cluster().result()
        return got.cluster_id, len(got.nodes), got.controller.id


class Transactional:
    """An initialised transactional producer. Each method waits for the broker's response."""

    def __init__(self, client, transactional_id, timeout_ms):
        self.producer = ck.Producer(client.base(transactional_id=transactional_id, transaction_timeout_ms=timeout_ms))
        answer(self.producer.init_transactions, 45)

    def begin(self):
        answer(self.producer.begin_transaction)

    def send(self, topic, *records):
        errors = []
        for one in records:
            answer(self.producer.produce, topic, one.value, one.key, one.partition,
                   lambda error, _message: errors.append(error))
        if answer(self.producer.flush, 45):
            raise AssertionError("records still unanswered after 45 s")
        for error in filter(None, errors):
            raise wanted(error)

    def send_offsets(self, member, topic, offsets):
        answer(self.producer.send_offsets_to_transaction, [ck.TopicPartition(topic, p, o) for p, o in offsets.items()],
               member.consumer.consumer_group_metadata(), 45)

    def commit(self):
        answer(self.producer.commit_transaction, 45)

    def abort(self):
        answer(self.producer.abort_transaction, 45)


class Member:
    """A group member that the caller polls."""

    def __init__(self, client, group, topic, instance, session_ms):
        settings = client.base(group_id=group, enable_auto_commit=False, auto_offset_reset="earliest",
                               session_timeout_ms=session_ms, heartbeat_interval_ms=1_000)
        if instance:
            settings["group.instance.id"] = instance
        self.consumer = ck.Consumer(settings)
        self.consumer.subscribe([topic])

    def poll(self):
        """Returns the available records, waiting at most 0.2 s."""
        got = self.consumer.consume(500, 0.2)
        return [stored(message) for message in got if checked(message)]

    def assignment(self):
        return {one.partition for one in self.consumer.assignment()}

    def commit(self, topic, offsets):
        self.consumer.commit(offsets=[ck.TopicPartition(topic, p, o) for p, o in offsets.items()],
                             asynchronous=False)

    def close(self):
        self.consumer.close()


def answer(function, *arguments):
    """Calls `function` and converts the client's exceptions to `Refused`."""
    try:
        return function(*arguments)
    except ck.KafkaException as error:
        raise wanted(error) from error


def checked(message):
    """False for events that are not records; raises on errors."""
    error = message.error()
    if error is None:
        return True
    if error.code() == ck.KafkaError._PARTITION_EOF:
        return False
    raise wanted(error)


def stored(message):
    return Stored(message.partition(), message.offset(), message.key(), message.value(),
                  message.headers() or [], message.timestamp()[1], message.topic())


def take(consumer, count, timeout_s):
    """The next `count` records of an assigned consumer."""
    import time

    end = time.monotonic() + timeout_s
    records = []
    while len(records) < count:
        if time.monotonic() > end:
            raise AssertionError(f"got {len(records)} of {count} records within {timeout_s} s")
        for message in consumer.consume(min(1000, count - len(records)), 0.5):
            if checked(message):
                records.append(stored(message))
    return records


def result(futures, key):
    """Returns the result for one key of an admin call, or raises `Refused`."""
    try:
        return futures[key].result(timeout=30)
    except ck.KafkaException as error:
        raise wanted(error) from error

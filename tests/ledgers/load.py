"""The workload: producers and group members that keep running across broker kills and write the ledger."""

import threading
import time

import confluent_kafka as ck
import confluent_kafka.admin as cka

from .book import Broken

# Topic -> partitions. The second asks for the weaker durability where the broker knows the key.
TOPICS = {"fsync": 3, "replicated": 2, "small-segments": 2}
CONFIGS = {"fsync": {}, "replicated": {"durability": "replicated"},
           "small-segments": {"segment.bytes": "1048576"}}
PARTITIONS = [(topic, p) for topic, count in TOPICS.items() for p in range(count)]
RECONNECT = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "log_level": 0}


class Load:
    """Starts the threads; `stop` ends them and waits for what is still in flight.

    With several `replicas` every acknowledgement is that of at least two brokers. If the cluster `grows`, the topics
    get more replicas later. Then, or if the load `is_paced`, the producers never exceed `rate`."""

    def __init__(self, bootstrap, book, rate, replicas=1, grows=False, is_paced=False):
        self.is_paced = grows or is_paced
        self.weakest_acks = "1" if replicas == 1 and not grows else "all"
        self.bootstrap, self.book, self.rate, self.replicas = bootstrap, book, rate, replicas
        self.pauses = Pauses()
        self.end = threading.Event()
        self.threads = []
        self.producer_settings = {}
        self.counts = {"sent": 0, "failed": 0, "commits rejected": 0}

    def create_topic(self, topic, partitions):
        admin = cka.AdminClient(self.settings())
        common = {"min.insync.replicas": "2"} if self.replicas > 2 else {}
        try:
            create(admin, topic, partitions, CONFIGS.get(topic, {}) | common, self.replicas)
        except ck.KafkaException as error:
            if error.args[0].code() != ck.KafkaError.INVALID_CONFIG:
                raise
            print(f"this broker has no {CONFIGS[topic]}; the topic is created without it")
            create(admin, topic, partitions, common, self.replicas)

    def settings(self, **extra):
        return {"bootstrap.servers": self.bootstrap, **RECONNECT,
                **{key.replace("_", "."): value for key, value in extra.items()}}

    def start(self):
        for topic, partitions in TOPICS.items():
            self.create_topic(topic, partitions)
        runs = [(self.produce, ("i0", {"enable.idempotence": True}, "none")),
                (self.produce, ("i1", {"enable.idempotence": True}, "zstd")),
                (self.produce, ("i2", {"enable.idempotence": True, "linger.ms": 0}, "lz4")),
                (self.produce, ("p0", {"acks": "all"}, "gzip")),
                # In a cluster a record that only its leader acknowledged may be lost with it.
                (self.produce, ("p1", {"acks": self.weakest_acks}, "snappy")),
                (self.consume, ("members", 0)), (self.consume, ("members", 1)),
                (self.commit_alone, ("alone",)), (self.read_again, ())]
        for function, arguments in runs:
            self.spawn(function, *arguments)

    def spawn(self, function, *arguments):
        """Runs a client in a thread. It must return once `end` is set."""
        thread = threading.Thread(target=self.guarded, args=(function, arguments), daemon=True)
        thread.start()
        self.threads.append(thread)

    def guarded(self, function, arguments):
        try:
            function(*arguments)
        except BaseException as error:  # noqa: B902 - reported by the check
            self.book.faults.append(f"a client of the load failed: {function.__name__}{arguments[:1]}: "
                                    f"{error!r}")

    def stop(self):
        self.end.set()
        for thread in self.threads:
            thread.join(90)
            if thread.is_alive():
                self.book.faults.append("a client of the load did not come to its end within 90 s")

    # Producers

    def produce(self, name, extra, codec, places=PARTITIONS):
        """Sends keyed records to each of `places` in turn; the delivery report writes the ledger."""
        settings = self.settings(compression_type=codec, linger_ms=5, message_timeout_ms=60_000,
                                 request_timeout_ms=5_000, queue_buffering_max_messages=20_000,
                                 # Only these timeouts let a client detect that a hung broker is no longer the
                                 # leader.
                                 topic_metadata_refresh_interval_ms=500, socket_timeout_ms=1_500)
        settings |= self.producer_settings | extra
        if "acks" not in extra:
            settings["acks"] = "all"
        fatal = []
        settings["error_cb"] = lambda error: fatal.append(error.str()) if error.fatal() else None
        producer = ck.Producer(settings)

        def delivered(error, message):
            if error is None:
                self.pauses.acked(message.topic(), message.partition())
                self.book.record_acked(message.topic(), message.partition(), message.offset(),
                                       message.value().decode().rstrip("."))
            else:
                self.counts["failed"] += 1

        number, begun = 0, time.monotonic()
        while not self.end.is_set():
            for topic, partition in places:
                value = f"{name}-{number}" + "." * (number * 7 % 300)
                try:
                    producer.produce(topic, value.encode(), str(partition), partition=partition, on_delivery=delivered)
                    number += 1
                except BufferError:
                    producer.poll(0.05)
            producer.poll(0)
            if fatal:
                self.book.fatal.append(f"{name}: {fatal[0]}")
                break
            ahead = begun + number / self.rate - time.monotonic()
            if ahead > 0:
                # `poll` returns at the first delivery report.
                (time.sleep if self.is_paced else producer.poll)(min(ahead, 0.1))
        self.counts["sent"] += number
        producer.flush(70)

    # Groups

    def consume(self, group, number, protocol="classic"):
        """A member that commits what it read; commits without a response stay `unknown`."""
        # With the protocol `consumer` (KIP-848), the broker sets these.
        timeouts = {"session_timeout_ms": 10_000, "heartbeat_interval_ms": 1_000} if protocol == "classic" else {}
        consumer = ck.Consumer(self.settings(
            group_id=group, enable_auto_commit=False, auto_offset_reset="earliest",
            group_protocol=protocol, client_id=f"{group}{number}", **timeouts))
        floors = {}  # what was acknowledged before a partition came to this member

        def assigned(_consumer, partitions):
            for one in partitions:
                floors[one.topic, one.partition] = self.book.committed(group, one.topic, one.partition)

        consumer.subscribe(list(TOPICS), on_assign=assigned)
        while not self.end.is_set():
            ends = {}
            for message in consumer.consume(2_000, 0.1):
                if message.error():
                    continue
                where = message.topic(), message.partition()
                self.book.record_read_on(group, *where, message.offset(), floors.pop(where, 0))
                self.book.record_consumed(*where, message.offset(), message.value().decode().rstrip("."))
                ends[where] = message.offset() + 1
            if ends:
                self.commit(consumer, group, ends)
        consumer.close()

    def read_again(self):
        """Repeatedly reads the newest records of each partition; a record must not change across leaders."""
        consumer = ck.Consumer(self.settings(group_id="again", enable_auto_commit=False,
                                             auto_offset_reset="earliest"))
        turn = 0
        while not self.end.is_set():
            turn += 1
            if self.is_paced:
                time.sleep(0.1)
            where = ck.TopicPartition(*PARTITIONS[turn % len(PARTITIONS)])
            try:
                _, high = consumer.get_watermark_offsets(where, timeout=2)
            except ck.KafkaException:
                continue
            where.offset = max(0, high - 500)
            consumer.assign([where])
            for message in consumer.consume(500, 0.5):
                if not message.error():
                    self.book.record_consumed(message.topic(), message.partition(), message.offset(),
                                              message.value().decode().rstrip("."))
        consumer.close()

    def commit_alone(self, group):
        """Commits increasing offsets as fast as possible, without joining the group."""
        consumer = ck.Consumer(self.settings(group_id=group, enable_auto_commit=False))
        offset = 0
        while not self.end.is_set():
            offset += 1
            self.commit(consumer, group, {PARTITIONS[offset % len(PARTITIONS)]: offset})
            time.sleep(1 / self.rate if self.is_paced else 0.002)
        consumer.close()

    def commit(self, consumer, group, ends):
        sent = {where: self.book.commit_sent(group, *where, offset) for where, offset in ends.items()}
        where = [ck.TopicPartition(topic, p, offset) for (topic, p), offset in ends.items()]
        try:
            for answer in consumer.commit(offsets=where, asynchronous=False):
                one = sent[answer.topic, answer.partition]
                one.state = "unknown" if answer.error else "acked"
        except ck.KafkaException as error:
            # A rebalance rejects the commit; after any other error its outcome is unknown.
            if error.args[0].code() in REFUSED:
                self.counts["commits rejected"] += 1
                for one in sent.values():
                    one.state = "refused"
            time.sleep(0.02)


class Pauses:
    """Tracks gaps between acknowledgements for each partition."""

    SHORT_S = 0.2

    def __init__(self):
        self.last = {}  # (topic, partition) -> the last acknowledgement
        self.long = []  # (topic, partition), from, to

    def acked(self, topic, partition):
        now = time.monotonic()
        before = self.last.get((topic, partition), now)
        if now - before > self.SHORT_S:
            self.long.append(((topic, partition), before, now))
        self.last[topic, partition] = now

    def longest(self, moment, places, timeout_s=60):
        """Waits until each of `places` acknowledges again after `moment`; the longest pause around it.

        Acknowledgements from before may be reported a little later."""
        settled = moment + 0.5
        while slow := [where for where in places if self.last.get(where, 0) < settled]:
            if time.monotonic() > moment + timeout_s:
                raise Broken(f"nothing is acknowledged for {slow} within {timeout_s} s")
            time.sleep(0.01)
        pauses = [to - since for where, since, to in self.long
                  if where in places and to > moment and since < settled]
        return max(pauses, default=0)


def when_ready(ask, timeout_s=60):
    """Retries `ask` while the broker reports that it is not ready."""
    end = time.monotonic() + timeout_s
    while True:
        try:
            return ask()
        except ck.KafkaException as error:
            if error.args[0].code() not in NOT_READY or time.monotonic() > end:
                raise Broken(f"the broker still returns {error.args[0]} after startup") from error
            time.sleep(0.1)


NOT_READY = {ck.KafkaError.NOT_COORDINATOR, ck.KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
             ck.KafkaError.COORDINATOR_NOT_AVAILABLE, ck.KafkaError.LEADER_NOT_AVAILABLE,
             ck.KafkaError.NOT_LEADER_FOR_PARTITION, ck.KafkaError._TRANSPORT, ck.KafkaError._TIMED_OUT,
             ck.KafkaError._WAIT_COORD, ck.KafkaError._ALL_BROKERS_DOWN}
REFUSED = {ck.KafkaError.ILLEGAL_GENERATION, ck.KafkaError.UNKNOWN_MEMBER_ID,
           ck.KafkaError.REBALANCE_IN_PROGRESS}


def create(admin, topic, partitions, config, replicas):
    new = cka.NewTopic(topic, num_partitions=partitions, replication_factor=replicas, config=config)
    admin.create_topics([new])[topic].result(timeout=30)


def read_all(bootstrap, places, timeout_s=120):
    """The log of each of `places` up to its present end: (topic, partition) -> [(offset, value)]."""
    consumer = ck.Consumer({"bootstrap.servers": bootstrap, "group.id": "reader", **RECONNECT,
                            "enable.auto.commit": False, "check.crcs": True, "auto.offset.reset": "error"})
    try:
        begun = time.monotonic()
        ends, log = {}, {where: [] for where in places}
        for topic, partition in places:
            where = ck.TopicPartition(topic, partition)
            low_high = when_ready(lambda where=where: consumer.get_watermark_offsets(where, timeout=10))
            ends[topic, partition] = low_high[1]
        consumer.assign([ck.TopicPartition(topic, p, 0) for topic, p in places])
        left = {where for where, end in ends.items() if end > 0}
        while left:
            if time.monotonic() - begun > timeout_s:
                raise TimeoutError(f"{sorted(left)} not read to the end within {timeout_s} s")
            for message in consumer.consume(10_000, 0.5):
                if message.error():
                    raise ck.KafkaException(message.error())
                where = message.topic(), message.partition()
                if message.offset() < ends[where]:
                    log[where].append((message.offset(), message.value().decode().rstrip(".")))
                if message.offset() >= ends[where] - 1:
                    left.discard(where)
        return log
    finally:
        consumer.close()


def fetch_commits(bootstrap, groups=("members", "alone")):
    """(group, topic, partition) -> committed offset, -1 where there is none."""
    fetched = {}
    for group in groups:
        consumer = ck.Consumer({"bootstrap.servers": bootstrap, "group.id": group, **RECONNECT})
        try:
            for one in when_ready(lambda: consumer.committed(
                    [ck.TopicPartition(t, p) for t, p in PARTITIONS], timeout=10)):
                fetched[group, one.topic, one.partition] = max(one.offset, -1)
        finally:
            consumer.close()
    return fetched

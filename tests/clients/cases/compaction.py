"""Every client reads a heavily compacted partition from every offset.

Compaction leaves gaps and empty batches, and clients differ in how they advance past these. The cleaner runs every
`log.cleaner.backoff.ms`, so the cases are faster on a broker with a low value.
"""

import itertools

from harness.checks import equal, eventually

from . import confluent, kafkapy
from .external import HERE, JVM, NODE_ENVIRONMENT, program
from .model import CASES, Case, Record, fresh

TIMEOUT_S = 300
ISOLATION_LEVELS = ("read_uncommitted", "read_committed")
# With a limit of one byte, a response has as few batches as the broker is willing to send.
FETCH_BYTES = (1, 1 << 20)
# The key of the records that roll the segment and keep the partition dirty; comparisons ignore them.
FILLER = b"filler"


class Partition:
    """Writes a compacted partition and models what each isolation level must read from it."""

    def __init__(self, bootstrap, delete_retention_ms):
        self.client, self.topic = confluent.Client(bootstrap), fresh("compacted")
        self.client.create_topic(self.topic, configs={
            "cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0",
            "delete.retention.ms": str(delete_retention_ms)})
        self.keeps_tombstones = delete_retention_ms > 1000 * TIMEOUT_S
        self.producer = self.client.transactional(fresh("id"))
        self.end = 0
        self.records = []  # (offset, key, value)
        self.aborted = set()  # offsets

    def append(self, *pairs, codec="none"):
        """Appends (key, value) pairs as one batch."""
        places = self.client.produce(self.topic, [Record(value, key) for key, value in pairs], codec=codec)
        self.records += [(offset, *pair) for (_, offset), pair in zip(places, pairs)]
        self.end = places[-1][1] + 1

    def transact(self, *pairs, commit):
        self.producer.begin()
        self.producer.send(self.topic, *(Record(value, key) for key, value in pairs))
        (self.producer.commit if commit else self.producer.abort)()
        self.records += [(offset, *pair) for offset, pair in enumerate(pairs, self.end)]
        if not commit:
            self.aborted.update(range(self.end, self.end + len(pairs)))
        self.end += len(pairs) + 1
        eventually(lambda: self.client.last_stable_offset(self.topic) == self.end, "the marker", 30, pause_s=0.02)

    def compact(self):
        """Waits until the cleaner has removed all it can, then keeps it away from later records."""
        newest = {record[1]: record for record in self.records if record[0] not in self.aborted}
        self.records = sorted(one for one in newest.values() if one[2] is not None or self.keeps_tombstones)

        def is_clean():
            self.client.produce(self.topic, [Record(b"x", FILLER)])
            last = self.client.watermarks(self.topic)[1] - 1
            read = next(self.client.read_from_each(self.topic, last, "read_uncommitted", 1 << 20))
            return line(map(fields, read)) == line(self.records)

        eventually(is_clean, f"only these records are left: {line(self.records)}", TIMEOUT_S / 2, pause_s=1)
        self.client.alter_topic(self.topic, "min.compaction.lag.ms", "3600000")
        eventually(lambda: self.client.topic_configs(self.topic)["min.compaction.lag.ms"] == "3600000", "the new lag")
        self.end = self.client.watermarks(self.topic)[1]

    def expected(self, isolation):
        """One line for each start offset."""
        visible = [one for one in self.records if isolation == "read_uncommitted" or one[0] not in self.aborted]
        return [line(one for one in visible if one[0] >= start) for start in range(self.end)]


def written(bootstrap, delete_retention_ms):
    """Returns a partition that has a compacted head and an uncompacted tail; its last offset holds a record."""
    partition = Partition(bootstrap, delete_retention_ms)
    hot = ((b"hot", b"%d" % number) for number in itertools.count())
    # The log starts with batches that are removed entirely.
    for _ in range(3):
        partition.append(next(hot), next(hot))
    # Batches of which only the first, a middle or the last record is left.
    partition.append((b"first", b"1"), next(hot), next(hot), codec="gzip")
    partition.append(next(hot), (b"middle", b"1"), next(hot), codec="snappy")
    partition.append((b"deleted", b"1"), next(hot), (b"last", b"1"))
    # Transactions of which part, nothing and nothing is left. An aborted record replaces no value.
    partition.transact(next(hot), (b"committed", b"1"), commit=True)
    partition.transact((b"first", b"aborted"), (b"middle", None), (b"never", b"aborted"), commit=False)
    partition.transact(next(hot), next(hot), commit=True)
    partition.append((b"deleted", None))
    partition.transact((b"last", None), commit=True)
    # The last batches of a producer that writes no more: the broker keeps their headers.
    partition.transact(next(hot), commit=True)
    partition.transact((b"never", b"aborted"), commit=False)
    partition.producer = partition.client.transactional(fresh("id"))
    for _ in range(3):
        partition.append(next(hot), next(hot))
    partition.compact()
    partition.transact((b"tail", b"aborted"), next(hot), commit=False)
    partition.transact((b"tail", b"committed"), (b"first", None), commit=True)
    partition.append((b"end", b"1"))
    return partition


def fields(record):
    return record.offset, record.key, record.value


def line(records):
    """Formats (offset, key, value) triples as all readers print them."""
    return " ".join(f"{offset}:{key.decode()}={'null' if value is None else value.decode()}"
                    for offset, key, value in records if key != FILLER)


def in_python(module):
    def read(bootstrap, topic, last, isolation, fetch_bytes):
        for records in module.Client(bootstrap).read_from_each(topic, last, isolation, fetch_bytes):
            yield line(map(fields, records))

    return lambda bootstrap, topic, last, variants: itertools.chain.from_iterable(
        read(bootstrap, topic, last, *variant) for variant in variants)


def in_process(*command):
    def read(bootstrap, topic, last, variants):
        arguments = [bootstrap, topic, str(last), *(f"{isolation},{size}" for isolation, size in variants)]
        output = program([*command, *arguments], timeout_s=TIMEOUT_S / 2, environment=NODE_ENVIRONMENT)
        return (" ".join(one for one in text.split() if f":{FILLER.decode()}=" not in one)
                for text in output.splitlines())

    return read


def check(reader, delete_retention_ms):
    def run(bootstrap):
        partition = written(bootstrap, delete_retention_ms)
        variants = list(itertools.product(ISOLATION_LEVELS, FETCH_BYTES))
        lines = reader(bootstrap, partition.topic, partition.end - 1, variants)
        for isolation, fetch_bytes in variants:
            for start, want in enumerate(partition.expected(isolation)):
                what = f"{partition.topic} from offset {start}, {isolation}, fetches of {fetch_bytes} bytes"
                try:
                    got = next(lines)
                except Exception as error:
                    raise AssertionError(f"{what}: {type(error).__name__}: {error}") from error
                equal(got, want, what)

    return run


READERS = {confluent.NAME: in_python(confluent), kafkapy.NAME: in_python(kafkapy),
           "java": in_process(*JVM, "EveryOffset"), "kafkajs": in_process("node", str(HERE / "js/every-offset.js"))}
for client, reader in READERS.items():
    for tombstones, retention_ms in (("retained", 86_400_000), ("expired", 100)):
        CASES.append(Case(client, f"a_compacted_partition_is_read_from_every_offset[tombstones {tombstones}]",
                          check(reader, retention_ms), TIMEOUT_S))

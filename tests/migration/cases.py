"""What consumers must see: in the recorded data directories of Kafka, and in a workload that is produced to Highwater.

A view maps each partition, such as "orders-0", to its "start", "end" and "records", as Driver.java reads them.
"""

import gzip
import json
import subprocess

from harness.checks import equal, eventually, same
from harness.process import WAIT_S

from .processes import HERE

KAFKA_LOGS = HERE.parent / "data/kafka-logs"
LEVELS = ("read_uncommitted", "read_committed")
COMMIT_KEY = "AAAAAQ=="
ODD_GROUP = 'a "quoted", group'
SHARE_GROUP = 'the "odd", workers'


class Expected:
    """The partitions and groups of one data directory. Transactions that are open in it may since have been aborted."""

    def __init__(self, name):
        self.name = name
        # By partition: the records by isolation level, the log start offset, and the last stable offset and log end
        # offset before and after the open transactions are aborted.
        self.records = {level: {} for level in LEVELS}
        self.starts, self.stable, self.ends, self.ends_after_aborts = {}, {}, {}, {}
        # [group, partition, offset, leader epoch, metadata]
        self.offsets = []

    def check(self, driver, address, are_aborted):
        for level in LEVELS:
            view = driver("read", bootstrap=address, isolation=level, partitions=list(self.starts))
            for partition, found in view.items():
                what = f"{self.name}, {partition}, {level}"
                last = self.ends_after_aborts[partition]
                first = last if are_aborted else (self.stable if level == "read_committed" else self.ends)[partition]
                equal(found["start"], self.starts[partition], f"{what}: the start")
                assert first <= found["end"] <= last, f"{what}: the end {found['end']} is not in [{first}, {last}]"
                same(found["records"], [it for it in self.records[level][partition] if it[0] < found["end"]], what)

    def check_lookups(self, driver, address):
        """Looks up the timestamp of the middle record and the largest timestamp of each partition."""
        queries, answers = [], []
        for partition, records in self.records["read_uncommitted"].items():
            for timestamp in {records[len(records) // 2][1], max(it[1] for it in records)} - {-1} if records else ():
                queries.append([partition, timestamp])
                answers.append(next(it[0] for it in records if it[1] >= timestamp))
        found = driver("lookup", bootstrap=address, queries=queries)
        # A transaction marker has a timestamp too, and may be the answer.
        for query, offset, answer in zip(queries, found, answers):
            offsets = {it[0] for it in self.records["read_uncommitted"][query[0]]}
            is_marker = offset is not None and offset < answer and offset not in offsets
            assert offset == answer or is_marker, f"{self.name}: the offset for {query} is {offset}, not {answer}"

    def check_offsets(self, driver, address, field_count):
        found = driver("offsets", bootstrap=address, groups=sorted({it[0] for it in self.offsets}))
        found, expected = (sorted(it[:field_count] for it in offsets) for offsets in (found, self.offsets))
        same(found, expected, f"{self.name}: the group offsets")


def unpack(name, directory):
    """Returns the data directory of a recorded case."""
    directory.mkdir()
    archive = subprocess.run(["zstd", "-dc", KAFKA_LOGS / f"{name}.tar.zst"], check=True, stdout=subprocess.PIPE).stdout
    subprocess.run(["tar", "--sparse", "-xf", "-", "-C", directory], check=True, input=archive)
    return directory / "data"


def recorded_case(name):
    expected, is_internal = Expected(name), lambda line: (line["topic"] or "__").startswith("__")
    # The records of open transactions, by partition and producer.
    pending = {}
    with gzip.open(KAFKA_LOGS / f"{name}.expect.jsonl.gz") as lines:
        for line in (line for line in map(json.loads, lines) if not is_internal(line)):
            partition = f"{line['topic']}-{line['partition']}"
            uncommitted, committed = (expected.records[level].setdefault(partition, []) for level in LEVELS)
            if line["kind"] == "partition":
                expected.starts[partition], expected.stable[partition] = line["log_start"], line["last_stable"]
                expected.ends[partition], pending[partition] = line["log_end"], {}
            elif line["kind"] == "batch":
                batch = line
            elif line["kind"] == "record" and batch["control"]:
                ended = pending[partition].pop(batch["producer_id"], [])
                committed += ended if line["key"] == COMMIT_KEY else []
            elif line["kind"] == "record":
                record = [line["offset"], line["timestamp"], line["timestamp_type"] == "append", line["key"],
                          line["value"], line["headers"]]
                uncommitted.append(record)
                target = pending[partition].setdefault(batch["producer_id"], []) if batch["transactional"] else committed
                target.append(record)
    for partition, still_open in pending.items():
        expected.records["read_committed"][partition].sort(key=lambda record: record[0])
        expected.ends_after_aborts[partition] = expected.ends[partition] + len(still_open)
    for it in json.loads((KAFKA_LOGS / f"{name}.json").read_text())["groups"]:
        expected.offsets.append([it["group"], it["partition"], it["offset"], it["leader_epoch"], it["metadata"]])
    return expected


def produce_workload(driver, broker):
    """Writes all codecs, transactions, a compacted topic and deleted records, and leaves a transaction open."""
    def produce(producer, records, **fields):
        offsets = driver("produce", bootstrap=broker.address, producer=producer, records=records, **fields)
        return {(record[0], offset) for record, offset in zip(records, offsets)}

    def records(topic, count, partitions=1):
        return [[f"{topic}-{n % partitions}", f"key {n % 7}", f"value {n} " * 10] for n in range(count)]

    for topic in ("first", "empty", "deleted", "stamped -c message.timestamp.type=LogAppendTime",
                  "codecs -c retention.ms=30d -c durability=replicated", "orders -p 2 -c segment.ms=200",
                  "table --compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0 -c compression.type=zstd"):
        broker.command("topic", "create", *topic.split())
    # Kafka gives the same id to its first producer, whose first record has the same sequence number.
    produce("first", records("first", 1))
    produce("plain", records("stamped", 50) + records("deleted", 100))
    broker.command("topic", "delete-records", "deleted", "-p", "0", "--before", "37", "--yes")
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        produce(codec, records("codecs", 200), codec=codec)
    hidden = set()
    for number, end in enumerate(["commit", "abort", "commit", "abort"]):
        sent = produce("transactional", records("orders", 100, 2) + records("table", 20), end=end,
                       offsets=[["billing", "orders-0", 10 + number]])
        hidden |= sent if end == "abort" else set()
    produce("plain", [["table-0", "key 0", None], ["table-0", "last", "value"]])
    hidden |= produce("open", records("orders", 4, 2), end="open", offsets=[["billing", "orders-1", 5]])
    produce("plain", records("orders", 4, 2))
    broker.command("group", "reset", ODD_GROUP, "--topic", "deleted", "--to", "40")

    broker.command("group", "alter", SHARE_GROUP, "-c", "share.auto.offset.reset=earliest", "-c", "share.isolation.level=read_committed")
    broker.command("consume", "stamped", "--share", SHARE_GROUP, "-n", "30")

    def read(partitions):
        return driver("read", bootstrap=broker.address, partitions=partitions)

    eventually(lambda: len(read(["table-0"])["table-0"]["records"]) == 8, "compaction", WAIT_S)
    expected = Expected("the workload")
    topics = ["first", "empty", "deleted", "stamped", "codecs", "orders", "table"]
    for partition, found in read([*(f"{topic}-0" for topic in topics), "orders-1"]).items():
        expected.starts[partition] = found["start"]
        expected.ends_after_aborts[partition] = found["end"] + partition.startswith("orders")
        expected.records["read_uncommitted"][partition] = found["records"]
        expected.records["read_committed"][partition] = [it for it in found["records"] if (partition, it[0]) not in hidden]
    counts = {partition: len(records) for partition, records in expected.records["read_committed"].items()}
    equal(counts, {"first-0": 1, "empty-0": 0, "deleted-0": 63, "stamped-0": 50, "codecs-0": 800, "orders-0": 102,
                   "orders-1": 102, "table-0": 8}, "the committed records of the workload")
    expected.offsets = [["billing", "orders-0", 12], [ODD_GROUP, "deleted-0", 40]]
    return expected

"""A second cluster of one node. It mirrors topics and groups of the first with a pull link, and the first pushes topics to it."""

from harness.checks import equal, eventually, same
from harness.process import run
from links.secured_kafka import contents, read_topic

from .bulk import pushed_offset
from .copier import TARGET
from .load import TOPICS, fetch_commits
from .mqtt_book import TOPIC as MQTT_TOPIC

PREFIX = "pushed."
MIRRORED = [*TOPICS, TARGET, MQTT_TOPIC]
PUSHED = [TARGET, MQTT_TOPIC]
GROUPS = ("members", "kip-848")
CATCH_UP_S = 120


class LinkedCluster:
    """Besides the topics of the ledgers, it mirrors the `Bulk`s of `mirrored` and receives the one of `pushed`.

    A consumer checks each record of those while the load runs, because retention soon deletes it.
    """

    def __init__(self, source, copy, mirrored, pushed, pushed_settings):
        self.source, self.copy, self.mirrored, self.pushed = source, copy, mirrored, pushed
        run(copy.binary, "topic", "create", PREFIX + pushed.topic, "-p1", *(f"-c{setting}" for setting in pushed_settings), "-b", copy.bootstrap)
        run(copy.binary, "link", "add", "pull", "--yes", "--from", source.bootstrap, "--groups", ",".join(GROUPS),
            "--topics", ",".join([*MIRRORED, *(bulk.topic for bulk in mirrored)]), "-b", copy.bootstrap)
        run(source.binary, "link", "add", "push", "--to", copy.bootstrap, "--prefix", PREFIX,
            "--topics", ",".join([*PUSHED, pushed.topic]), "-b", source.bootstrap)
        self.bulk_topics = {bulk.topic: bulk for bulk in mirrored} | {PREFIX + pushed.topic: pushed}
        eventually(lambda: all(topic in run(copy.binary, "topic", "list", "-b", copy.bootstrap).split() for topic in self.bulk_topics),
                   "the mirrored topics", CATCH_UP_S, 0.5)
        self.positions = {}
        for topic, bulk in self.bulk_topics.items():
            bulk.load.spawn(self.follow, topic, lambda _, load=bulk.load: load.end.is_set())

    def follow(self, topic, is_done):
        self.positions[topic] = self.bulk_topics[topic].read(is_done, self.positions.get(topic, 0), self.copy.bootstrap, topic)

    def verify(self):
        """After the load has stopped, the copies must reach the ends of their topics, and be equal to them."""
        for topic, bulk in self.bulk_topics.items():
            self.follow(topic, lambda position, end=bulk.end: position >= end)
        for topic in dict.fromkeys(MIRRORED + PUSHED):
            original = records_of(self.source, topic)
            assert original, f"{topic} is empty: the run proves nothing"
            if topic in MIRRORED:
                await_same(lambda: records_of(self.copy, topic), original, f"the mirror of {topic}")
            if topic in PUSHED:
                await_same(lambda: first_copies(self.copy, PREFIX + topic), original, f"the pushed copy of {topic}")
        await_same(lambda: sorted(fetch_commits(self.copy.bootstrap, GROUPS).items()),
                   sorted(fetch_commits(self.source.bootstrap, GROUPS).items()), "the mirrored group offsets")
        for cluster in (self.source, self.copy):
            # It exits with 1 if the link is blocked or failing.
            print(run(cluster.binary, "link", "status", "-b", cluster.bootstrap))


def records_of(cluster, topic):
    """Returns (partition, offset, key, value, timestamp, headers) of the committed records."""
    partitions, _ = read_topic(cluster.bootstrap, topic)
    return [(index, record.offset(), *contents(record)) for index, records in partitions.items() for record in records]


def first_copies(cluster, topic):
    """Like `records_of` at the origin of a pushed topic. A leader change there may repeat records."""
    first, last_offsets = {}, {}
    for partition, _, key, value, timestamp, headers in records_of(cluster, topic):
        origin, offset = int(dict(headers)["highwater.origin"].split(b"/")[2]), pushed_offset(headers)
        record = origin, offset, key, value, timestamp, [header for header in headers if not header[0].startswith("highwater.")]
        if (origin, offset) not in first:
            assert offset > last_offsets.get((partition, origin), -1), f"{topic}-{partition}: offset {offset} of partition {origin} is out of order"
            last_offsets[partition, origin] = offset
        equal(first.setdefault((origin, offset), record), record, f"a repeated record of {topic}")
    return [first[place] for place in sorted(first)]


def await_same(read, expected, what):
    try:
        eventually(lambda: read() == expected, what, CATCH_UP_S, 1)
    except AssertionError:
        # This shows the first difference.
        same(read(), expected, what)

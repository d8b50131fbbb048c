"""Input and expected output of the word counts, which read the topic `lines` and write the topic `counts`."""

import collections
import itertools
import random

import confluent_kafka as ck

from harness.checks import equal

from .deployment import WAIT_S, Follower, until_exit

PARTITIONS = 3
VOCABULARY = [f"word{number}" for number in range(50)]


class Words:
    """Produces lines of random words and checks the counts that the application commits."""

    def __init__(self, deployment):
        self.deployment, self.random, self.rounds = deployment, random.Random(1), itertools.count()
        deployment.create_topics(PARTITIONS, "lines", "counts")
        settings = deployment.client.base(enable_idempotence=True, reconnect_backoff_max_ms=500)
        self.producer = until_exit(ck.Producer(settings))
        self.output = Follower(deployment.client, "counts", PARTITIONS)
        self.expected, self.errors = collections.Counter(), []

    def send(self, line_count):
        for _ in range(line_count):
            self.send_line(self.random.choices(VOCABULARY, k=5), self.random.randrange(PARTITIONS))

    def send_line(self, words, partition):
        self.expected.update(words)
        self.producer.produce("lines", " ".join(words), partition=partition,
                              on_delivery=lambda error, _message: error and self.errors.append(error))
        self.producer.poll(0)

    def counts(self):
        """The latest committed count of each word."""
        return {one.key.decode(): int(one.value) for one in self.output.poll()}

    def await_progress(self):
        """Keeps sending until the application has counted a line that is sent after this call."""
        word = f"progress{next(self.rounds)}"
        self.send_line([word], 0)
        self.deployment.wait(lambda: self.send(10) or word in self.counts(), f"the count of {word}")

    def check(self):
        """Waits until all lines are processed, then checks that every count is exact."""
        # These words take every path from an input partition to an output partition, behind all other words. So a
        # count cannot be right by accident, with duplicates making up for lines that are still to be processed.
        last = {p: [f"last{next(self.rounds)}" for _ in range(10 * PARTITIONS)] for p in range(PARTITIONS)}
        for partition, words in last.items():
            self.send_line(words, partition)
        equal((self.producer.flush(WAIT_S), self.errors), (0, []), "undelivered lines and delivery errors")
        self.deployment.wait(lambda: set(itertools.chain(*last.values())) <= self.counts().keys(), "the last words")
        counts = self.counts()
        wrong = {word: (counts.get(word), self.expected[word]) for word in counts.keys() | self.expected.keys()
                 if counts.get(word) != self.expected[word]}
        equal(wrong, {}, "words with wrong counts, as (counted, sent)")
        latest = collections.Counter()
        for one in self.output.records:
            assert int(one.value) > latest[one.key], f"the count did not increase from {latest[one.key]}: {one}"
            latest[one.key] = int(one.value)

"""Kafka Streams (java/WordCount.java): a repartition topic, a RocksDB store and its compacted changelog."""

import signal
import time

from harness.checks import equal

from ..model import Refused
from .deployment import JVM, Follower, case
from .words import PARTITIONS, Words

CHANGELOG, REPARTITION = "wordcount-counts-changelog", "wordcount-words-repartition"
SEARCH_S = 15


def start(deployment, *settings):
    # RocksDB unpacks its library into the temporary directory, where SIGKILL would leave it.
    return deployment.run("streams", *JVM, f"-Djava.io.tmpdir={deployment.directory}", "WordCount",
                          deployment.bootstrap, deployment.directory / "state", *settings)


@case("streams")
def words_are_counted(deployment):
    words = Words(deployment)
    words.send(2_000)
    start(deployment)
    words.check()
    equal(deployment.client.topic_configs(CHANGELOG)["cleanup.policy"], "compact", "cleanup.policy of the changelog")
    changelog = Follower(deployment.client, CHANGELOG, PARTITIONS)
    deployment.wait(lambda: {one.key.decode(): int.from_bytes(one.value, "big") for one in changelog.poll()}
                    == words.expected, "the counts in the changelog")


@case("streams", faults=True)
def exactly_once_counts_survive_sigkill_of_brokers_and_application(deployment):
    words = Words(deployment)
    application = start(deployment, "processing.guarantee=exactly_once_v2")
    words.await_progress()
    # Each broker in turn, which includes both coordinators and every partition leader.
    for number in range(1, deployment.count + 1):
        pause_in_transaction(deployment, application, words)
        application.send_signal(signal.SIGCONT)
        deployment.crash_broker(number, meanwhile=words.await_progress)
        words.await_progress()
    pause_in_transaction(deployment, application, words)
    application.kill()
    # After a crash, Streams discards its stores and restores them from the committed part of the changelog.
    application.spawn()
    words.await_progress()
    words.check()


def pause_in_transaction(deployment, application, words):
    """Stops the application with SIGSTOP at a moment when it has uncommitted records in the repartition topic.

    Finding such a moment is a matter of timing, so after SEARCH_S any moment will do.
    """

    def is_open(partition):
        try:
            # In this order, so that a marker that is written in between cannot make a transaction seem open.
            high_watermark = deployment.client.list_offset(REPARTITION, "latest", partition)[0]
            return deployment.client.last_stable_offset(REPARTITION, partition) < high_watermark
        except Refused:
            # The admin client does not retry after a leader change. This refreshes its metadata.
            deployment.client.topics()
            return False

    deadline = time.monotonic() + SEARCH_S
    while True:
        words.send(200)
        # Half of the commit interval: the application has begun a transaction, and has not ended it.
        time.sleep(0.05)
        application.send_signal(signal.SIGSTOP)
        if any(map(is_open, range(PARTITIONS))) or time.monotonic() > deadline:
            return
        application.send_signal(signal.SIGCONT)

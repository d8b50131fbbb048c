"""Sixteen members of a share group process one partition of MQTT publishes, while three brokers are killed, paused and isolated."""

import random

import confluent_kafka.admin as cka
import pytest

from harness.checks import equal, eventually

from . import share_planted
from .book import Book
from .faults import Faults
from .load import Load, read_all
from .mqtt_book import TOPIC, MqttBook, check_messages
from .mqtt_load import Publisher
from .share_book import DELIVERY_LIMIT, check_deliveries
from .share_load import GROUP, LOCK_S, Brokers, Worker, attempt
from .test_cluster import SETTINGS, run_rounds

WORKER_COUNT = 16
MESSAGES_PER_S = 50  # of each publisher
PLACE = TOPIC, 0
# Without clean restarts, which may count a delivery whose response no worker gets.
FAULTS = ("kill_leader", "kill_coordinator", "kill_all", "pause_leader", "isolate", "pause_coordinator")
LOCKS = {"group.share.min.record.lock.duration.ms": LOCK_S * 1000, "group.share.record.lock.duration.ms": LOCK_S * 1000}
WAIT_S = 120


class ShareFaults(Faults):
    def coordinator(self):
        return eventually(lambda: attempt(Brokers(self.nodes).coordinator), "the coordinator", WAIT_S)


@pytest.mark.highwater_only
@pytest.mark.timeout(0)
def test_every_publish_is_accepted_or_reaches_the_delivery_limit_across_faults(launcher, pytestconfig):
    options, book, published = pytestconfig.option, Book(), MqttBook()
    print(f"seed {options.seed}")
    nodes = launcher.cluster(3, SETTINGS | LOCKS, faults=True, listeners=("kafka", "mqtt")).start()
    nodes.await_whole()
    # The workers outlast the publishers.
    publishing, working = (Load(nodes.bootstrap, book, MESSAGES_PER_S, replicas=3) for _ in range(2))
    publishing.create_topic(TOPIC, 1)
    brokers = Brokers(nodes)
    workers = [Worker(brokers, working, random.Random(f"{options.seed}-{number}")) for number in range(WORKER_COUNT)]
    for worker in workers:
        working.spawn(worker.run)

    def await_start_offset(offset):
        eventually(lambda: book.faults or attempt(brokers.progress) == (offset, 0), f"{GROUP} is at {offset} without lag", WAIT_S)
        equal(book.faults, [], "failed clients")

    # The group starts at the latest offset, so it would skip records if a failover lost its state.
    await_start_offset(0)
    for node, broker in nodes.brokers.items():
        publishing.spawn(Publisher(f"m{node}", 1, MESSAGES_PER_S, published, publishing.end).run, broker.addresses["mqtt"])
    eventually(lambda: len(published.acked) > 5 * MESSAGES_PER_S, "the first publishes", WAIT_S)
    faults = ShareFaults(nodes, cka.AdminClient(working.settings()), working.pauses, [PLACE], random.Random(options.seed),
                         options.fault or FAULTS)
    try:
        run_rounds(nodes, published, faults, options)
    finally:
        equal(book.faults, [], "failed clients")
    publishing.stop()
    log = read_all(nodes.bootstrap, [PLACE])
    await_start_offset(log[PLACE][-1][0] + 1)
    working.stop()
    equal(book.faults, [], "failed clients")

    deliveries = [one for worker in workers for one in worker.deliveries]
    check_messages(published, published, log)
    check_deliveries(deliveries, log[PLACE])
    assert all(any(one.accepted for one in worker.deliveries) for worker in workers), "a worker accepted no record"
    print(f"{len(log[PLACE])} records, {len(deliveries)} deliveries, {sum(bool(one.accepted) for one in deliveries)} accepted, "
          f"{sum(one.count == DELIVERY_LIMIT for one in deliveries)} at the delivery limit")
    if options.self_test:
        share_planted.detect_all(deliveries, log[PLACE])


def test_the_checks_detect_every_planted_corruption():
    valid = share_planted.example()
    check_deliveries(*valid)
    share_planted.detect_all(*valid)

"""Repeatedly kills a broker with SIGKILL under load and verifies a ledger of all acknowledged writes.

The load has Kafka producers, consumers and offset commits, and MQTT publishers and subscribers.
"""

import random
import time

import pytest

from harness.checks import eventually
from harness.launcher import APACHE_KAFKA

from . import mqtt_planted, planted
from .book import Book, check_commits, check_log
from .load import PARTITIONS, Load, fetch_commits, read_all
from .mqtt_book import check_messages, check_retained
from .mqtt_load import MqttLoad

ROUND_S = 1.2
# The load continues during a check, so each check makes the next one longer. The last round is always checked.
CHECKED_ROUNDS = (10, 20, 40, 80)
RECORDS_PER_S = 800  # of each producer
# After a delivery timeout, librdkafka resends its other records with a new producer epoch, which duplicates them.
EMULATED_TIMEOUTS = {"message.timeout.ms": 0, "socket.timeout.ms": 30_000}
EMULATED_RECORDS_PER_S = 40
EMULATED_ROUND_RECORDS = 1000


def verify(bootstrap, book, mqtt):
    """Reads everything back and compares; returns (records in the log, groups' offsets, retained messages).

    `mqtt` is the MQTT load, or None for a broker without MQTT."""
    before = book.copy()
    fetched = fetch_commits(bootstrap)
    check_commits(before, book.copy(), fetched)
    mqtt_before = mqtt and mqtt.book.copy()
    retained = mqtt and mqtt.read_retained()
    log = read_all(bootstrap, PARTITIONS + (mqtt.places if mqtt else []))
    check_log(before, log)
    if mqtt:
        mqtt_after = mqtt.book.copy()
        check_messages(mqtt_before, mqtt_after, log)
        check_retained(mqtt_before, mqtt_after, retained)
    return log, fetched, retained


def detect_planted(book, mqtt, log, fetched, retained):
    """Corrupts the results of a real run in several ways and requires each to be detected."""
    planted.detect_all(book, log, fetched)
    if mqtt:
        mqtt_planted.detect_all(mqtt.book, log, retained)


def commits(book):
    return sum(one.state == "acked" for many in list(book.commits.values()) for one in list(many))


def summary(load, mqtt):
    """Describes the finished run, and requires that it tested something."""
    assert load.book.acked and commits(load.book), "nothing was acknowledged: the run proves nothing"
    return (f"{len(load.book.acked)} records and {commits(load.book)} commits acknowledged, {load.counts['sent']} sent, "
            f"{load.counts['failed']} failed, {mqtt.summary() if mqtt else 'no MQTT'}")


@pytest.mark.timeout(0)
def test_no_acknowledged_write_is_lost_or_duplicated_across_kill_9(launcher, pytestconfig):
    options, book, quiet = pytestconfig.option, Book(), 0
    chance = random.Random(options.seed)
    print(f"seed {options.seed}")
    cluster = launcher.cluster(faults=True, listeners=("kafka", "mqtt")).start()
    rate = EMULATED_RECORDS_PER_S if options.emulated else RECORDS_PER_S
    load = Load(cluster.bootstrap, book, rate, is_paced=options.emulated)
    load.producer_settings = EMULATED_TIMEOUTS if options.emulated else {}
    load.start()
    mqtt = None if launcher.binary == APACHE_KAFKA else MqttLoad(load, cluster.brokers)
    if mqtt:
        mqtt.start()
    for number in range(1, (options.rounds or 50) + 1):
        seen = len(book.acked)
        if options.emulated:
            eventually(lambda: len(book.acked) > seen + EMULATED_ROUND_RECORDS, f"acknowledgements in round {number}", 120)
        if options.alternate:
            cluster.brokers[1].arguments[0] = options.alternate if number % 2 else launcher.binary
        time.sleep(chance.uniform(0.1, 2 * ROUND_S - 0.1))
        quiet = quiet + 1 if len(book.acked) == seen else 0
        cluster.kill()
        cluster.start()
        assert quiet < 10, f"nothing was acknowledged in {quiet} rounds"
        if number in CHECKED_ROUNDS:
            log, _, _ = verify(cluster.bootstrap, book, mqtt)
            print(f"round {number}: {len(book.acked)} acknowledged, {sum(map(len, log.values()))} in the log")
    time.sleep(ROUND_S)
    load.stop()
    cluster.kill()
    cluster.start()
    results = verify(cluster.bootstrap, book, mqtt)
    print(summary(load, mqtt))
    if options.self_test:
        detect_planted(book, mqtt, *results)


@pytest.mark.parametrize("module", [planted, mqtt_planted], ids=["kafka", "mqtt"])
def test_the_checks_detect_every_planted_corruption(module):
    module.self_test()

"""Repeatedly injects faults into a three-broker cluster under load and verifies all acknowledged writes.

Each round kills, pauses, isolates or restarts brokers (faults.py).
"""

import itertools
import random
import statistics
import time

import confluent_kafka.admin as cka
import pytest

from . import replicas
from .book import Book
from .faults import WEIGHTS, Faults
from .load import PARTITIONS, RECONNECT, Load, read_all
from .mqtt_load import MqttLoad
from .test_single_node import detect_planted, summary, verify

# Sessions have the broker's defaults. The lag time is short, so that no replica holds up a round.
SETTINGS = {"replica.lag.time.max.ms": 2000, "group.initial.rebalance.delay.ms": 0}
ROUND_S_MIN = 5
RECORDS_PER_S = 300  # of each producer
# Produce must resume this soon after a kill.
RESUME_S_MAX = 3


def run_rounds(nodes, book, faults, options):
    """Each round ends once all replicas are back in the ISR."""
    begun = time.monotonic()
    for number in itertools.count() if options.minutes else range(options.rounds or 12):
        if options.minutes and time.monotonic() - begun > 60 * options.minutes:
            return
        next_round = time.monotonic() + ROUND_S_MIN
        name = faults.one()
        nodes.await_whole()
        silent = f", the load stalled for {faults.last:.2f} s" if faults.last else ""
        print(f"round {number + 1}: {name}, {len(book.acked)} records acknowledged{silent}", flush=True)
        time.sleep(max(0, next_round - time.monotonic()))


def read_under_each(nodes, places):
    """Reads the whole log with each broker as leader; returns broker -> log."""
    readings = {}
    for number in nodes.brokers:
        for topic, partition in places:
            nodes.command("cluster", "transfer-leader", topic, str(partition), "--to", str(number), "-b",
                          nodes.bootstrap)
        readings[number] = read_all(nodes.bootstrap, places)
    return readings


def compare_files(nodes, log):
    """Compares the files of each stopped broker with those of the next one."""
    ends = {where: records[-1][0] + 1 for where, records in log.items() if records}
    directories = [broker.data for broker in nodes.brokers.values()]
    for one, other in itertools.pairwise(directories):
        answer = nodes.command("log", "diff", str(one), str(other), codes=(0, 6))
        replicas.check_files(answer["partitions"], ends)


@pytest.mark.alone
@pytest.mark.highwater_only
@pytest.mark.timeout(0)
def test_no_acknowledged_write_is_lost_and_replicas_agree_across_faults(launcher, pytestconfig):
    options, book = pytestconfig.option, Book()
    assert set(options.fault) <= set(WEIGHTS), f"the faults are {', '.join(WEIGHTS)}"
    print(f"seed {options.seed}")
    nodes = launcher.cluster(3, SETTINGS, faults=True, listeners=("kafka", "mqtt")).start()
    load = Load(nodes.bootstrap, book, RECORDS_PER_S, replicas=3)
    load.start()
    mqtt = MqttLoad(load, nodes.brokers)
    mqtt.start()
    admin = cka.AdminClient({"bootstrap.servers": nodes.bootstrap, **RECONNECT})
    faults = Faults(nodes, admin, load.pauses, PARTITIONS, random.Random(options.seed), options.fault)
    time.sleep(2)
    run_rounds(nodes, book, faults, options)
    load.stop()
    nodes.await_whole()
    log, fetched, retained = verify(nodes.bootstrap, book, mqtt)
    print(summary(load, mqtt))
    replicas.check_readings({**read_under_each(nodes, PARTITIONS), "any": log})
    nodes.stop()
    compare_files(nodes, log)
    for kind, pauses in faults.silent.items():
        print(f"produce resumed after {kind}: p50 {statistics.median(pauses):.2f} s, max {max(pauses):.2f} s of {len(pauses)}")
    replicas.check_silence(faults.silent, RESUME_S_MAX)
    if options.self_test:
        detect_planted(book, mqtt, log, fetched, retained)


def test_the_checks_detect_every_planted_difference_between_replicas():
    replicas.self_test()

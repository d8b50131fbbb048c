#!/usr/bin/env python3
"""Repeatedly injects faults into a three-broker cluster under load and verifies all acknowledged writes.

    cluster.py BINARY [--rounds 12 | --minutes 10] [--seconds-per-round 5] [--seed N] [--only FAULT ..]
    cluster.py --self-test                verify that the checks detect every injected corruption

Each round kills, pauses, isolates or restarts brokers (ledgers/faults.py). The last line is the verdict.
Exit code 0: all properties held; 1: one is broken; 2: usage.
"""

import argparse
import itertools
import random
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path

from ledger import commits, detect_planted, verify, with_clients

# Sessions have the broker's defaults. The lag time is short, so that no replica holds up a round.
SETTINGS = ("replica.lag.time.max.ms=2000", "group.initial.rebalance.delay.ms=0")


def rounds(nodes, load, faults, arguments):
    """Runs the rounds and returns their count. Each round ends once all replicas are back in the ISR."""
    begun = time.monotonic()
    limit = range(arguments.rounds) if arguments.minutes is None else itertools.count()
    for number in limit:
        if arguments.minutes is not None and time.monotonic() - begun > 60 * arguments.minutes:
            return number
        next_round = time.monotonic() + arguments.seconds_per_round
        name = faults.one()
        nodes.await_whole()
        acked = len(load.book.acked)
        silent = f", produce stalled for {faults.last:.2f} s" if faults.last else ""
        print(f"round {number + 1}: {name}, {acked} records acknowledged{silent}", flush=True)
        time.sleep(max(0, next_round - time.monotonic()))
    return arguments.rounds


def read_under_each(nodes, places):
    """Reads the whole log with each broker as leader; returns broker -> log."""
    from ledgers.load import read_all

    readings = {}
    for number in nodes.brokers:
        for topic, partition in places:
            nodes.command("cluster", "transfer-leader", topic, str(partition), "--to", str(number), "-b",
                          nodes.bootstrap)
        readings[number] = read_all(nodes.bootstrap, places)
    return readings


def compare_files(nodes, log):
    """Compares the files of each stopped broker with those of the next one."""
    from ledgers.replicas import check_files

    ends = {where: records[-1][0] + 1 for where, records in log.items() if records}
    directories = [broker.directory / "data" for broker in nodes.brokers.values()]
    for one, other in itertools.pairwise(directories):
        answer = nodes.command("log", "diff", str(one), str(other), codes=(0, 6))
        check_files(answer["partitions"], ends)


def run(arguments):
    """Performs one complete run and returns the result line."""
    import confluent_kafka.admin as cka

    from ledgers.book import Book, Broken
    from ledgers.faults import Faults
    from ledgers.load import PARTITIONS, RECONNECT, Load
    from ledgers.mqtt_load import MqttLoad
    from ledgers.nodes import Nodes
    from ledgers.replicas import check_readings, check_silence

    directory = Path(tempfile.mkdtemp(prefix="highwater-cluster-"))
    nodes = Nodes(arguments.binary, directory, SETTINGS)
    book = Book()
    kept = True
    print(f"seed {arguments.seed}, directory {directory}", flush=True)
    try:
        nodes.start(*nodes.brokers)
        load = Load(nodes.bootstrap, book, arguments.rate, replicas=3)
        load.start()
        mqtt = MqttLoad(load, nodes.brokers)
        mqtt.start()
        admin = cka.AdminClient({"bootstrap.servers": nodes.bootstrap, **RECONNECT})
        faults = Faults(nodes, admin, load.pauses, PARTITIONS, random.Random(arguments.seed),
                        arguments.only)
        time.sleep(2)
        count = rounds(nodes, load, faults, arguments)
        load.stop()
        nodes.await_whole()
        log, fetched, retained = verify(nodes.bootstrap, book, mqtt)
        if not book.acked or not commits(book):
            raise Broken("nothing was acknowledged: the run proves nothing")
        messages = mqtt.summary()
        check_readings({**read_under_each(nodes, PARTITIONS), "any": log})
        nodes.stop(*nodes.brokers)
        compare_files(nodes, log)
        report(faults.silent)
        check_silence(faults.silent, arguments.resume_limit)
        if arguments.self_test:
            detect_planted(book, mqtt, log, fetched, retained)
        kept = False
    except Broken as broken:
        raise Broken(f"{broken} (seed {arguments.seed}, data and logs kept in {directory})") from None
    finally:
        nodes.end()
        if not kept and not arguments.keep:
            shutil.rmtree(directory, ignore_errors=True)
    return (f"cluster: {count} rounds, {len(book.acked)} records and {commits(book)} commits acknowledged, "
            f"{load.counts['sent']} sent, {load.counts['failed']} failed, {messages}, seed {arguments.seed}: "
            f"nothing lost, nothing doubled, no fork, offsets exact, replicas equal")


def report(silent):
    """Prints how long produce stalled for each kind of fault."""
    for kind, pauses in silent.items():
        print(f"produce went on after {kind}: p50 {statistics.median(pauses):.2f} s, "
              f"max {max(pauses):.2f} s of {len(pauses)}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", nargs="?", help="the highwater binary")
    parser.add_argument("--rounds", type=int, default=12)
    parser.add_argument("--minutes", type=float, help="run rounds for this many minutes")
    parser.add_argument("--seconds-per-round", type=float, default=5, help="minimum duration of a round")
    parser.add_argument("--rate", type=float, default=300, help="records per second per producer")
    parser.add_argument("--resume-limit", type=float, default=3,
                        help="seconds within which produce must resume after a kill")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1_000_000))
    parser.add_argument("--only", nargs="+", default=(), metavar="FAULT",
                        help="only these faults, such as isolate: see WEIGHTS in ledgers/faults.py")
    parser.add_argument("--self-test", action="store_true",
                        help="corrupt the ledger in several ways and verify that each is detected")
    parser.add_argument("--keep", action="store_true", help="keep the data directories")
    arguments = parser.parse_args()
    if arguments.binary is None and not arguments.self_test:
        parser.error("BINARY is missing")
    with_clients()
    from ledgers import mqtt_planted, planted, replicas
    from ledgers.book import Broken
    from ledgers.faults import WEIGHTS

    if unknown := set(arguments.only) - set(WEIGHTS):
        parser.error(f"no such fault: {', '.join(sorted(unknown))}")
    try:
        if arguments.binary is None:
            print(planted.self_test())
            print(mqtt_planted.self_test())
            print(f"cluster self-test: {replicas.self_test()} more kinds of corruption, all detected")
        else:
            print(run(arguments))
        return 0
    except Broken as broken:
        print(f"cluster: BROKEN: {broken}")
        return 1


if __name__ == "__main__":
    sys.exit(main())

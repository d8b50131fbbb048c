#!/usr/bin/env python3
"""Repeatedly kills a broker with SIGKILL under load and verifies a ledger of all acknowledged writes.

The load has Kafka producers, consumers and offset commits, and MQTT publishers and subscribers.

    ledger.py BINARY [--rounds 50] [--seconds-per-round 1.2] [--seed N]
    ledger.py --self-test                 verify that the checks detect every injected corruption
    ledger.py - --start-command '...'     another broker, from a command template

The last line is the verdict. Exit code 0: all properties held; 1: one is broken; 2: usage.
"""

import argparse
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent


def with_clients():
    """Re-executes this script with the suite's Python if the client library is not installed."""
    try:
        import confluent_kafka  # noqa: F401
    except ImportError:
        setup = subprocess.run([HERE / "setup", "--only", "python"], check=True, capture_output=True,
                               text=True)
        cache = setup.stdout.strip()
        python = f"{cache}/venv/bin/python"
        os.execv(python, [python, *sys.argv])


def verify(bootstrap, book, mqtt):
    """Reads everything back and compares; returns (records in the log, groups' offsets, retained messages).

    `mqtt` is the MQTT load, or None for a broker without MQTT."""
    from ledgers.book import check_commits, check_log
    from ledgers.load import PARTITIONS, fetch_commits, read_all
    from ledgers.mqtt_book import check_messages, check_retained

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
    from ledgers import mqtt_planted, planted

    planted.detect_all(book, log, fetched)
    if mqtt:
        mqtt_planted.detect_all(mqtt.book, log, retained)


def rounds(broker, mqtt, book, arguments, chance):
    """Runs the rounds. Each kills the broker at a random moment and restarts it."""
    quiet = 0
    for number in range(1, arguments.rounds + 1):
        seen = len(book.acked)
        time.sleep(chance.uniform(0.1, 2 * arguments.seconds_per_round - 0.1))
        quiet = quiet + 1 if len(book.acked) == seen else 0
        broker.kill()
        broker.start()
        if quiet >= 10:
            from ledgers.book import Broken

            raise Broken(f"nothing was acknowledged in {quiet} rounds: {broker.tail()}")
        if number % arguments.check_every == 0:
            log, _, _ = verify(broker.bootstrap, book, mqtt)
            print(f"round {number}: {len(book.acked)} acknowledged, {sum(map(len, log.values()))} in the "
                  f"log, {commits(book)} commits acknowledged", flush=True)


def commits(book):
    return sum(one.state == "acked" for many in list(book.commits.values()) for one in list(many))


def run(arguments):
    """Performs one complete run and returns the result line."""
    from ledgers.book import Book, Broken
    from ledgers.broker import HIGHWATER, Broker
    from ledgers.load import Load
    from ledgers.mqtt_load import MqttLoad

    chance = random.Random(arguments.seed)
    directory = Path(tempfile.mkdtemp(prefix="highwater-ledger-"))
    broker = Broker(arguments.start_command or HIGHWATER, arguments.binary, directory, arguments.pid_file)
    book = Book()
    kept = True
    print(f"seed {arguments.seed}, {arguments.rounds} rounds, directory {directory}", flush=True)
    try:
        broker.start()
        load = Load(broker.bootstrap, book, arguments.rate)
        load.start()
        mqtt = MqttLoad(load, {1: broker}) if broker.mqtt_port else None
        if mqtt:
            mqtt.start()
        rounds(broker, mqtt, book, arguments, chance)
        time.sleep(arguments.seconds_per_round)
        load.stop()
        broker.kill()
        broker.start()
        log, fetched, retained = verify(broker.bootstrap, book, mqtt)
        if not book.acked or not commits(book):
            raise Broken("nothing was acknowledged: the run proves nothing")
        messages = mqtt.summary() if mqtt else "no MQTT"
        if arguments.self_test:
            detect_planted(book, mqtt, log, fetched, retained)
        kept = False
    except Broken as broken:
        raise Broken(f"{broken} (seed {arguments.seed}, data kept in {directory})") from None
    finally:
        broker.stop()
        if not kept and not arguments.keep:
            shutil.rmtree(directory, ignore_errors=True)
    slowest = max(broker.starts_s[1:])
    return (f"ledger: {arguments.rounds} rounds, {len(book.acked)} records and {commits(book)} commits "
            f"acknowledged, {load.counts['sent']} sent, {load.counts['failed']} failed, {messages}, "
            f"slowest restart {slowest:.2f} s, seed {arguments.seed}: nothing lost, nothing doubled, "
            f"offsets exact")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", nargs="?", help="the highwater binary")
    parser.add_argument("--rounds", type=int, default=50)
    parser.add_argument("--seconds-per-round", type=float, default=1.2)
    parser.add_argument("--check-every", type=int, default=10, help="rounds between two full checks")
    parser.add_argument("--rate", type=float, default=800, help="records per second per producer")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1_000_000))
    parser.add_argument("--start-command", help="template with {binary} {data} {kafka} {port} {mqtt} {ready}")
    parser.add_argument("--pid-file", help="the start command returns, and this file has the broker's pid")
    parser.add_argument("--self-test", action="store_true",
                        help="corrupt the ledger in several ways and verify that each is detected")
    parser.add_argument("--keep", action="store_true", help="keep the data directory")
    arguments = parser.parse_args()
    if arguments.binary is None and not arguments.self_test:
        parser.error("BINARY is missing")
    with_clients()
    from ledgers.book import Broken

    try:
        if arguments.binary is None:
            from ledgers import mqtt_planted, planted

            print(planted.self_test())
            print(mqtt_planted.self_test())
        else:
            print(run(arguments))
        return 0
    except Broken as broken:
        print(f"ledger: BROKEN: {broken}")
        return 1


if __name__ == "__main__":
    sys.exit(main())

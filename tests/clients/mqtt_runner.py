"""Runs the MQTT cases, several at a time, and prints a line for each."""

import argparse
import concurrent.futures
import multiprocessing
import os
import sys
import time

from cases.mqtt import cross, external, failures, features, hostile, mosquitto, packets, protocol  # noqa: F401 - they register cases
from cases.mqtt.world import CASES
from runner import outcome, report, summarise


def timed(index, binary):
    start = time.monotonic()
    return outcome(CASES[index], binary), time.monotonic() - start


def main():
    parser = argparse.ArgumentParser(description="Drives MQTT and Kafka clients against brokers that it starts.")
    parser.add_argument("binary", type=os.path.abspath, help="the highwater binary")
    parser.add_argument("--only", action="append", default=[],
                        help="run the cases whose `client: claim` contains this; may repeat")
    parser.add_argument("--jobs", type=int, default=4, help="cases that run at a time (default: 4)")
    parser.add_argument("--list", action="store_true", help="list the cases and exit")
    arguments = parser.parse_args()
    chosen = [i for i, c in enumerate(CASES) if not arguments.only or any(o in c.name for o in arguments.only)]
    if arguments.list:
        print("\n".join(CASES[index].name for index in chosen))
        return 0
    if packets.SKIPPED:
        print(f"skipped: {packets.SKIPPED}", flush=True)
    failed = []
    with concurrent.futures.ProcessPoolExecutor(arguments.jobs, multiprocessing.get_context("fork")) as pool:
        running = {pool.submit(timed, index, arguments.binary): CASES[index] for index in chosen}
        for done in concurrent.futures.as_completed(running):
            if not report(running[done], *done.result()):
                failed.append(running[done].name)
    return summarise(len(chosen), failed)


if __name__ == "__main__":
    sys.exit(main())

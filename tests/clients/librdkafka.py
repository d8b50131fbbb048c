#!/usr/bin/env python3
"""Runs librdkafka's own test suite on three brokers and lists what passed, failed and was skipped.

    tests/clients/librdkafka.py target/release/highwater [--tests 0030,0113] [--jobs 2]

The suite ships with the rdkafka crate's sources and is built once, in the cache of tests/clients/setup. Each test
number runs in its own process, so a hang affects no other test. Exit code 1: a test not listed in REASONS failed,
or a listed test passed.
"""

import argparse
import concurrent.futures
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from ledgers.book import Broken
from ledgers.nodes import Nodes

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("HIGHWATER_CLIENTS", Path.home() / ".cache/highwater-clients"))

# Expected failures. The missing features are listed under "Not yet" in the README.
REASONS = {
    "0081_admin": "ACLs",
    "0109_auto_create_topics": "ACLs",
    "0115_producer_auth": "ACLs",
    "0119_consumer_auth": "ACLs",
}

# What the suite calls in KAFKA_PATH/bin.
TOOLS = {"kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
         "kafka-configs.sh": "kafka.admin.ConfigCommand",
         "kafka-acls.sh": "org.apache.kafka.tools.AclCommand",
         "kafka-run-class.sh": ""}

# Unoptimised: the tests wait far more than they compute.
BUILD = ("./configure --disable-gssapi --disable-curl --disable-optimization --disable-debug-symbols", "make libs",
         "make -C tests build")

# (file, old, new). Kafka 4 rejects segments below 1 MiB too. 0077 then needs more records to fill one.
PATCHES = (("0077-compaction.c", "segment.bytes=10000", "segment.bytes=1048576"),
           ("0077-compaction.c", "partition, 20, 1024", "partition, 1100, 1024"),
           ("0129-fetch_aborted_msgs.c", '"segment.bytes", "20000"', '"segment.bytes", "1048576"'))

# 0098 starts a JVM for each of its steps.
TIMEOUT_MULTIPLIERS = {"0098": 5}

# 0101 expects these rack names.
SETTINGS = ("num.partitions=4", "broker.rack=RACK{number}")


def sources():
    """Returns the path of the librdkafka sources bundled with the rdkafka crate."""
    command = ["cargo", "metadata", "--locked", "--format-version", "1", "--manifest-path", HERE / "rust/Cargo.toml"]
    packages = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["packages"]
    package = next(one for one in packages if one["name"] == "rdkafka-sys")
    return package["version"], Path(package["manifest_path"]).parent / "librdkafka"


def build():
    """Builds the suite and sets up Kafka's console tools next to it."""
    version, origin = sources()
    suite = CACHE / f"librdkafka-{version}"
    stamp, recipe = suite / ".built", repr((BUILD, PATCHES, TOOLS))
    if stamp.exists() and stamp.read_text() == recipe:
        return suite
    subprocess.run([HERE / "setup"], check=True, stdout=subprocess.DEVNULL)
    print(f"building librdkafka's suite, {version}", file=sys.stderr, flush=True)
    shutil.rmtree(suite, ignore_errors=True)
    shutil.copytree(origin, suite)
    for name, old, new in PATCHES:
        file = suite / "tests" / name
        if old not in file.read_text():
            sys.exit(f"{name} no longer contains {old}: update PATCHES")
        file.write_text(file.read_text().replace(old, new))
    with open(suite / "build.log", "w") as log:
        for step in BUILD:
            subprocess.run(step, shell=True, check=True, cwd=suite, stdout=log, stderr=log)
    (suite / "kafka/bin").mkdir(parents=True)
    (suite / "kafka/libs").symlink_to(CACHE / "java")
    for name, main in TOOLS.items():
        tool = suite / "kafka/bin" / name
        tool.write_text(f'#!/bin/sh\nexec java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 '
                        f'-cp "{CACHE}/java/*:$CLASSPATH" {main} "$@"\n')
        tool.chmod(0o755)
    stamp.write_text(recipe)
    return suite


def run_number(suite, number, bootstrap, directory):
    """Runs all tests with one number and returns the name, state and output of each."""
    own = Path(directory) / number
    own.mkdir()
    (own / "test.conf").write_text(f"bootstrap.servers={bootstrap}\n"
                                   f"test.timeout.multiplier={TIMEOUT_MULTIPLIERS.get(number, 1)}\n")
    report = own / "report.json"
    environment = {**os.environ, "TESTS": number, "TEST_KAFKA_VERSION": "4.0.0", "BROKERS": bootstrap,
                   "TEST_REPORT": str(report), "RDKAFKA_TEST_CONF": str(own / "test.conf"),
                   "KAFKA_PATH": str(suite / "kafka"), "TEST_CONSUMER_GROUP_PROTOCOL": "classic",
                   "LD_LIBRARY_PATH": f"{suite}/src:{suite}/src-cpp"}
    with open(own / "log", "wb") as log:
        try:
            subprocess.run([suite / "tests/test-runner", "-p1"], cwd=suite / "tests", env=environment, stdout=log,
                           stderr=log, timeout=1200, check=False)
        except subprocess.TimeoutExpired:
            pass
    said = (own / "log").read_text(errors="replace")
    if not report.exists():
        return [(number, "FAILED", "the runner ended without a report: " + said[-200:])]
    tests = json.loads(report.read_text())["tests"].values()
    mine = [test for test in tests if test["name"].startswith(number)]
    return [(test["name"], test["state"], why(test, said)) for test in mine]


def why(test, said):
    """Returns the first output line that explains why a test failed or was skipped."""
    if test["state"] == "PASSED":
        return ""
    found = re.search(r"SKIPPING TEST: (.*)" if test["state"] == "SKIPPED"
                      else r"### Test .* failed at .*###\s*\n(.*)", said)
    return re.sub(r"\x1b\[\d*m", "", found.group(1)).strip()[:300] if found else test.get("extra", "")


def numbers(suite, wanted):
    names = re.findall(r"^ +_TEST\((\d{4})_", (suite / "tests/test.c").read_text(), re.MULTILINE)
    # The tests from 1000 on need a special broker.
    known = sorted({name for name in names if name < "1000"})
    return [number for number in known if not wanted or number in wanted.split(",")]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--tests", help="comma-separated test numbers (default: all)")
    parser.add_argument("--jobs", type=int, default=2)
    options = parser.parse_args()
    suite = build()
    with tempfile.TemporaryDirectory(prefix="librdkafka-") as directory:
        nodes = Nodes(options.binary, directory, SETTINGS)
        outcomes, broken = [], None

        def run(number):
            # Without brokers every test would wait for its time limit.
            alive = all(broker.alive() for broker in nodes.brokers.values())
            return run_number(suite, number, nodes.bootstrap, directory) if alive else []

        try:
            nodes.start(*nodes.brokers)
            with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
                for of_one in pool.map(run, numbers(suite, options.tests)):
                    for name, state, reason in of_one:
                        print(f"{state:8}{name:34}{f'({REASONS[name]}) ' if name in REASONS else ''}{reason}", flush=True)
                        outcomes.append((name, state))
            if not all(broker.alive() for broker in nodes.brokers.values()):
                raise Broken(f"a broker exited: {nodes.tails()}")
            nodes.stop(*nodes.brokers)
        except Broken as error:
            broken = error
        finally:
            nodes.end()
    counts = {state: sum(one == state for _, one in outcomes) for state in ("PASSED", "FAILED", "SKIPPED")}
    odd = [name for name, state in outcomes if state != "SKIPPED" and (state == "FAILED") != (name in REASONS)]
    print(", ".join(f"{count} {state.lower()}" for state, count in counts.items()))
    if odd:
        print(f"not as expected: {', '.join(odd)}")
    if broken:
        print(broken)
    sys.exit(bool(odd or broken))


main()

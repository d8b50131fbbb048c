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
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("HIGHWATER_CLIENTS", Path.home() / ".cache/highwater-clients"))

# Expected failures. The missing features are listed under "Not yet" in the README.
REASONS = {
    "0011_produce_batch": "log compaction: a compacted topic rejects records without a key",
    "0055_producer_latency": "transactions",
    "0061_consumer_lag": "transactions",
    "0077_compaction": "log compaction",
    "0081_admin": "ACLs",
    "0103_transactions": "transactions",
    "0109_auto_create_topics": "ACLs",
    "0115_producer_auth": "ACLs",
    "0119_consumer_auth": "ACLs",
    "0129_fetch_aborted_msgs": "transactions; and Kafka 4 rejects segment.bytes=20000, too",
    "0137_barrier_batch_consume": "transactions",
}

# What the suite calls in KAFKA_PATH/bin.
TOOLS = {"kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
         "kafka-configs.sh": "kafka.admin.ConfigCommand",
         "kafka-acls.sh": "org.apache.kafka.tools.AclCommand"}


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
    if not (suite / ".built").exists():
        print(f"building librdkafka's suite, {version}", file=sys.stderr, flush=True)
        shutil.rmtree(suite, ignore_errors=True)
        shutil.copytree(origin, suite)
        steps = ["./configure --disable-gssapi --disable-curl", "make -j2 libs", "make -C tests build"]
        with open(suite / "build.log", "w") as log:
            for step in steps:
                subprocess.run(step, shell=True, check=True, cwd=suite, stdout=log, stderr=log)
        (suite / "kafka/bin").mkdir(parents=True)
        for name, main in TOOLS.items():
            tool = suite / "kafka/bin" / name
            tool.write_text(f'#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -cp "{CACHE}/java/*" {main} "$@"\n')
            tool.chmod(0o755)
        (suite / ".built").touch()
    return suite


def run_number(suite, number, bootstrap, directory):
    """Runs all tests with one number and returns the name, state and output of each."""
    own = Path(directory) / number
    own.mkdir()
    (own / "test.conf").write_text(f"bootstrap.servers={bootstrap}\n")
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


def start(binary, directory):
    """Starts three brokers in one process; returns the process and its addresses."""
    ready = Path(directory) / "ready.json"
    command = [binary, "start", "--nodes", "3", "--data-dir", Path(directory) / "data", "--kafka", "127.0.0.1:0",
               "--ready-file", ready, "-c", "num.partitions=4"]
    with open(Path(directory) / "log", "ab") as log:
        brokers = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
    while not ready.exists() or not ready.read_text():
        if brokers.poll() is not None:
            sys.exit(f"the brokers do not start: {(Path(directory) / 'log').read_text()}")
        time.sleep(0.1)
    return brokers, ",".join(json.loads(ready.read_text())["brokers"])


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
        brokers, bootstrap = start(options.binary, directory)
        try:
            with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
                # Without brokers every test would wait for its time limit.
                run = lambda number: run_number(suite, number, bootstrap, directory) if brokers.poll() is None else []
                outcomes = []
                for of_one in pool.map(run, numbers(suite, options.tests)):
                    for name, state, reason in of_one:
                        print(f"{state:8}{name:34}{REASONS.get(name, reason)}", flush=True)
                        outcomes.append((name, state))
        finally:
            brokers.send_signal(signal.SIGTERM)
            ended = brokers.wait(timeout=60)
        said = (Path(directory) / "log").read_text(errors="replace")
    counts = {state: sum(one == state for _, one in outcomes) for state in ("PASSED", "FAILED", "SKIPPED")}
    odd = [name for name, state in outcomes if state != "SKIPPED" and (state == "FAILED") != (name in REASONS)]
    print(", ".join(f"{count} {state.lower()}" for state, count in counts.items()))
    if odd:
        print(f"not as expected: {', '.join(odd)}")
    if ended != 0:
        print(f"the brokers ended with {ended}:\n{said[said.find('a bug, please report'):][:2000]}")
    sys.exit(bool(odd) or ended != 0)


main()

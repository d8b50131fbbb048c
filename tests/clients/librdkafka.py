#!/usr/bin/env python3
"""Runs librdkafka's own test suite on three brokers and lists what passed, failed and was skipped.

    tests/clients/librdkafka.py target/release/highwater [--tests 0030,0113] [--jobs 2] [--protocol consumer]

The suite ships with the rdkafka crate's sources and is built once, in the cache of tests/clients/setup. The tests
that need TLS or SASL then run on three secured brokers. Each test number runs in its own process, so a hang affects
no other test. Exit code 1: a test failed, or a test in SECURED was skipped.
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

from cases.security import scram
from cases.security.brokers import ADMIN, Highwater
from cases.security.identities import Authority
from ledgers.book import Broken
from ledgers.nodes import Nodes

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("HIGHWATER_CLIENTS", Path.home() / ".cache/highwater-clients"))

# The tests that are skipped, or do less, without TLS and SASL.
SECURED = ("0081", "0135", "0142")

# What the suite calls in KAFKA_PATH/bin.
TOOLS = {"kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
         "kafka-configs.sh": "kafka.admin.ConfigCommand",
         "kafka-acls.sh": "org.apache.kafka.tools.AclCommand",
         "kafka-run-class.sh": ""}

# Unoptimised: the tests wait far more than they compute.
BUILD = ("./configure --disable-gssapi --disable-curl --disable-optimization --disable-debug-symbols", "make libs",
         "make -C tests build")

# (file, old, new). Kafka 4 rejects segments below 1 MiB too. 0077 then needs more records to fill one.
# 0081 alters a broker setting of Kerberos, which Highwater does not have.
# 0045 expects the topics of a regular expression one heartbeat after the named ones; Highwater assigns both at once.
ALL_TOPICS = ') {\n                await_assignment("Assignment for topic1, '
PATCHES = (("0045-subscribe_update.c", "test_consumer_group_protocol_classic()" + ALL_TOPICS, "1" + ALL_TOPICS),
           ("0081-admin.c", "sasl.kerberos.min.time.before.relogin", "log.segment.delete.delay.ms"),
           ("0077-compaction.c", "segment.bytes=10000", "segment.bytes=1048576"),
           ("0077-compaction.c", "partition, 20, 1024", "partition, 1100, 1024"),
           ("0129-fetch_aborted_msgs.c", '"segment.bytes", "20000"', '"segment.bytes", "1048576"'))

# 0081 waits for the first rebalance of many groups. The others start a JVM for each of their steps.
TIMEOUT_MULTIPLIERS = {"0081": 3, "0098": 5, "0109": 3, "0115": 3, "0119": 3}

SETTINGS = {"num.partitions": 4, "authorizer.enable": "true", "allow.everyone.if.no.acl.found": "true"}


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


def run_number(suite, number, brokers, protocol):
    """Runs all tests with one number and returns the name, state and output of each."""
    own, client = brokers.directory / number, brokers.client()
    own.mkdir()
    (own / "test.conf").write_text(f"test.timeout.multiplier={TIMEOUT_MULTIPLIERS.get(number, 1)}\n"
                                   + "".join(f"{key}={value}\n" for key, value in client.items()))
    report = own / "report.json"
    environment = {**os.environ, "TESTS": number, "TEST_KAFKA_VERSION": "4.0.0",
                   "BROKERS": client["bootstrap.servers"],
                   "TEST_REPORT": str(report), "RDKAFKA_TEST_CONF": str(own / "test.conf"),
                   "KAFKA_PATH": str(suite / "kafka"), "TEST_CONSUMER_GROUP_PROTOCOL": protocol,
                   "LD_LIBRARY_PATH": f"{suite}/src:{suite}/src-cpp"}
    with open(own / "log", "wb") as log:
        try:
            subprocess.run([suite / "tests/test-runner", "-p1"], cwd=suite / "tests", env=environment, stdout=log,
                           stderr=log, timeout=1800, check=False)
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


class Open:
    """Three brokers that need no login."""

    def __init__(self, binary, directory):
        self.directory = directory
        # 0101 expects these rack names.
        settings = [*(f"{key}={value}" for key, value in SETTINGS.items()), "broker.rack=RACK{number}"]
        self.nodes = Nodes(binary, directory, settings)

    def start(self):
        self.nodes.start(*self.nodes.brokers)

    def client(self):
        """The client settings of a test."""
        return {"bootstrap.servers": self.nodes.bootstrap}

    def stop(self):
        try:
            if not is_alive(self):
                raise Broken(f"a broker exited: {self.nodes.tails()}")
            self.nodes.stop(*self.nodes.brokers)
        finally:
            self.nodes.end()


class Secured:
    """The interface of `Open` for three brokers that need TLS and a SCRAM login."""

    def __init__(self, binary, directory):
        self.directory, authority = directory, Authority(directory, "trusted")
        self.ca = authority.certificate
        self.nodes = Highwater(binary, directory, 3, {"SASL_SSL": "SASL_SSL"}, SETTINGS | {
            "ssl.keystore.location": authority.issue("broker"), "connections.max.reauth.ms": 5000}, [ADMIN])

    def start(self):
        self.nodes.start()

    def client(self):
        return {"bootstrap.servers": ",".join(addresses["SASL_SSL"] for addresses in self.nodes.addresses.values()),
                "security.protocol": "SASL_SSL", "ssl.ca.location": self.ca, "sasl.mechanism": "SCRAM-SHA-256",
                "sasl.username": ADMIN, "sasl.password": scram.password_of(ADMIN)}

    def stop(self):
        if failures := self.nodes.stop():
            raise Broken("; ".join(failures))


def is_alive(brokers):
    return all(broker.process and broker.alive() for broker in brokers.nodes.brokers.values())


def run_all(suite, chosen, kind, options, jobs):
    """Runs the tests with the numbers `chosen` on new brokers of `kind`; returns the name and state of each."""
    outcomes = []
    with tempfile.TemporaryDirectory(prefix="librdkafka-") as directory:
        brokers = kind(options.binary, Path(directory))

        def run(number):
            # Without brokers every test would wait for its time limit.
            return run_number(suite, number, brokers, options.protocol) if is_alive(brokers) else []

        try:
            brokers.start()
            with concurrent.futures.ThreadPoolExecutor(jobs) as pool:
                for of_one in pool.map(run, chosen):
                    for name, state, reason in of_one:
                        print(f"{state:8}{name:34}{reason}", flush=True)
                        outcomes.append((name, state))
        finally:
            brokers.stop()
    print(", ".join(f"{sum(one == state for _, one in outcomes)} {state.lower()}" for state in ("PASSED", "FAILED", "SKIPPED")))
    return outcomes


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--tests", help="comma-separated test numbers (default: all)")
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--protocol", choices=["classic", "consumer"], default="classic", help="the group protocol")
    options = parser.parse_args()
    suite = build()
    chosen = numbers(suite, options.tests)
    try:
        odd = [name for name, state in run_all(suite, chosen, Open, options, options.jobs) if state == "FAILED"]
        if secured := [number for number in chosen if number in SECURED]:
            print("with TLS and SASL:")
            # One at a time, because 0081 creates ACLs on the cluster.
            odd += [f"{name} (secured)" for name, state in run_all(suite, secured, Secured, options, 1)
                    if state != "PASSED"]
    except Broken as error:
        sys.exit(str(error))
    sys.exit(f"not as expected: {', '.join(odd)}" if odd else 0)


main()

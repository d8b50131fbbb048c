"""librdkafka's own test suite on three brokers, with both group protocols.

The suite ships with the rdkafka crate's sources and is built once, in the cache of `setup`. Each test number runs
in its own process, so a hang affects no other test.
"""

import fcntl
import functools
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from harness.apache_kafka import NATIVE_ACCESS
from harness.plugin import launcher_of
from harness.ports import accepts

from .cases.external import CACHE, HERE
from .cases.security import scram
from .cases.security.brokers import ADMIN, start_brokers
from .cases.security.identities import Authority

# `run_number` has a time limit of its own.
pytestmark = [pytest.mark.slow, pytest.mark.third_party, pytest.mark.highwater_only, pytest.mark.timeout(0),
              pytest.mark.parametrize("protocol", ["classic", "consumer"], scope="module")]

# The tests that are skipped, or do less, without TLS and SASL.
SECURED = ("0081", "0135", "0142")

# What the suite calls in KAFKA_PATH/bin.
TOOLS = {"kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
         "kafka-configs.sh": "org.apache.kafka.tools.ConfigCommand",
         "kafka-acls.sh": "org.apache.kafka.tools.AclCommand",
         "kafka-run-class.sh": ""}

# Unoptimised: the tests wait far more than they compute.
BUILD = ("./configure --disable-gssapi --disable-curl --disable-optimization --disable-debug-symbols", "make libs",
         "make -C tests build")

# (file, old, new). 0081 alters a broker setting of Kerberos, which Highwater does not have.
# 0045 expects the topics of a regular expression one heartbeat after the named ones; Highwater assigns both at once.
ALL_TOPICS = ') {\n                await_assignment("Assignment for topic1, '
PATCHES = (("0045-subscribe_update.c", "test_consumer_group_protocol_classic()" + ALL_TOPICS, "1" + ALL_TOPICS),
           ("0081-admin.c", "sasl.kerberos.min.time.before.relogin", "log.segment.delete.delay.ms"))

# 0081 waits for the first rebalance of many groups. The others start a JVM for each of their steps.
TIMEOUT_MULTIPLIERS = {"0081": 3, "0098": 5, "0109": 3, "0115": 3, "0119": 3}

SETTINGS = {"num.partitions": 4, "authorizer.enable": "true", "allow.everyone.if.no.acl.found": "true"}


@functools.cache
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
    shutil.rmtree(suite, ignore_errors=True)
    shutil.copytree(origin, suite)
    for name, old, new in PATCHES:
        file = suite / "tests" / name
        assert old in file.read_text(), f"{name} no longer contains {old}: update PATCHES"
        file.write_text(file.read_text().replace(old, new))
    with open(suite / "build.log", "w") as log:
        for step in BUILD:
            subprocess.run(step, shell=True, check=True, cwd=suite, stdout=log, stderr=log)
    (suite / "kafka/bin").mkdir(parents=True)
    (suite / "kafka/libs").symlink_to(CACHE / "jars")
    for name, main in TOOLS.items():
        tool = suite / "kafka/bin" / name
        tool.write_text(f'#!/bin/sh\nexec java {NATIVE_ACCESS} -XX:+UseSerialGC -XX:TieredStopAtLevel=1 '
                        f'-cp "{CACHE}/jars/*:$CLASSPATH" {main} "$@"\n')
        tool.chmod(0o755)
    stamp.write_text(recipe)
    return suite


def run_number(suite, number, protocol, own, client):
    """Runs the tests of one number in the directory `own`, with `client` as settings; returns (name, state, reason) of each."""
    (own / "test.conf").write_text(f"test.timeout.multiplier={TIMEOUT_MULTIPLIERS.get(number, 1)}\n"
                                   + "".join(f"{key}={value}\n" for key, value in client.items()))
    report = own / "report.json"
    environment = {**os.environ, "TESTS": number, "TEST_KAFKA_VERSION": "4.0.0",
                   "BROKERS": client["bootstrap.servers"],
                   "TEST_REPORT": str(report), "RDKAFKA_TEST_CONF": str(own / "test.conf"),
                   "KAFKA_PATH": str(suite / "kafka"), "TEST_CONSUMER_GROUP_PROTOCOL": protocol,
                   "LD_LIBRARY_PATH": f"{suite}/src:{suite}/src-cpp"}
    with open(own / "test.log", "wb") as log:
        try:
            # -L skips the local tests, which can have the same number as one that uses our brokers.
            subprocess.run([suite / "tests/test-runner", "-p1", "-L"], cwd=suite / "tests", env=environment, stdout=log,
                           stderr=log, timeout=1800, check=False)
        except subprocess.TimeoutExpired:
            pass
    said = (own / "test.log").read_text(errors="replace")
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


def numbers():
    tests = re.findall(r"^ +_TEST\((\d{4})_([^)]*)", (sources()[1] / "tests/test.c").read_text(), re.MULTILINE)
    # The tests from 1000 on need a special broker. Local ones use no broker, or librdkafka's mock cluster.
    return sorted({number for number, flags in tests if number < "1000" and "TEST_F_LOCAL" not in flags})


@pytest.fixture(scope="module")
def suite():
    # One worker builds, and the others wait.
    with open(CACHE / ".librdkafka.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return build()


@pytest.fixture(scope="module")
def cluster(pytestconfig, protocol):
    """New brokers for each protocol."""
    with launcher_of(pytestconfig) as launcher, launcher.checking_brokers():
        # 0101 expects these rack names.
        yield launcher.cluster(3, SETTINGS | {"broker.rack": "RACK{node}"}, listeners=("kafka", "mqtt")).start()


@pytest.mark.parametrize("number", numbers())
def test_plaintext(suite, number, protocol, launcher, cluster):
    # Without brokers every test would wait for its time limit.
    assert all(map(accepts, cluster.bootstrap.split(","))), "a broker has exited"
    outcomes = run_number(suite, number, protocol, launcher.directory, {"bootstrap.servers": cluster.bootstrap})
    assert all(state != "FAILED" for _, state, _ in outcomes), outcomes
    if all(state != "PASSED" for _, state, _ in outcomes):
        pytest.skip(str(outcomes))


@pytest.mark.parametrize("number", SECURED)
def test_tls_and_scram(suite, number, protocol, launcher):
    authority = Authority(launcher.directory, "trusted")
    settings = SETTINGS | {"ssl.keystore.location": authority.issue("broker"), "connections.max.reauth.ms": 5000}
    listeners = start_brokers(launcher, 3, {"SASL_SSL": "SASL_SSL"}, settings)
    client = {"bootstrap.servers": ",".join(addresses["SASL_SSL"] for addresses in listeners.values()),
              "security.protocol": "SASL_SSL", "ssl.ca.location": authority.certificate, "sasl.mechanism": "SCRAM-SHA-256",
              "sasl.username": ADMIN, "sasl.password": scram.password_of(ADMIN)}
    outcomes = run_number(suite, number, protocol, launcher.directory, client)
    assert all(state == "PASSED" for _, state, _ in outcomes), outcomes

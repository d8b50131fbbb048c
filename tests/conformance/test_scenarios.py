"""Runs the scenarios, and compares their results with those recorded from Apache Kafka."""

import contextlib
import json
import re
from pathlib import Path
from types import SimpleNamespace

import highwater_testkit
import pytest

from harness.launcher import APACHE_KAFKA, NO_FAULT_SETTINGS, TESTKIT

from .comparison import differences
from .context import Context
from .scenarios import load_scenarios

HERE = Path(__file__).resolve().parent
# Some of these appear in the recorded responses.
SETTINGS = {
    "group.initial.rebalance.delay.ms": 300,
    "group.share.record.lock.duration.ms": 15000,
    # The recorded Kafka has no backoff.
    "group.share.release.backoff.ms": 0,
    "log.cleaner.backoff.ms": 300,
    "log.retention.check.interval.ms": 500,
    "log.segment.delete.delay.ms": 500,
    "offsets.topic.num.partitions": 4,
    "share.coordinator.state.topic.num.partitions": 4,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
    "transaction.state.log.num.partitions": 4,
}
CLUSTER_SETTINGS = {
    "auto.leader.rebalance.enable": "false",
    "broker.heartbeat.interval.ms": 1000,
    # Also without a fault: a request with an unknown leader epoch waits this long.
    "broker.session.timeout.ms": 9000,
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "replica.lag.time.max.ms": 6000,
}
# Retention starts at once, and a single node does not fence itself on a loaded machine.
KAFKA_SETTINGS = {"log.initial.task.delay.ms": 300, "broker.session.timeout.ms": 30000}


def accepted_differences():
    patterns = (line.split("#")[0].strip() for line in (HERE / "accepted").read_text().splitlines())
    return [re.compile(pattern) for pattern in patterns if pattern]


def failures(ctx, accepted):
    """Yields a line for each case that differs in a way that is not accepted."""
    for label in ctx.expected | ctx.results:
        name = f"{ctx.name}.{label}"
        found = list(differences(ctx.expected.get(label, "<not recorded>"), ctx.results.get(label, "<not reached>")))
        if found and not (label in ctx.results and any(pattern.fullmatch(name) for pattern in accepted)):
            yield f"{name}: {'; '.join(found[:3])}"


def start_cluster(launcher, count, settings, faults):
    if launcher.binary != TESTKIT:
        return launcher.cluster(count, settings, faults=faults).start()
    # The test kit has the same methods for faults, and exits with the case's process.
    cluster = highwater_testkit.Cluster(count, settings=({} if faults else NO_FAULT_SETTINGS) | settings)
    cluster.brokers = {node: SimpleNamespace(bootstrap=address) for node, address in cluster.kafka.items()}
    # Unlike the other brokers of this suite, it has MQTT listeners.
    cluster.initial_topics = ("__mqtt_retained", "__mqtt_sessions")
    return cluster


def parameter(scenario):
    marks = [pytest.mark.alone] * (scenario.has_deadline or scenario.faults)
    return pytest.param(scenario, id=f"{scenario.part}:{scenario.run.__name__}", marks=marks)


@pytest.mark.parametrize("scenario", list(map(parameter, load_scenarios())))
def test(scenario, launcher, pytestconfig):
    name, is_kafka, records = scenario.run.__name__, launcher.binary == APACHE_KAFKA, pytestconfig.option.record
    count = 3 if scenario.part == "cluster" else 1
    settings = (KAFKA_SETTINGS if is_kafka else {}) | SETTINGS | (CLUSTER_SETTINGS if count > 1 else {})
    cluster = start_cluster(launcher, count, settings, scenario.faults)
    if not scenario.is_pristine:
        with contextlib.closing(Context("startup", cluster, {})) as ctx:
            ctx.await_coordinators()
    file = HERE / "expected" / f"{name}.json"
    with contextlib.closing(Context(name, cluster, json.loads(file.read_text()) if file.exists() and not records else {})) as ctx:
        scenario.run(ctx)
    if records:
        lines = [f"  {json.dumps(label)}: {json.dumps(value, ensure_ascii=False)}" for label, value in ctx.results.items()]
        file.write_text("{\n" + ",\n".join(lines) + "\n}\n")
    else:
        failed = list(failures(ctx, [] if is_kafka else accepted_differences()))
        assert not failed, "\n".join(failed)

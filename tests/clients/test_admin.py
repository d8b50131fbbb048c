"""Kafka's tools administer three broker processes, each in its own rack."""

import signal

from harness.launcher import RACKS

from .cases.external import HERE, JVM, register_all
from .cases.model import parametrize

CASES = []
for name in ("Moves", "Brokers", "Traffic", "Loss"):
    register_all("cluster", r"^    static void (\w+)\(Cluster cluster\)", [HERE / f"java/{name}.java"], [*JVM, "Main"], 120,
                 CASES, faults=name == "Loss")


@parametrize(CASES)
def test(case, launcher):
    cluster = launcher.cluster(3, RACKS, faults=case.faults, listeners=("kafka", "mqtt")).start()
    cluster.await_whole()
    case.run(cluster.brokers[1].bootstrap)
    if case.faults:
        cluster.brokers[3].await_exit(signal.SIGKILL)

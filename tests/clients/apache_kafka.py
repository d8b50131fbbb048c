#!/usr/bin/env python3
"""Runs Apache Kafka on loopback, from the jars that `setup` installs. All suites and benchmarks start it from here.

As a command, it prints the bootstrap addresses and runs until it is interrupted.
"""

import argparse
import functools
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from ledgers.ports import reserve_ports

CLUSTER_ID = "aGlnaHdhdGVyLXNvdXJjZQ"
# For a short-lived JVM, which should not spend time on optimising.
TEST_JVM_FLAGS = ("-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx512m")
# As in the server.properties of Kafka's distribution.
SINGLE_NODE = {"offsets.topic.replication.factor": 1, "transaction.state.log.replication.factor": 1,
               "transaction.state.log.min.isr": 1, "share.coordinator.state.topic.replication.factor": 1,
               "share.coordinator.state.topic.min.isr": 1}
# The default of 50 partitions each is slow to create.
SMALL_INTERNAL_TOPICS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}
TIMEOUT_S = 300


@functools.cache
def jars():
    """Returns the directory of Kafka's jars. Maven fetches those of pom.xml on first use."""
    setup = [Path(__file__).resolve().with_name("setup"), "--only", "java"]
    return Path(subprocess.run(setup, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()) / "java"


def version():
    return next(jars().glob("kafka_2.13-*.jar")).stem.removeprefix("kafka_2.13-")


def java(*arguments):
    return ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{jars()}/*", *map(str, arguments)]


def run_tool(main_class, *arguments):
    done = subprocess.run(java(*TEST_JVM_FLAGS, main_class, *arguments), capture_output=True, text=True,
                          timeout=TIMEOUT_S, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{main_class} exited with {done.returncode}: {(done.stdout + done.stderr)[-1000:]}")


def parse_settings(assignments):
    """Converts KEY=VALUE strings to a dictionary."""
    return dict(assignment.split("=", 1) for assignment in assignments)


class Node:
    """A KRaft node that is both broker and controller, with all its files in `directory`.

    `ports` has a (broker port, controller port) pair for each node of the cluster, in the order of the node ids,
    which start at 1. The default is a single node on reserved ports. `settings` may override any property.
    """

    def __init__(self, directory, settings, ports=None, node_id=1, jvm_flags=TEST_JVM_FLAGS):
        ports = ports or [reserve_ports(2)]
        self.bootstrap, controller = (f"127.0.0.1:{port}" for port in ports[node_id - 1])
        self.data, self.log, self.properties = (directory / name for name in ("data", "kafka.log", "server.properties"))
        self.jvm_flags, self.process = jvm_flags, None
        voters = ",".join(f"{voter}@127.0.0.1:{port}" for voter, (_, port) in enumerate(ports, 1))
        properties = {
            "process.roles": "broker,controller", "node.id": node_id, "log.dirs": self.data,
            "controller.quorum.voters": voters, "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://{controller}",
            **(SINGLE_NODE if len(ports) == 1 else {}), **settings}
        directory.mkdir(parents=True, exist_ok=True)
        self.properties.write_text("".join(f"{key}={value}\n" for key, value in properties.items()).replace("\\", "\\\\"))

    def format(self, *options, run=run_tool):
        """Formats the data directory if it is new. `run` may use a JVM that is already running."""
        if not (self.data / "meta.properties").exists():
            run("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", self.properties, *options)

    def command(self):
        """Formats the node if needed, and returns its command line, for a caller that manages the process itself."""
        self.format()
        return java(*self.jvm_flags, "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info", "kafka.Kafka",
                    self.properties)

    def spawn(self):
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(self.command(), stdout=log, stderr=log, stdin=subprocess.DEVNULL)

    def await_start(self):
        deadline = time.monotonic() + TIMEOUT_S
        while "Kafka Server started" not in (output := self.log.read_text(errors="replace")):
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"Apache Kafka did not start: {output[-3000:]}")
            time.sleep(0.1)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


def cluster(directory, count, settings):
    """Returns `count` nodes that are not started."""
    ports = [reserve_ports(2) for _ in range(count)]
    return [Node(directory / f"node-{node_id}", settings, ports, node_id) for node_id in range(1, count + 1)]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=1, help="the number of nodes (default: 1)")
    parser.add_argument("settings", nargs="*", metavar="KEY=VALUE")
    arguments = parser.parse_args()
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, lambda *_: sys.exit(0))
    with tempfile.TemporaryDirectory(prefix="apache-kafka-") as directory:
        nodes = cluster(Path(directory), arguments.nodes, parse_settings(arguments.settings))
        try:
            for node in nodes:
                node.spawn()
            for node in nodes:
                node.await_start()
            print(",".join(node.bootstrap for node in nodes), flush=True)
            signal.pause()
        finally:
            for node in nodes:
                node.kill()


if __name__ == "__main__":
    main()

"""Starts the brokers and the other processes of a case, and ends them all."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from . import apache_kafka
from .broker import Broker, cluster_flags
from .cluster import Cluster
from .ports import reserve_ports
from .process import Process, tail

# In place of the binary: runs a case against Apache Kafka.
APACHE_KAFKA = "apache-kafka"
# The same for the test kit.
TESTKIT = "testkit"
# Without an injected fault, a broker that is slow on a busy machine must not be fenced.
NO_FAULT_SETTINGS = {"broker.session.timeout.ms": 30_000}
# Puts each broker process in its own rack, and starts groups without a delay.
RACKS = {"broker.rack": "rack-{node}", "group.initial.rebalance.delay.ms": 0}


class Launcher:
    """Owns a temporary directory in `parent`, and a process group. Closing it kills the group, and removes the directory unless `keeps`."""

    # Those that are open in this process.
    opened = []

    def __init__(self, binary, keeps=False, parent=None):
        self.binary, self.keeps, self.clusters = binary, keeps, []
        # Functions that are called after a case has passed.
        self.final_checks = []
        self.directory = Path(tempfile.mkdtemp(prefix="highwater-test-", dir=parent))
        # Leads the group, and kills it when its input closes, which also happens if this process is killed.
        self.watchdog = subprocess.Popen(["sh", "-c", "trap '' HUP; read _; kill -KILL 0"], stdin=subprocess.PIPE,
                                         process_group=0)
        Launcher.opened.append(self)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        Launcher.opened.remove(self)
        os.killpg(self.watchdog.pid, signal.SIGKILL)
        self.watchdog.communicate()
        if not self.keeps:
            shutil.rmtree(self.directory, ignore_errors=True)

    def join_group(self):
        """Moves a forked process, and so everything that it starts, into the group."""
        os.setpgid(0, self.watchdog.pid)
        for launcher in Launcher.opened:
            launcher.watchdog.stdin.close()

    def add(self, process):
        process.group = self.watchdog.pid
        return process

    def spawn(self, name, *command, stdout=None, **variables):
        """Starts a program that logs to NAME.log."""
        process = self.add(Process(command, self.directory / f"{name}.log", variables))
        process.spawn(stdout=stdout)
        return process

    def cluster(self, count=1, settings=None, *, faults=False, one_process=False, listeners=("kafka",), flags=(), data=None):
        """Returns a `Cluster` of `count` nodes that is not started. `{node}` in a setting stands for the node id.

        With `faults`, the brokers have the default session timeout, and may be killed, paused, restarted and
        partitioned. With `one_process`, the nodes share a process (`--nodes`). `data` is an existing data directory.
        """
        directory = self.directory / f"cluster-{len(self.clusters) + 1}"
        directory.mkdir()
        settings, proxy = ({} if faults else NO_FAULT_SETTINGS) | (settings or {}), None

        def settings_of(node):
            return {key: str(value).replace("{node}", str(node)) for key, value in settings.items()}

        def broker(node, *own_flags):
            return Broker(self.binary, directory / f"node-{node}", listeners, [*flags, *own_flags], settings_of(node), data)

        nodes = range(1, count + 1)
        if self.binary == APACHE_KAFKA:
            ports = [reserve_ports(2) for _ in nodes]
            brokers = [apache_kafka.Node(directory / f"node-{node}", settings_of(node), ports, node) for node in nodes]
        elif count == 1 or one_process:
            brokers = [broker(1, *(["--nodes", count] if count > 1 else []))]
        else:
            advertised = reserve_ports(count)
            internal = reserve_ports(count) if faults else advertised
            brokers = [broker(node, *own_flags, *(["--internal", f"127.0.0.1:{port}"] if faults else []))
                       for node, own_flags, port in zip(nodes, cluster_flags(directory, advertised), internal)]
            if faults:
                proxy = self.spawn("proxy", sys.executable, Path(__file__).with_name("proxy.py"),
                                   *map("{}={}:{}".format, nodes, advertised, internal), stdout=subprocess.PIPE)
        self.clusters.append(Cluster(self.binary, map(self.add, brokers), faults, proxy))
        return self.clusters[-1]

    @contextlib.contextmanager
    def checking_brokers(self):
        """No broker may exit by itself during the block. If the block succeeds, all must then stop cleanly."""
        try:
            yield self
        finally:
            for cluster in self.clusters:
                for broker in cluster.brokers.values():
                    broker.check()
        if self.binary != APACHE_KAFKA:
            for cluster in self.clusters:
                cluster.stop()

    def logs(self):
        return [log for pattern in ("*.log", "*/kafka.log", "*/mosquitto.log", "*/node-*/*.log") for log in sorted(self.directory.glob(pattern))]

    def report(self):
        """Returns the end of each log, and keeps the directory unless it is empty."""
        self.keeps = self.keeps or any(self.directory.iterdir())
        return "".join(f"--- {log}\n{tail(log)}\n" for log in self.logs() if log.stat().st_size)

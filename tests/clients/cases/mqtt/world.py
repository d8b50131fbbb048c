"""The brokers of one case, and the case registry."""

import dataclasses
import itertools
import json
import os
import random
import resource
import shutil
import signal
import tempfile
from pathlib import Path

from ledgers.broker import HIGHWATER, Broker
from ledgers.nodes import Nodes

from ..model import Case, equal
from .kafka import Kafka
from .raw import Raw

CASES, SLOW_CASES = [], []
TIMEOUT_S, SLOW_TIMEOUT_S = 150, 1500


class World:
    """One broker, or three. Nodes are numbered from 1.

    Three nodes share a process (`--nodes 3`) unless `processes` is set; then `cluster` can kill,
    pause and isolate each.
    """

    def __init__(self, binary, count, settings, processes):
        self.binary, self.count, self.cluster = binary, count, None
        self.directory = Path(tempfile.mkdtemp(prefix="highwater-mqtt-"))
        if processes:
            self.cluster = Nodes(binary, self.directory, settings)
            self.brokers = list(self.cluster.brokers.values())
        else:
            flags = [f"-c {one}" for one in settings] + ([f"--nodes {count}"] if count > 1 else [])
            self.brokers = [Broker(" ".join([HIGHWATER, *flags]), binary, self.directory)]
        self.turn, self.names = itertools.cycle(range(1, count + 1)), itertools.count(1)
        # Kept so that no connection is closed by the garbage collector.
        self.clients = []
        self.lost_pids = set()

    # Processes

    def start(self, *nodes):
        """Starts the given nodes of `cluster`, or all brokers."""
        if self.cluster:
            self.cluster.start(*(nodes or self.cluster.brokers))
        else:
            self.brokers[0].start()

    def stop(self):
        """Stops every running broker with SIGTERM; each must exit with code 0."""
        if self.cluster:
            self.cluster.stop(*(number for number, broker in self.cluster.brokers.items() if broker.alive()))
        else:
            self.brokers[0].stop()
        for broker in (broker for broker in self.brokers if broker.pid not in self.lost_pids):
            assert broker.process.wait() == 0, f"the broker exited with {broker.process.returncode}"

    def lose(self, node):
        """Kills a node of `cluster` that need not be started again."""
        self.lost_pids.add(self.brokers[node - 1].pid)
        self.cluster.kill(node)

    def end(self):
        if self.cluster:
            self.cluster.end()
        elif self.brokers[0].pid and self.brokers[0].alive():
            self.brokers[0].kill()
        shutil.rmtree(self.directory, ignore_errors=True)

    # Clients

    def address(self, node=None):
        """The MQTT address of `node`. By default the running nodes take turns, so consecutive clients differ."""
        node = node or next(one for one in self.turn if not self.cluster or self.brokers[one - 1].alive())
        if self.cluster:
            return f"127.0.0.1:{self.brokers[node - 1].mqtt_port}"
        return json.loads(self.brokers[0].ready.read_text())["mqtt_brokers"][node - 1]

    def name(self):
        return f"client-{next(self.names)}"

    def socket(self, version=5, node=None):
        """A connection that has not sent CONNECT."""
        self.clients.append(Raw(self.address(node), version))
        return self.clients[-1]

    def connect(self, client_id=None, version=5, node=None, **options):
        client = self.socket(version, node)
        equal(client.connect(client_id or self.name(), **options), 0, "reason code of CONNACK")
        return client

    def subscriber(self, *filters, qos=2, **options):
        client = self.connect(**options)
        equal(client.subscribe(*filters, qos=qos), [qos] * len(filters), "reason codes of SUBACK")
        return client

    def session(self, client_id, *filters, qos=2, present=False, **options):
        """Connects with a stored session, and checks whether the broker had one."""
        client = self.connect(client_id, **{"clean": False, "session_expiry": 3600} | options)
        # MQTT 3.1 has no such flag.
        equal(client.connack.session_present, present and client.version > 3, f"session present for {client_id}")
        if filters:
            equal(client.subscribe(*filters, qos=qos), [qos & 3] * len(filters), "reason codes of SUBACK")
        return client

    def resume(self, client_id, *filters, **options):
        return self.session(client_id, *filters, present=True, **options)

    def kafka(self):
        """A Kafka client for the brokers that run now."""
        return Kafka(",".join(broker.bootstrap for broker in self.brokers if broker.alive()))


@dataclasses.dataclass
class Run:
    """Runs `function` in a new `World` and stops the brokers, whatever the result."""

    function: object
    count: int
    settings: tuple
    processes: bool
    timeout_s: int

    def __call__(self, binary):
        # The broker's memory limits apply to each core, so every machine runs a case on two cores.
        cores = sorted(os.sched_getaffinity(0))
        os.sched_setaffinity(0, random.sample(cores, min(2, len(cores))))
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        signal.signal(signal.SIGALRM, self.time_out)
        signal.alarm(self.timeout_s)
        world = World(binary, self.count, self.settings, self.processes)
        try:
            world.start()
            self.function(world)
            world.stop()
        except Exception as error:
            logs = "; ".join(broker.tail()[-250:] for broker in world.brokers)
            raise AssertionError(f"{type(error).__name__}: {error} [broker log: {logs}]").with_traceback(
                error.__traceback__) from None
        finally:
            world.end()

    def time_out(self, *_):
        raise AssertionError(f"no result within {self.timeout_s} s")


def case(client, nodes=(1, 3), settings=(), processes=False, name=None, slow=False):
    """Registers the decorated function, which takes a `World`, once for each cluster size in `nodes`.

    A `slow` case runs only with `--slow`.
    """
    cases, timeout_s = (SLOW_CASES, SLOW_TIMEOUT_S) if slow else (CASES, TIMEOUT_S)

    def register(function):
        for count in nodes:
            claim = f"{name or function.__name__}[{count} node{'s' * (count > 1)}]"
            run = Run(function, count, settings, processes and count > 1, timeout_s)
            cases.append(Case(client, claim, run, timeout_s + 30))
        return function

    return register

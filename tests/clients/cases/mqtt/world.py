"""The brokers of one case, and the case registry."""

import functools
import itertools
import os
import random
import resource
from urllib.error import HTTPError
from urllib.request import urlopen

from harness.apache_kafka import parse_settings
from harness.checks import equal
from harness.mqtt.raw import Raw

from ..model import Case, sized
from .kafka import Kafka

CASES = []
TIMEOUT_S, SLOW_TIMEOUT_S = 150, 1500


class World:
    """One broker, or three. Nodes are numbered from 1, and `brokers` lists the processes of `cluster`."""

    def __init__(self, launcher, count, cluster):
        self.binary, self.directory, self.count = launcher.binary, launcher.directory, count
        self.cluster, self.brokers = cluster, list(cluster.brokers.values()) if cluster else []
        self.turn, self.names = itertools.cycle(range(1, count + 1)), itertools.count(1)
        # Kept so that no connection is closed by the garbage collector.
        self.clients = []

    def address(self, node=None):
        """The MQTT address of `node`. By default the running nodes take turns, so consecutive clients differ."""
        if len(self.brokers) == 1:
            return self.brokers[0].ready["mqtt_brokers"][(node or next(self.turn)) - 1]
        node = node or next(one for one in self.turn if self.brokers[one - 1].is_alive())
        return self.brokers[node - 1].addresses["mqtt"]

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

    def get(self, path, node=1):
        """The body of an HTTP response with any status. Needs `http=True`, and `processes=True` for three nodes."""
        try:
            response = urlopen(f"http://{self.brokers[node - 1].addresses['http']}{path}", timeout=30)
        except HTTPError as error:
            response = error
        with response:
            return response.read().decode()

    def metric(self, name, node=1, **labels):
        """The sum of the series that have these labels."""
        samples = [line.rsplit(" ", 1) for line in self.get("/metrics", node).splitlines()
                   if line.startswith((name + "{", name + " "))]
        return sum(float(value) for series, value in samples if all(f'{key}="{text}"' in series for key, text in labels.items()))

    def kafka(self):
        """A Kafka client for the brokers that run now."""
        return Kafka(",".join(broker.bootstrap for broker in self.brokers if broker.is_alive()))


# For the cases in which subscribers must skip a Kafka record that `mqtt.messages` rejects by default.
STORES_UNMAPPABLE = ("mqtt.reject.unmappable.records=false",)


def run(function, count, settings, options, launcher):
    # The broker has an MQTT hub on each core, so every machine runs a case on two cores.
    cores = sorted(os.sched_getaffinity(0))
    os.sched_setaffinity(0, random.sample(cores, min(2, len(cores))))
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    settings = parse_settings(one.replace("{directory}", str(launcher.directory)) for one in settings)
    cluster = launcher.cluster(count, settings, **options)
    function(World(launcher, count, cluster.start()))


def case(client, nodes=(1, 3), settings=(), faults=False, processes=False, name=None, slow=False, alone=False, http=False):
    """Registers the decorated function, which takes a `World`, once for each cluster size in `nodes`.

    Three nodes share a process (`--nodes 3`). With `processes`, which implies `faults`, each can be killed, paused and isolated.
    `{directory}` in a setting stands for `World.directory`.
    """
    options = {"faults": faults or processes, "one_process": not processes, "listeners": ("kafka", "mqtt", *["http"] * http)}

    def register(function):
        for count in nodes:
            CASES.append(Case(client, sized(name or function.__name__, count),
                              functools.partial(run, function, count, settings, options), SLOW_TIMEOUT_S if slow else TIMEOUT_S,
                              alone, slow, highwater_only=True, faults=options["faults"]))
        return function

    return register

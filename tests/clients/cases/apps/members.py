"""Group members that run in another process, with Java or with confluent-kafka, and what they report.

The process (java/GroupMembers.java or members_host.py) reads commands and prints events, one per line:

    start NAME SUBSCRIPTION OUTPUT KEY=VALUE...     stop NAME
    event NANOS NAME assigned|revoked|lost TOPIC:PARTITION...
    event NANOS NAME read TOPIC:PARTITION:OFFSET...
    event NANOS NAME closed|failed [ERROR]

A subscription that starts with `^` is a regular expression. NANOS is the system's monotonic clock. A member commits
after each poll. Unless OUTPUT is `-`, it copies the records to that topic, and commits in the same transaction.
"""

import collections
import sys

import confluent_kafka as ck
import confluent_kafka.admin as cka

from .. import confluent
from ..external import HERE
from .deployment import JVM, until_exit

GROUP = "group"
HOSTS = {"java": [*JVM, "GroupMembers"], "confluent-kafka": [sys.executable, HERE / "cases/apps/members_host.py"]}
CLIENT_SETTINGS = {"group.id": GROUP, "enable.auto.commit": "false", "auto.offset.reset": "earliest",
                   "isolation.level": "read_committed", "reconnect.backoff.max.ms": 500}
CLASSIC_SETTINGS = {"heartbeat.interval.ms": 300, "session.timeout.ms": 45_000}


class Members:
    """The members of one group. Every query fails if a partition has ever had two owners."""

    def __init__(self, deployment, client):
        self.deployment, self.client = deployment, client
        self.host = deployment.run("members", *HOSTS[client], deployment.bootstrap)
        self.admin = deployment.client.admin()
        self.producer = until_exit(ck.Producer(deployment.client.base(enable_idempotence=True)))
        self.running, self.events, self.sent = set(), [], collections.Counter()
        self.configure({"consumer.heartbeat.interval.ms": 300})

    def configure(self, settings):
        """Changes settings of the group."""
        entries = [cka.ConfigEntry(key, str(value), incremental_operation=cka.AlterConfigOpType.SET)
                   for key, value in settings.items()]
        resource = cka.ConfigResource(cka.ResourceType.GROUP, GROUP, incremental_configs=entries)
        confluent.result(self.admin.incremental_alter_configs([resource]), resource)

    def avoid_offset_resets(self, topic, partitions):
        """For a case that rejects duplicates, before its first member starts. Java's members still reset."""
        if self.client == "confluent-kafka":
            self.deployment.client.commit_start(GROUP, topic, partitions)

    def start(self, name, subscription, protocol="consumer", output="-", settings=None):
        # Until librdkafka has applied its first assignment, its heartbeats report that it owns nothing. As in Kafka,
        # the coordinator would give those partitions to a new member at once (see docs/users/consumer-groups.md).
        self.wait(lambda: all(self.reported("assigned", one) for one in self.running), "every member has partitions")
        settings = {**CLIENT_SETTINGS, "client.id": name, "group.protocol": protocol,
                    **(CLASSIC_SETTINGS if protocol == "classic" else {}), **(settings or {})}
        self.host.send(" ".join(["start", name, subscription, output, *(f"{k}={v}" for k, v in settings.items())]))
        self.running.add(name)

    def stop(self, name):
        self.host.send(f"stop {name}")
        self.wait(lambda: self.reported("closed", name), f"{name} is closed")
        self.running.remove(name)

    def failure(self, name):
        """Waits until a member that was just started fails; returns the error."""
        self.running.remove(name)
        return " ".join(self.wait(lambda: self.reported("failed", name), f"{name} fails"))

    def produce(self, topic, partitions, count=20):
        """Writes `count` records to each partition. A value is the record's `TOPIC:PARTITION:OFFSET`."""
        for partition in range(partitions):
            for _ in range(count):
                self.producer.produce(topic, f"{topic}:{partition}:{self.sent[topic, partition]}", partition=partition)
                self.sent[topic, partition] += 1
        assert self.producer.flush(120) == 0, "records were not acknowledged"

    def produced(self):
        return sorted(f"{topic}:{partition}:{offset}" for (topic, partition), end in self.sent.items()
                      for offset in range(end))

    def describe(self):
        # A new client, because the request of an idle one can time out after a restart of the coordinator.
        admin = cka.AdminClient(self.deployment.client.base())
        return confluent.result(admin.describe_consumer_groups([GROUP]), GROUP)

    # Events

    def wait(self, check, what):
        def refreshed():
            lines = [line.split() for line in self.host.log.read_text(errors="replace").split("\n")[:-1]]
            events = sorted((int(line[1]), line[2], line[3], line[4:]) for line in lines if line[:1] == ["event"])
            self.events = [event[1:] for event in events]
            for name in self.running:
                assert not self.reported("failed", name), f"{name} failed: {' '.join(self.reported('failed', name))}"
            self.owners()
            return check()

        return self.deployment.wait(refreshed, what)

    def reported(self, kind, member=None):
        """The arguments of all events of `kind`, of one member or of all; `closed` has the argument `-`."""
        return [one for name, found, arguments in self.events if found == kind and member in (None, name)
                for one in arguments]

    def owners(self):
        """The current owner of each `TOPIC:PARTITION`."""
        owners = {}
        for name, kind, partitions in self.events:
            if kind == "assigned":
                for partition in partitions:
                    assert owners.setdefault(partition, name) == name, f"{owners[partition]} and {name} own {partition}"
            elif kind in ("revoked", "lost"):
                owners = {one: owner for one, owner in owners.items() if owner != name or one not in partitions}
        return owners

    def await_shares(self, *counts):
        """Waits until the running members own these numbers of partitions, in any order."""

        def shares():
            owned = collections.Counter(self.owners().values())
            return sorted(owned[name] for name in self.running)

        self.wait(lambda: shares() == sorted(counts), f"the members own {counts} partitions")
        return self.owners()

    def await_committed(self):
        """Waits until the members have read every record and committed the end of each partition."""
        self.wait(lambda: sorted(set(self.reported("read"))) == self.produced(), "every record is read")

        def is_committed(topic, partition, end):
            return self.deployment.client.committed(GROUP, topic, [partition]) == {partition: end}

        self.wait(lambda: all(is_committed(*key, end) for key, end in self.sent.items()), "every offset is committed")

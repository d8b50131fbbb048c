"""A broker with logins, ACLs and otherwise default settings, with a greedy user and a second one."""

import base64
import contextlib
import itertools
import os
import re
import resource
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from clients.cases.security import scram
from clients.cases.security.acls import Acls
from clients.cases.security.brokers import ADMIN
from clients.cases.security.session import Session
from clients.cases.wire import Memory
from harness.checks import equal, eventually
from harness.kafka import record_batch
from harness.mqtt.raw import Raw
from harness.mqtt.wire import Message
from harness.process import run

GREEDY, OTHER = "greedy", "other"
# Generous for a busy machine, and well below the 60 s after which the broker closes a stalled connection.
ROUND_S_MAX = 20
PAYLOAD = b"x" * 500_000
# MQTT clients need no login, and may do everything.
OPEN = {"listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT,MQTT:PLAINTEXT,HTTP:SASL_PLAINTEXT",
        "super.users": f"User:{ADMIN};User:ANONYMOUS"}
# If it is set, every broker has this memory.limit.
LIMIT_MIB = int(os.environ.get("MEMORY_LIMIT_MIB", 0))


def scaled(count):
    """The size of an item that needs a memory.limit of 256 MiB, or less under a lower one."""
    return count * min(LIMIT_MIB or 256, 256) // 256


def state_limit(kib):
    """The setting with which little state fills the account, whatever memory.limit is."""
    return {"testing.memory.state.bytes": kib << 10}


def tls_settings(launcher, provider):
    """Makes the MQTT listener one with TLS and without logins."""
    path = launcher.directory / "secure"
    run(launcher.binary, "secure", "init", path)
    return {"listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT,MQTT:SSL,HTTP:SASL_PLAINTEXT", "ssl.provider": provider,
            "ssl.keystore.location": path / "server.pem", "ssl.key.location": path / "server-key.pem"}


def raise_descriptor_limit():
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)


class World:
    """`GREEDY` has no rights. `OTHER` may use the topics, groups and MQTT topics that start with its name."""

    def __init__(self, launcher, settings=None, faults=False):
        own = {"authorizer.enable": "true", "super.users": f"User:{ADMIN}", "group.initial.rebalance.delay.ms": 0,
               "sasl.initial.users": scram.initial_users((ADMIN, GREEDY, OTHER)),
               "listeners": "KAFKA://127.0.0.1:0", "mqtt.listeners": "MQTT://127.0.0.1:0", "http.listeners": "HTTP://127.0.0.1:0",
               "listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT,MQTT:SASL_PLAINTEXT,HTTP:SASL_PLAINTEXT"}
        own |= (settings or {}) | ({"memory.limit": LIMIT_MIB << 20} if LIMIT_MIB else {})
        self.cluster = launcher.cluster(1, own, listeners=(), faults=faults).start()
        self.broker, self.rounds = self.cluster.brokers[1], itertools.count()
        self.limit, self.peak = own.get("memory.limit") or self.metric("highwater_memory_limit_bytes"), 0
        threading.Thread(target=self.sample_memory, daemon=True).start()
        launcher.final_checks.append(self.check_memory)
        self.acls.allow(OTHER, "ALL", f"topic:{OTHER}*", f"group:{OTHER}*", f"mqtt:{OTHER}/#")
        equal(self.create_topic(OTHER), 0, "error code of CreateTopics")

    def sample_memory(self):
        """The kernel keeps no peak of the anonymous memory."""
        while True:
            # The broker may be restarting.
            with contextlib.suppress(OSError, TypeError, AttributeError), open(f"/proc/{self.broker.pid}/status") as status:
                self.peak = max(self.peak, int(re.search(r"RssAnon:\s*(\d+)", status.read())[1]) << 10)
            time.sleep(0.005)

    def check_memory(self):
        print(f"peak anonymous memory: {self.peak >> 20} MiB")
        assert 0 < self.peak <= self.limit, f"the broker had {self.peak >> 20} MiB, with a memory.limit of {self.limit >> 20} MiB"

    def metric(self, series):
        return int(float(re.search(rf"^{re.escape(series)} (.*)", self.http("/metrics"), re.MULTILINE)[1]))

    def used(self, kind=""):
        """The bytes that the account has for `kind`, or for all state."""
        label = f'kind="{kind}"' if kind else 'class="state"'
        lines = re.findall(r"^highwater_memory_used_bytes(\S+) (.*)", self.http("/metrics"), re.MULTILINE)
        return sum(int(float(value)) for labels, value in lines if label in labels)

    def reached_limits(self):
        return re.findall(r"has reached its share of (?:the memory for state, and cannot add )?(\w+)", self.broker.log.read_text())

    def restart(self):
        """Needs `faults`."""
        self.cluster.stop()
        self.cluster.start()

    def address(self, listener):
        """The address of KAFKA, MQTT or HTTP, which changes at a restart."""
        return self.broker.ready["listeners"][listener]

    @property
    def acls(self):
        return Acls([self.address("KAFKA")])

    def kafka(self, user=GREEDY):
        return Session(self.address("KAFKA"), user)

    def mqtt(self, client_id, user=GREEDY, **options):
        """Returns the client and the reason code of its CONNACK."""
        client = Raw(self.address("MQTT"))
        return client, client.connect(client_id, login=user and (user, scram.password_of(user)), **options)

    def create_topic(self, name, user=ADMIN, configs=None, partitions=1):
        """Returns the error code."""
        topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1,
                 "Configs": [{"Name": key, "Value": str(value)} for key, value in (configs or {}).items()]}
        with self.kafka(user) as session:
            return session.call("CreateTopics", 4, Topics=[topic], timeoutMs=60_000)["Topics"][0]["ErrorCode"]

    def http(self, path):
        login = base64.b64encode(f"{ADMIN}:{scram.password_of(ADMIN)}".encode()).decode()
        request = urllib.request.Request(f"http://{self.address('HTTP')}{path}", headers={"Authorization": f"Basic {login}"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return response.read().decode()

    def expect_named(self, name, user=GREEDY):
        """Checks that the metric and the log name `user` as limited in the resource `name`, and health the resource."""
        parts = ("highwater_share_exceeded_total", f'resource="{name}"', f'principal="User:{user}"')
        eventually(lambda: any(all(part in line for part in parts) for line in self.http("/metrics").splitlines()), parts)
        line = f"User:{user} has reached its share of (the memory for state, and cannot add )?{name}"
        eventually(lambda: re.search(line, self.broker.log.read_text()), line)
        eventually(lambda: f" {name}, limited by" in self.http("/health"), "the limit in /health")

    @contextlib.contextmanager
    def others_succeed(self, memory_mib):
        """`OTHER` must succeed before, during and at the end of the block, and the peak RSS may grow by `memory_mib`.

        The greedy user's connections must still be open when the block ends.
        """
        self.other_succeeds()
        memory, ended = Memory(self.address("KAFKA"), memory_mib), threading.Event()

        def repeat():
            while not ended.wait(1):
                self.other_succeeds()
            self.other_succeeds()

        with ThreadPoolExecutor(1) as pool:
            rounds = pool.submit(repeat)
            try:
                yield
            finally:
                ended.set()
            rounds.result()
        print(f"peak RSS grew by {memory.check() // 1024} MiB")

    def other_succeeds(self, filter_prefix=""):
        """On new connections, `OTHER` writes and reads 500 kB with both protocols, and creates a group and a stored session.

        Returns the seconds that this took. In `filter_prefix`, `{}` stands for a new group name.
        """
        began, name = time.monotonic(), f"{OTHER}-{next(self.rounds)}"
        with self.kafka(OTHER) as session:
            produce_and_fetch(session)
            join_and_commit(session, name)
        client, code = self.mqtt(name, OTHER, clean=False, session_expiry=3600)
        equal(code, 0, "CONNACK of the other user")
        equal(client.subscribe(f"{filter_prefix.format(name)}{OTHER}/{name}"), [1], "SUBACK of the other user")
        client.publish(Message(f"{OTHER}/{name}", PAYLOAD, 1))
        equal(client.next().payload, PAYLOAD, "the message of the other user")
        client.disconnect(session_expiry=0)
        seconds = time.monotonic() - began
        assert seconds < ROUND_S_MAX, f"the requests of the other user took {seconds:.0f} s"
        return seconds


def produce(session, topic, records, partition=0):
    """Returns the response for the partition."""
    data = [{"Name": topic, "PartitionData": [{"Index": partition, "Records": records}]}]
    response = session.call("Produce", 8, TransactionalId=None, Acks=-1, TimeoutMs=60_000, TopicData=data)
    return response["Responses"][0]["PartitionResponses"][0]


def produce_and_fetch(session):
    produced = produce(session, OTHER, record_batch.batch([record_batch.record(PAYLOAD)]))
    equal(produced["ErrorCode"], 0, "Produce of the other user")
    partition = {"Partition": 0, "FetchOffset": produced["BaseOffset"], "PartitionMaxBytes": 1 << 20}
    response = session.call("Fetch", 4, MaxWaitMs=10_000, MinBytes=1, Topics=[{"Topic": OTHER, "Partitions": [partition]}])
    assert PAYLOAD in response["Responses"][0]["Partitions"][0]["Records"], "the other user's Fetch lacks its record"


def join_and_commit(session, group):
    eventually(lambda: session.call("FindCoordinator", 0, Key=group)["ErrorCode"] == 0, "the group coordinator")
    joined = session.call("JoinGroup", 3, GroupId=group, SessionTimeoutMs=30_000, RebalanceTimeoutMs=30_000,
                          ProtocolType="test", Protocols=[{"Name": "range", "Metadata": bytes(2_000)}])
    equal(joined["ErrorCode"], 0, "JoinGroup of the other user")
    member, generation = {"GroupId": group, "MemberId": joined["MemberId"]}, joined["GenerationId"]
    equal(session.call("SyncGroup", 2, GenerationId=generation, **member)["ErrorCode"], 0, "SyncGroup of the other user")
    offsets = [{"Name": OTHER, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]
    committed = session.call("OffsetCommit", 5, GenerationIdOrMemberEpoch=generation, Topics=offsets, **member)
    equal(committed["Topics"][0]["Partitions"][0]["ErrorCode"], 0, "OffsetCommit of the other user")
    equal(session.call("LeaveGroup", 2, **member)["ErrorCode"], 0, "LeaveGroup of the other user")

"""Under the Kafka and MQTT ledgers, a cluster goes from 1 to 3 to 5 to 3 nodes, and is then recovered from one disk."""

import collections
import json
import shutil
import time

import confluent_kafka as ck
import pytest

from harness.checks import equal, eventually
from harness.kafka.connection import Connection
from harness.process import run

from . import mqtt
from .book import Book
from .load import TOPICS, Load, read_all
from .mqtt_book import TOPIC
from .mqtt_load import MqttLoad
from .test_cluster import SETTINGS
from .test_single_node import commits, summary, verify

RECORDS_PER_S = 70  # of each producer
# Gives the cluster enough partitions to be within 10 % of even, and a throttled move enough bytes to take seconds.
BULK = [("bulk", partition) for partition in range(40)]
BULK_VALUES = [str(number) * 20_000 for number in range(10)]
THROTTLE = 1_000_000


class Operator:
    """Administers a cluster on five machines. `nodes.brokers` has only the current members."""

    def __init__(self, launcher):
        self.nodes = launcher.cluster(5, SETTINGS | {"min.insync.replicas": 2}, faults=True, listeners=("kafka", "mqtt"))
        self.machines = dict(self.nodes.brokers)
        self.list_index = self.machines[1].arguments.index("--cluster") + 1
        self.entries = self.machines[1].arguments[self.list_index].split(",")

    def set_members(self, *members):
        """Sets `cluster.nodes` for the next start of each member."""
        self.nodes.brokers = {node: self.machines[node] for node in members}
        for broker in self.nodes.brokers.values():
            broker.arguments[self.list_index] = ",".join(self.entries[node - 1] for node in members)

    def run(self, command, **options):
        return run(self.nodes.binary, *command.split(), "-b", self.nodes.bootstrap, timeout_s=120, **options)

    def call(self, api, version, **body):
        with Connection(next(it.bootstrap for it in self.nodes.brokers.values() if it.popen)) as connection:
            return connection.call(api, version, body)

    def partitions(self):
        return [it for topic in self.call("Metadata", 9, Topics=None)["Topics"] for it in topic["Partitions"]]

    def is_moving(self):
        return bool(self.call("ListPartitionReassignments", 0, Topics=None)["Topics"])

    def await_three_replicas(self):
        eventually(lambda: all(len(it["ReplicaNodes"]) == len(it["IsrNodes"]) == 3 for it in self.partitions()),
                   "three replicas in sync for every partition, including the internal ones", 60)
        self.nodes.await_whole()

    def expect_even(self):
        self.await_three_replicas()
        partitions = self.partitions()
        for what, brokers in (("replicas", [node for it in partitions for node in it["ReplicaNodes"]]),
                              ("leaders", [it["LeaderId"] for it in partitions])):
            counts, even = collections.Counter(brokers), len(brokers) / len(self.nodes.brokers)
            print(f"{what}: {dict(sorted(counts.items()))}")
            equal(set(counts), set(self.nodes.brokers), f"the brokers with {what}")
            assert all(abs(count - even) <= even / 10 for count in counts.values()), f"uneven {what}: {counts}"


def create_state(operator):
    """Creates what the ledgers do not cover: settings, a user, idle partitions, and an offline session with a message."""
    operator.run("config set num.partitions=7")
    operator.run("user set alice --new-password-file /dev/stdin", input="a long password")
    operator.run(f"topic create bulk -p {len(BULK)} -c retention.ms=123456789")
    producer = ck.Producer({"bootstrap.servers": operator.nodes.bootstrap, "enable.idempotence": True, "batch.size": 30_000})
    for topic, partition in BULK:
        for value in BULK_VALUES:
            producer.produce(topic, value, partition=partition)
    equal(producer.flush(30), 0, "unsent records")
    with mqtt.Client(operator.machines[1].addresses["mqtt"], "offline", is_stored=True) as client:
        client.subscribe("ledger/m1q1/+", retained=False, qos=1)


def expect_state(operator, broker, unread):
    """`unread` are the payloads that the offline session must get."""
    def setting(resource_type, name, key):
        resource = {"ResourceType": resource_type, "ResourceName": name, "ConfigurationKeys": [key]}
        return operator.call("DescribeConfigs", 2, Resources=[resource])["Results"][0]["Configs"][0]["Value"]

    equal(setting(4, "", "num.partitions"), "7", "the cluster's setting")
    equal(setting(2, "bulk", "retention.ms"), "123456789", "the topic's setting")
    assert "alice" in operator.run("user list")
    assert read_all(broker.bootstrap, BULK) == {where: list(enumerate(BULK_VALUES)) for where in BULK}
    with mqtt.Client(broker.addresses["mqtt"], "offline", is_stored=True) as client:
        assert client.session_present and unread
        while unread:
            packet = client.response()
            unread.discard(packet.message.payload.decode())
            client.ack("PUBACK", packet.packet_id)


def grow_to_three(operator):
    operator.set_members(1, 2, 3)
    operator.nodes.start(2, 3).await_whole()
    for topic in (*TOPICS, TOPIC, "bulk"):
        operator.run(f"cluster reassign {topic} --to 1,2,3 --replication-factor 3")
    operator.await_three_replicas()
    operator.run("cluster rebalance --yes")


def drain_and_undrain(operator):
    def mqtt_clients():
        clients = json.loads(operator.run("client list --protocol mqtt -o json"))
        return [it for it in clients if it["broker"] == 1 and it["client_id"]]

    assert mqtt_clients()
    operator.run("cluster drain 1 --rate 8")
    equal(mqtt_clients(), [], "the clients of the drained broker")
    operator.run("cluster undrain 1")
    eventually(mqtt_clients, "a client of the undrained broker")


def grow_to_five_and_kill_the_controller(operator, launcher):
    nodes = operator.nodes
    operator.set_members(1, 2, 3, 4, 5)
    controller = nodes.start(4, 5).await_whole()["controller"]
    rebalance = launcher.spawn("rebalance", nodes.binary, "cluster", "rebalance", "--yes", "--throttle", THROTTLE, "-b", nodes.bootstrap)
    rebalance.wait_for(operator.is_moving, "a reassignment", 30, 0.02)
    nodes.kill(controller)
    assert rebalance.is_alive(), "the rebalance ended before the kill"
    eventually(lambda: all(it["LeaderId"] != controller for it in operator.partitions()), "the failover")
    nodes.start(controller)
    assert rebalance.popen.wait(120) == 0, rebalance.tail()


def shrink_to_three(operator):
    operator.run("cluster decommission 1 2 --yes")
    operator.nodes.stop(1, 2)
    operator.set_members(3, 4, 5)


@pytest.mark.alone
@pytest.mark.highwater_only
def test_nothing_is_lost_while_a_cluster_grows_shrinks_and_is_recovered(launcher):
    operator, book, began = Operator(launcher), Book(), time.monotonic()
    nodes, machines = operator.nodes, operator.machines
    operator.set_members(1)
    nodes.start()
    load = Load(",".join(it.addresses["kafka"] for it in machines.values()), book, RECORDS_PER_S, grows=True)
    load.start()
    mqtt_load = MqttLoad(load, machines)
    mqtt_load.start(fails_over=True)
    create_state(operator)
    sent_before_subscription = mqtt_load.book.copy().sent

    def await_progress():
        def counts():
            return len(book.acked), commits(book), len(mqtt_load.book.acked), len(mqtt_load.book.received)

        before = counts()
        eventually(lambda: book.faults or all(now > then + 10 for now, then in zip(counts(), before)), "progress of the load", 60)
        equal(book.faults, [], "failed clients")
        print(f"{time.monotonic() - began:.0f} s: brokers {list(nodes.brokers)}, acknowledged {counts()}", flush=True)

    await_progress()
    for step in (grow_to_three, drain_and_undrain, lambda it: grow_to_five_and_kill_the_controller(it, launcher), shrink_to_three):
        step(operator)
        operator.expect_even()
        await_progress()
    load.stop()
    mqtt_load.brokers = nodes.brokers
    log, _, _ = verify(nodes.bootstrap, book, mqtt_load)
    print(summary(load, mqtt_load))

    # The survivor is a broker that joined last, and not the controller.
    survivor = 4 if nodes.await_whole()["controller"] == 5 else 5
    lost = nodes.brokers.keys() - {survivor}
    nodes.kill()
    for node in machines.keys() - {survivor}:
        shutil.rmtree(machines[node].data)
    run(nodes.binary, "cluster", "recover", machines[survivor].data, "--yes")
    # The group `alone` commits a counter, and a recovery lowers the offsets that are beyond the end of a log.
    for (_, topic, partition), sent in book.commits.items():
        for commit in sent:
            commit.offset = min(commit.offset, log[topic, partition][-1][0] + 1)
    nodes.start(survivor)
    mqtt_load.brokers = {survivor: machines[survivor]}
    verify(machines[survivor].bootstrap, book, mqtt_load)
    unread = {it.payload for it in mqtt_load.book.acked if it.publisher == "m1q1"} - sent_before_subscription.keys()
    expect_state(operator, machines[survivor], unread)
    nodes.start(*lost)
    operator.await_three_replicas()

"""The brokers under test: one or three processes of Highwater or Apache Kafka."""

import apache_kafka
from ledgers.broker import Broker
from ledgers.ports import reserve_ports

APACHE_KAFKA = "apache-kafka"
# Some of these appear in the recorded responses.
SETTINGS = {
    "group.initial.rebalance.delay.ms": 300,
    "group.share.record.lock.duration.ms": 15000,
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
    "broker.session.timeout.ms": 9000,
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "replica.lag.time.max.ms": 6000,
}
# Retention starts at once, and a single node does not fence itself on a loaded machine.
KAFKA_SETTINGS = {"log.initial.task.delay.ms": 300, "broker.session.timeout.ms": 30000}


class Brokers:
    """Node ids start at 1."""

    def __init__(self, binary, directory, count):
        settings = SETTINGS | (CLUSTER_SETTINGS if count > 1 else {})
        if binary == APACHE_KAFKA:
            self.nodes = apache_kafka.cluster(directory, count, KAFKA_SETTINGS | settings)
        else:
            self.nodes = list(highwater_nodes(binary, directory, count, settings))
        self.addresses = [node.bootstrap for node in self.nodes]

    def start(self):
        for node in self.nodes:
            node.spawn()
        for node in self.nodes:
            node.await_start()

    def signal(self, node_id, number):
        self.nodes[node_id - 1].process.send_signal(number)

    def kill(self, node_id):
        self.nodes[node_id - 1].kill()

    def restart(self, node_id):
        """Starts a node that was killed."""
        self.nodes[node_id - 1].spawn()
        self.nodes[node_id - 1].await_start()

    def close(self):
        for node in self.nodes:
            if node.process:
                node.process.kill()
                node.process.wait()


def highwater_nodes(binary, directory, count, settings):
    internal = {node_id: f"127.0.0.1:{port}" for node_id, port in enumerate(reserve_ports(count), 1)}
    voters = ",".join(f"{node_id}@{address}" for node_id, address in internal.items())
    for node_id, address in internal.items():
        command = "{binary} start --data-dir {data} --kafka {kafka} --ready-file {ready}"
        command += "".join(f" -c {key}={value}" for key, value in settings.items())
        if count > 1:
            command += f" --node-id {node_id} --cluster {voters} --internal {address}"
        (directory / f"node-{node_id}").mkdir()
        yield Broker(command, binary, directory / f"node-{node_id}")

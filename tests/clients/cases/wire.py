"""Requests that the cases send without a client library, and a check of broker memory usage."""

import os

from harness.kafka import protocol
from harness.kafka.connection import Connection

PRODUCE, FETCH, LIST_OFFSETS, METADATA, JOIN, API_VERSIONS, CREATE_TOPICS = 0, 1, 2, 3, 11, 18, 19


def produce(topic, records, acks=-1):
    """The body of a Produce request."""
    return {"Acks": acks, "TimeoutMs": 5000, "TopicData": [{"Name": topic, "PartitionData": [{"Index": 0, "Records": records}]}]}


def fetch(topic, max_bytes=50_000_000):
    """The body of a Fetch request for the start of partition 0."""
    return {"MinBytes": 1, "MaxBytes": max_bytes, "Topics": [{"Topic": topic, "Partitions": [{"PartitionMaxBytes": max_bytes}]}]}


def frame(api, version, body):
    return protocol.request(api, version, 1, "hostile", body)


def call(address, api, version, body):
    """Sends one request on a new connection."""
    with Connection(address, 20) as connection:
        return connection.call(api, version, body)


def metadata(bootstrap, topics=()):
    """Returns broker -> address and (topic, partition) -> leader."""
    response = call(bootstrap, "Metadata", 1, {"Topics": [{"Name": topic} for topic in topics]})
    return ({broker["NodeId"]: f"{broker['Host']}:{broker['Port']}" for broker in response["Brokers"]},
            {(topic["Name"], one["PartitionIndex"]): one["LeaderId"] for topic in response["Topics"] for one in topic["Partitions"]})


def leader_of(bootstrap, topic):
    """Returns the address of the leader of partition 0."""
    brokers, leaders = metadata(bootstrap, [topic])
    return brokers[leaders[topic, 0]]


def produce_error(bootstrap, topic, records, acks=-1):
    """The error code of a produce of `records`."""
    response = call(leader_of(bootstrap, topic), "Produce", 7, produce(topic, records, acks))
    return response["Responses"][0]["PartitionResponses"][0]["ErrorCode"]


def process_of(bootstrap):
    """The id of the local process that listens on the bootstrap port."""
    port = int(bootstrap.rsplit(":", 1)[1])
    wanted = set()
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with open(table, encoding="ascii") as lines:
            for line in list(lines)[1:]:
                fields = line.split()
                if fields[3] == "0A" and int(fields[1].rsplit(":", 1)[1], 16) == port:
                    wanted.add(f"socket:[{fields[9]}]")
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            for descriptor in os.scandir(f"/proc/{pid}/fd"):
                if os.readlink(descriptor.path) in wanted:
                    return int(pid)
        except OSError:
            continue
    raise AssertionError(f"no local process listens on port {port}")


class Memory:
    """Checks that the broker's memory grows by no more than a bound over a block."""

    def __init__(self, bootstrap, mib):
        self.pid, self.bound = process_of(bootstrap), mib * 1024
        # Peak since the reset, so that a short allocation is seen too.
        with open(f"/proc/{self.pid}/clear_refs", "w", encoding="ascii") as peak:
            peak.write("5")
        self.before = self.read("VmRSS")

    def read(self, field):
        with open(f"/proc/{self.pid}/status", encoding="ascii") as lines:
            for line in lines:
                if line.startswith(field + ":"):
                    return int(line.split()[1])
        raise AssertionError(f"no {field} in /proc/{self.pid}/status")

    def check(self):
        grown = self.read("VmHWM") - self.before
        if grown > self.bound:
            raise AssertionError(f"the broker grew by {grown // 1024} MiB, at most {self.bound // 1024} allowed")
        return grown

"""A broker's memory reaches a plateau while topics are created, used and deleted.

engine/server/tests/topic_churn.rs is the fast version, which counts allocations.
"""

from statistics import median

import pytest

from clients.cases.mqtt.hostile import anonymous_rss
from harness.checks import eventually
from harness.kafka import record_batch
from harness.kafka.connection import Connection

# The first half is a warm-up: memory rises by a step after each of the first two compactions of the group's offsets.
TOPICS = 300_000
TOPICS_PER_REQUEST = 100
MIB = 1 << 20
# Between the medians of the fourth and the last sixth of the run, this is about 20 bytes for each topic.
GROWTH_MAX = 2 * MIB
# While it compacts, the cleaner needs 48 bytes for each new record. A topic leaves two: an offset and its tombstone.
# These peaks last a second, so a sample may miss them, and they cannot be compared with each other.
PEAK_MAX = 2 * 48 * TOPICS
GROUP = "churn"


def succeeded(topics, partitions_key=None):
    results = [topic[partitions_key][0] for topic in topics] if partitions_key else topics
    return not any(it["ErrorCode"] for it in results)


class Client:
    """Keeps its connection, producer id and group for all topics, so that state that is tied to them would accumulate.

    Broker 1 leads every partition.
    """

    def __init__(self, nodes):
        self.replicas, self.leader = list(nodes.brokers), Connection(nodes.brokers[1].bootstrap, 60)

        def find():
            return self.leader.call("FindCoordinator", 1, {"Key": GROUP})

        eventually(lambda: not find()["ErrorCode"], "the group coordinator")
        self.coordinator = Connection(nodes.brokers[find()["NodeId"]].bootstrap, 60)
        producer_id = self.leader.call("InitProducerId", 1, {"TransactionalId": None})["ProducerId"]
        self.batch = record_batch.batch(producer_id=producer_id, epoch=0, sequence=0)

    def use_and_delete(self, names):
        call = self.leader.call
        topics = [{"Name": name, "NumPartitions": -1, "ReplicationFactor": -1,
                   "Assignments": [{"PartitionIndex": 0, "BrokerIds": self.replicas}]} for name in names]
        assert succeeded(call("CreateTopics", 4, {"Topics": topics, "timeoutMs": 60_000})["Topics"])

        topics = [{"Name": name, "PartitionData": [{"Index": 0, "Records": self.batch}]} for name in names]
        produce = {"TransactionalId": None, "Acks": -1, "TimeoutMs": 60_000, "TopicData": topics}
        eventually(lambda: succeeded(call("Produce", 8, produce)["Responses"], "PartitionResponses"), "Produce")

        topics = [{"Topic": name, "Partitions": [{"Partition": 0, "PartitionMaxBytes": 1_000}]} for name in names]
        assert all(it["Partitions"][0]["Records"] for it in call("Fetch", 4, {"Topics": topics})["Responses"])

        topics = [{"Name": name, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]} for name in names]
        commit = {"GroupId": GROUP, "Topics": topics}
        eventually(lambda: succeeded(self.coordinator.call("OffsetCommit", 5, commit)["Topics"], "Partitions"), "OffsetCommit")

        assert succeeded(call("DeleteTopics", 3, {"TopicNames": names, "TimeoutMs": 60_000})["Responses"])


@pytest.mark.slow
@pytest.mark.highwater_only
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("count", [1, 3])
def test_memory_reaches_a_plateau(launcher, count):
    nodes = launcher.cluster(count, listeners=("kafka", "mqtt")).start()
    client, samples = Client(nodes), []
    for first in range(0, TOPICS, TOPICS_PER_REQUEST):
        client.use_and_delete([f"churn-{first + number}" for number in range(TOPICS_PER_REQUEST)])
        samples.append([anonymous_rss(broker.pid) for broker in nodes.brokers.values()])
    for node, sizes in zip(nodes.brokers, zip(*samples)):
        sixth = len(sizes) // 6
        medians = [median(sizes[first:first + sixth]) for first in range(0, len(sizes), sixth)]
        print(f"broker {node}, median MiB:", *(f"{size / MIB:.1f}" for size in medians), f"peak: {max(sizes) / MIB:.1f}")
        assert max(medians[4:]) <= medians[3] + GROWTH_MAX
        assert max(sizes) <= medians[3] + PEAK_MAX

"""The argument of a scenario: its connections, its results and the common requests."""

import itertools
import time

from harness.kafka import record_batch
from harness.kafka.connection import Connection, RequestFailed

from .comparison import Normaliser, differences
from .errors import Error

# No topic has this id.
UNKNOWN_ID = "11111111-2222-3333-4444-555555555555"
GROUP, TRANSACTION = 0, 1
LATEST, EARLIEST = -1, -2


class Context:
    """`expected` and `results` map the label of each case to its value. Capitalised arguments are request fields."""

    def __init__(self, name, cluster, expected):
        self.name, self.cluster, self.expected = name, cluster, expected
        self.node_of_port = {int(broker.bootstrap.rsplit(":", 1)[1]): node for node, broker in cluster.brokers.items()}
        self.nodes = list(self.node_of_port.values())
        self.normaliser = Normaliser(self.node_of_port)
        self.results, self.topic_ids = {}, {}
        self.connections, self.idle_connections = [], {}

    # Connections

    def connect(self, node=1):
        self.connections.append(Connection(self.cluster.brokers[node].bootstrap, 15))
        return self.connections[-1]

    def call(self, api, version, node=1, timeout=15, connection=None, **body):
        """Returns the response. By default, requests to a node share one connection until a request fails."""
        if connection:
            return connection.call(api, version, body, timeout)
        connection = self.idle_connections.pop(node, None) or self.connect(node)
        response = connection.call(api, version, body, timeout)
        self.idle_connections[node] = connection
        return response

    def close(self):
        """Closes all connections. A later request opens a new one."""
        for connection in self.connections:
            connection.close()
        self.idle_connections.clear()

    @staticmethod
    def until(attempt, seconds=15, interval=0.05):
        """Returns the first truthy result of `attempt()`, or None after `seconds`."""
        deadline = time.monotonic() + seconds
        while True:
            try:
                if result := attempt():
                    return result
            except RequestFailed:
                pass
            if time.monotonic() > deadline:
                return None
            time.sleep(interval)

    # Cases

    def check(self, label, value):
        """Adds a case: `value` must be the same as with Apache Kafka."""
        assert label not in self.results, f"the label {label!r} is used twice"
        self.results[label] = self.normaliser.normalise(value)

    def check_call(self, label, api, version, select=lambda response: response, **arguments):
        """Sends a request, and checks `select(response)` or the way in which the request failed."""
        try:
            self.check(label, select(self.call(api, version, **arguments)))
        except RequestFailed as error:
            self.check(label, {"!": error.kind})

    def check_eventually(self, label, read, seconds=8):
        """Checks a value that changes asynchronously. A recording has no value to poll for, so it sleeps."""
        if label in self.expected:
            self.until(lambda: not any(differences(self.expected[label], self.normaliser.normalise(read()))), seconds)
        else:
            time.sleep(1.2)
        self.check(label, read())

    def placeholder(self, kind, value):
        """Numbers an id now, so that its placeholder does not depend on the order within a response."""
        self.normaliser.placeholder(kind, value)

    # Topics

    def create_topic(self, name, partitions=1, assignment=(), default_retention=False, **configs):
        """Returns the topic id. Retention is off by default, because many records have old timestamps."""
        if not default_retention:
            configs.setdefault("retention_ms", -1)
        topic = {
            "Name": name,
            "NumPartitions": -1 if assignment else partitions,
            "ReplicationFactor": -1 if assignment else len(self.nodes),
            "Configs": [{"Name": key.replace("_", "."), "Value": str(value)} for key, value in configs.items()],
            "Assignments": [{"PartitionIndex": index, "BrokerIds": ids} for index, ids in enumerate(assignment)],
        }
        result = self.call("CreateTopics", 7, Topics=[topic], timeoutMs=10000)["Topics"][0]
        if result["ErrorCode"]:
            raise RequestFailed(f"cannot create {name}: {result}")
        return self.await_topic(name, len(assignment) or partitions)

    def await_topic(self, name, partitions=1):
        """Waits until all brokers know the leaders and these serve requests. Returns the topic id."""

        def is_ready():
            for node in self.nodes:
                response = self.call("Metadata", 12, node, Topics=[{"Name": name}], AllowAutoTopicCreation=False)
                topic = response["Topics"][0]
                leaders = {partition["PartitionIndex"]: partition["LeaderId"] for partition in topic["Partitions"]}
                if topic["ErrorCode"] or len(leaders) < partitions or -1 in leaders.values():
                    return False
            self.topic_ids[name] = topic["TopicId"]
            return not any(self.list_offsets(name, LATEST, index, node=leader)["ErrorCode"]
                           for index, leader in leaders.items())

        if not self.until(is_ready):
            raise RequestFailed(f"the topic {name} is not ready")
        return self.topic_ids[name]

    def topic_field(self, topic, version, name_field):
        """Produce and Fetch identify topics by id from version 13. `topic` is a name or an id."""
        return {"TopicId": self.topic_ids.get(topic, topic)} if version >= 13 else {name_field: topic}

    # Produce

    def produce(self, topic, records, partition=0, version=9, acks=-1, node=1, timeout=15, transactional_id=None,
                timeout_ms=10000, **batch_fields):
        """Sends a list of records or an encoded batch, and returns the partition's response."""
        batch = records if isinstance(records, bytes) else record_batch.batch(records, **batch_fields)
        response = self.produce_raw({topic: {partition: batch}}, version, acks, node, timeout, transactional_id,
                                    timeout_ms)
        return response["Responses"][0]["PartitionResponses"][0]

    def produce_raw(self, batches, version=9, acks=-1, node=1, timeout=15, transactional_id=None, timeout_ms=10000):
        """Sends {topic: {partition: batch}}, and returns the whole response."""
        topics = [{**self.topic_field(topic, version, "Name"),
                   "PartitionData": [{"Index": index, "Records": batch} for index, batch in partitions.items()]}
                  for topic, partitions in batches.items()]
        return self.call("Produce", version, node, timeout, TransactionalId=transactional_id, Acks=acks,
                         TimeoutMs=timeout_ms, TopicData=topics)

    def init_producer_id(self):
        """Returns the id and the epoch of a new idempotent producer."""
        response = self.call("InitProducerId", 4, TransactionalId=None, TransactionTimeoutMs=60000)
        if response["ErrorCode"]:
            raise RequestFailed(f"InitProducerId: {response}")
        return response["ProducerId"], response["ProducerEpoch"]

    # Fetch

    def fetch(self, topic, offset=0, partition=0, extras=None, **options):
        """Returns the partition's response with decoded batches. `extras` are further fields of the partition."""
        response = self.decode_records(self.fetch_raw([(topic, partition, offset, extras or {})], **options))
        if not response["Responses"]:
            return {"ErrorCode": response["ErrorCode"], "Records": [], "Empty": response}
        return response["Responses"][0]["Partitions"][0]

    def fetch_raw(self, positions, version=12, max_wait=200, min_bytes=1, max_bytes=50 << 20, isolation=0,
                  session_id=0, session_epoch=-1, forget=(), **arguments):
        """Fetches from each (topic, partition, offset[, extras]) in that order, and returns the whole response."""

        def fields(_topic, partition, offset, extras=None):
            return {"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20, **(extras or {})}

        topics = [{**self.topic_field(topic, version, "Topic"), "Partitions": [fields(*position) for position in group]}
                  for topic, group in itertools.groupby(positions, lambda position: position[0])]
        forgotten = [{**self.topic_field(topic, version, "Topic"), "Partitions": [index]} for topic, index in forget]
        return self.call("Fetch", version, MaxWaitMs=max_wait, MinBytes=min_bytes, MaxBytes=max_bytes,
                         IsolationLevel=isolation, SessionId=session_id, SessionEpoch=session_epoch, Topics=topics,
                         ForgottenTopicsData=forgotten, **arguments)

    @staticmethod
    def decode_records(response):
        """Decodes the batches of a Fetch response in place, and returns the response."""
        for topic in response["Responses"]:
            for partition in topic["Partitions"]:
                if partition["Records"] is not None:
                    partition["Records"] = record_batch.parse(partition["Records"])
        return response

    def values(self, topic, offset=0, partition=0, **options):
        """Returns (offset, value) for each data record from `offset` on."""
        values = []
        for _ in range(200):
            response = self.fetch(topic, offset, partition, max_wait=0, **options)
            batches = [batch for batch in response["Records"] or [] if "BaseOffset" in batch]
            if response["ErrorCode"] or not batches:
                break
            values += [(record["Offset"], record["Value"]) for batch in batches if not batch["Control"]
                       for record in batch["Records"] if record["Offset"] >= offset]
            offset = batches[-1]["LastOffset"] + 1
        return values

    def list_offsets(self, topic, timestamp, partition=0, version=7, isolation=0, epoch=-1, node=1, replica=-1):
        fields = {"PartitionIndex": partition, "Timestamp": timestamp, "CurrentLeaderEpoch": epoch}
        response = self.call("ListOffsets", version, node, ReplicaId=replica, IsolationLevel=isolation, TimeoutMs=5000,
                             Topics=[{"Name": topic, "Partitions": [fields]}])
        return response["Topics"][0]["Partitions"][0]

    def start_offset(self, topic):
        return self.list_offsets(topic, EARLIEST)["Offset"]

    def end_offset(self, topic, partition=0, node=1):
        return self.list_offsets(topic, LATEST, partition, node=node)["Offset"]

    # Coordinators

    def coordinator(self, key, key_type=GROUP):
        """Waits for the coordinator of a group or a transactional id, and returns its node id."""

        def find():
            found = self.call("FindCoordinator", 4, KeyType=key_type, CoordinatorKeys=[key])["Coordinators"][0]
            return not found["ErrorCode"] and self.node_of_port.get(found["Port"])

        if node := self.until(find, 20):
            return node
        raise RequestFailed(f"no coordinator for {key}")

    def call_coordinator(self, request, seconds):
        """Repeats `request()` while the coordinator is loading or busy. Returns the response, or None."""
        retriable = (Error.COORDINATOR_LOAD_IN_PROGRESS, Error.COORDINATOR_NOT_AVAILABLE, Error.NOT_COORDINATOR,
                     Error.CONCURRENT_TRANSACTIONS)
        return self.until(lambda: (response := request())["ErrorCode"] not in retriable and response, seconds)

    def await_coordinators(self):
        """Waits until the coordinators have loaded their partitions, so that scenarios see no startup errors."""

        def is_loaded(key):
            offsets = self.call("OffsetFetch", 5, self.coordinator(key), GroupId=key, Topics=None)
            producer = self.call("InitProducerId", 4, self.coordinator(key, TRANSACTION), TransactionalId=key,
                                 TransactionTimeoutMs=60000)
            return offsets["ErrorCode"] == producer["ErrorCode"] == Error.NONE

        # The keys cover all four partitions of each internal topic.
        if not self.until(lambda: self.init_producer_id() and all(is_loaded(f"probe-{n}") for n in range(12)), 120):
            raise RequestFailed("the coordinators did not load")

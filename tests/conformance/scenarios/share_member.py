"""The member of the share group scenarios."""

import uuid

from harness.kafka.record_batch import parse, record

from ..errors import Error

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
GROUP_RESOURCE = 32
WAIT_S = 30
RETRIABLE = (Error.UNKNOWN_TOPIC_OR_PARTITION, Error.LEADER_NOT_AVAILABLE, Error.NOT_LEADER_OR_FOLLOWER,
             Error.COORDINATOR_LOAD_IN_PROGRESS, Error.COORDINATOR_NOT_AVAILABLE, Error.NOT_COORDINATOR)


def values_of(partition):
    """The values in a ShareFetch response. Of a batch with acquired records only those count, because Highwater may omit the others."""
    def is_acquired(record):
        return any(one["FirstOffset"] <= record["Offset"] <= one["LastOffset"] for one in partition["AcquiredRecords"])

    batches = [batch.get("Records", []) for batch in parse(partition["Records"])]
    return [record["Value"] for records in batches for record in list(filter(is_acquired, records)) or records]


class ShareMember:
    """Has its own connection and share session. `version` is that of ShareFetch and ShareAcknowledge.

    An acknowledgement is (first offset, last offset, one type or a list of types). Capitalised arguments are request fields.
    """

    def __init__(self, ctx, group, topics, version=1):
        self.ctx, self.group, self.topics, self.version = ctx, group, topics, version
        self.id = str(uuid.uuid5(uuid.NAMESPACE_DNS, f"{group}-{ctx.name}-{len(ctx.connections)}"))
        self.epoch, self.session_epoch, self.connection, self.assignment = 0, 0, ctx.connect(), []
        self.lock_timeout_ms = None  # from the last response in the share session
        self.batches = []  # from the last ShareFetch response

    def call(self, api, version, fields):
        return self.connection.call(api, version, {"GroupId": self.group, "MemberId": self.id} | fields, WAIT_S)

    def heartbeat(self, epoch=None, **fields):
        epoch = self.epoch if epoch is None else epoch
        response = self.call("ShareGroupHeartbeat", 1,
                             {"MemberEpoch": epoch, "SubscribedTopicNames": self.topics if epoch == 0 else None} | fields)
        if not response["ErrorCode"] and epoch >= 0:
            self.epoch = response["MemberEpoch"]
            if response["Assignment"] is not None:
                self.assignment = response["Assignment"]["TopicPartitions"]
        return response

    def leave(self):
        self.call_in_session("ShareAcknowledge", -1, {})
        self.heartbeat(-1)

    def call_in_session(self, api, epoch, fields):
        """Returns the top-level error and the partitions. An `epoch` of None is the next one of the share session."""
        response = self.call(api, self.version, {"ShareSessionEpoch": self.session_epoch if epoch is None else epoch} | fields)
        if not response["ErrorCode"] and epoch is None:
            self.session_epoch += 1
        self.lock_timeout_ms = response.get("AcquisitionLockTimeoutMs")
        return response["ErrorCode"], [partition for topic in response["Responses"] for partition in topic["Partitions"]]

    def topics_field(self, topic, partition, acks):
        batches = [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types if isinstance(types, list) else [types]}
                   for first, last, types in acks]
        return [{"TopicId": self.ctx.topic_ids[topic],
                 "Partitions": [{"PartitionIndex": partition, "AcknowledgementBatches": batches}]}]

    def fetch(self, topic, partition=0, acks=(), session_epoch=None, wait=500, max_records=100, topics=True, forget=(), **fields):
        """Returns the top-level error and a summary of each partition."""
        error, partitions = self.call_in_session("ShareFetch", session_epoch, {
            "MaxWaitMs": wait, "MinBytes": 1, "MaxBytes": 1 << 20, "MaxRecords": max_records, "BatchSize": max_records,
            "Topics": self.topics_field(topic, partition, acks) if topics else [],
            "ForgottenTopicsData": [{"TopicId": self.ctx.topic_ids[name], "Partitions": [index]} for name, index in forget],
        } | fields)
        self.batches = [batch for one in partitions for batch in parse(one["Records"]) if "Records" in batch]
        return [error, [{"ErrorCode": one["ErrorCode"], "AckErrorCode": one["AcknowledgeErrorCode"],
                         "Values": values_of(one),
                         "Acquired": [[it["FirstOffset"], it["LastOffset"], it["DeliveryCount"]] for it in one["AcquiredRecords"]]}
                        for one in partitions]]

    def take(self, topic, may_be_empty=False, **options):
        """Fetches until records are acquired or an error is not retriable. Returns the last result of `fetch`, or None.

        With `may_be_empty`, only retriable errors are repeated.
        """
        repeated = RETRIABLE if may_be_empty else (Error.NONE, *RETRIABLE)

        def attempt():
            error, partitions = result = self.fetch(topic, **options)
            is_final = error or any(one["Acquired"] or one["ErrorCode"] not in repeated for one in partitions)
            return is_final and result

        return self.ctx.until(attempt, WAIT_S)

    def consume(self, topic, last):
        """Accepts records through the offset `last`, and reports other acquired offsets as gaps, as a client does.

        Returns what the application would see: [offset, value, delivery count] for each record.
        """
        seen = []
        while not seen or seen[-1][0] < last:
            _, (partition,) = self.take(topic)
            assert partition["Acquired"], partition
            values = {it["Offset"]: it["Value"] for batch in self.batches if not batch["Control"] for it in batch["Records"]}
            counts = {offset: count for first, end, count in partition["Acquired"] for offset in range(first, end + 1)}
            seen += [[offset, values[offset], count] for offset, count in counts.items() if offset in values]
            result = self.ack(topic, [(offset, offset, ACCEPT if offset in values else GAP) for offset in counts])
            assert result == [Error.NONE, [Error.NONE]], result
        return seen

    def ack(self, topic, acks, session_epoch=None, partition=0, **fields):
        """Returns the top-level error and those of the partitions."""
        error, partitions = self.call_in_session("ShareAcknowledge", session_epoch,
                                                 {"Topics": self.topics_field(topic, partition, acks)} | fields)
        return [error, [one["ErrorCode"] for one in partitions]]


def configure(ctx, group, **settings):
    """Sets the group's `share.` keys. By default it starts at the earliest offset, and its locks outlast the scenario."""
    settings = {"auto_offset_reset": "earliest", "record_lock_duration_ms": 60000} | settings
    configs = {f"share.{key.replace('_', '.')}": str(value) for key, value in settings.items()}
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": group}
    response = ctx.call("IncrementalAlterConfigs", 1, Resources=[
        resource | {"Configs": [{"Name": name, "ConfigOperation": 0, "Value": value} for name, value in configs.items()]}])

    def is_applied():
        result = ctx.call("DescribeConfigs", 4, Resources=[resource | {"ConfigurationKeys": list(configs)}])["Results"][0]
        return configs == {config["Name"]: config["Value"] for config in result["Configs"]}

    assert ctx.until(is_applied), response


def join(ctx, topic, group=None, **settings):
    """Returns a member that uses version 2 and has its assignment. By default the group is named after the topic."""
    member = ShareMember(ctx, group or topic, [topic], version=2)
    configure(ctx, member.group, **settings)
    assert ctx.until(lambda: member.heartbeat() and member.assignment, WAIT_S), "no assignment"
    return member


def fill(ctx, topic, *batch_sizes):
    """Creates a topic with batches of these sizes. Each value is the record's offset."""
    ctx.create_topic(topic)
    for index, size in enumerate(batch_sizes):
        ctx.produce(topic, [record(b"%d" % (sum(batch_sizes[:index]) + delta)) for delta in range(size)])


def offsets(ctx, topic, group=None):
    """Returns the result of DescribeShareGroupOffsets for partition 0."""
    groups = [{"GroupId": group or topic, "Topics": [{"TopicName": topic, "Partitions": [0]}]}]
    return ctx.call("DescribeShareGroupOffsets", 1, Groups=groups)["Groups"][0]["Topics"][0]["Partitions"][0]

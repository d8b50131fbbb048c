"""A log shipper that compresses, so that the brokers pack their segments and compress replication."""

import json
import random

import confluent_kafka as ck

from harness.checks import equal
from harness.kafka.record_batch import batch, record

from .. import wire
from .deployment import WAIT_S, Follower, case, until_exit

RECORD_COUNT = 60_000


@case("confluent-kafka", {"log.segment.compression.delay.ms": 1000}, faults=True, alone=True)
def zstd_logs_are_packed_and_survive_sigkill(deployment):
    deployment.create_topics(1, "logs")
    draw = random.Random(1)
    values = [json.dumps({"line": number, "level": draw.choice(["INFO", "WARN"]), "user": draw.randrange(10_000),
                          "message": " ".join(draw.choices(["request", "cache", "served", "timeout"], k=30))}).encode()
              for number in range(RECORD_COUNT)]
    producer = until_exit(ck.Producer(deployment.client.base(enable_idempotence=True, compression_type="zstd")))
    errors = []
    for value in values:
        producer.produce("logs", value, on_delivery=lambda error, _message: error and errors.append(error))
    equal((producer.flush(WAIT_S), errors), (0, []), "undelivered records and delivery errors")

    def packed_replica_count():
        files = deployment.directory.glob("**/logs-0/1.msg")
        return sum(file.read_bytes().startswith(b"HWPACKED") for file in files)

    deployment.wait(lambda: packed_replica_count() == deployment.count, "the second segment of each replica is packed")
    # After a restart, no broker has the producer's batches in memory.
    for number in range(1, deployment.count + 1):
        deployment.crash_broker(number, lambda: None)
    consumer = Follower(deployment.client, "logs", 1)
    deployment.wait(lambda: len(consumer.poll()) >= RECORD_COUNT, "all records are read")
    assert [one.value for one in consumer.records] == values, "the records differ from those that were produced"


@case("confluent-kafka", faults=True, alone=True)
def a_zstd_batch_of_60_mib_is_replicated_and_read(deployment):
    deployment.create_topics(1, "large")
    # In the log, these records take more than 64 MiB.
    values = [b"%08d" % number + b"x" * 504 for number in range(60 << 11)]
    large = batch([record(value) for value in values], codec="zstd")
    leader = wire.leader_of(deployment.client.bootstrap.split(",")[0], "large")
    response = wire.call(leader, "Produce", 7, wire.produce("large", large) | {"TimeoutMs": 20_000})
    equal(response["Responses"][0]["PartitionResponses"][0]["ErrorCode"], 0, "the error code with acks=all")
    for number in range(1, deployment.count + 1):
        deployment.crash_broker(number, lambda: None)
    consumer = Follower(deployment.client, "large", 1)
    deployment.wait(lambda: len(consumer.poll()) >= len(values), "all records are read")
    assert [one.value for one in consumer.records] == values, "the records differ from those that were produced"

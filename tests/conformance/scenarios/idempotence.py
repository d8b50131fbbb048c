"""InitProducerId and the sequence numbers of idempotent producers."""

from harness.kafka.record_batch import batch, record

from . import scenario


@scenario("single")
def produce_idempotent(ctx):
    ctx.create_topic("pi", 3)
    first_id, first_epoch = ctx.init_producer_id()

    def send(sequence, n=1, partition=0, producer_id=None, epoch=None, **options):
        return ctx.produce(
            "pi",
            [record(b"%d" % (sequence + i)) for i in range(n)],
            partition,
            producer_id=first_id if producer_id is None else producer_id,
            epoch=first_epoch if epoch is None else epoch,
            sequence=sequence,
            **options,
        )

    ctx.check("seq 0", send(0))
    ctx.check("seq 0 again", send(0))
    ctx.check("seq 1, three records", send(1, 3))
    ctx.check("seq 1, three records again", send(1, 3))
    ctx.check("seq 1, one record", send(1, 1))
    ctx.check("seq 2, two records", send(2, 2))
    ctx.check("seq 6 skips two", send(6))
    ctx.check("seq 4", send(4))
    for s in range(5, 9):
        send(s)
    ctx.check("duplicate of the oldest in the window", send(4))
    ctx.check("duplicate that has left the window", send(1, 3))
    ctx.check("duplicate of seq 0", send(0))
    ctx.check("duplicate with acks 1", send(8, acks=1))
    ctx.check("end", ctx.end_offset("pi"))
    ctx.check("newer epoch, seq 5", send(5, epoch=first_epoch + 1))
    ctx.check("newer epoch, seq 0", send(0, epoch=first_epoch + 1))
    ctx.check("older epoch", send(9))
    ctx.check("older epoch v3", send(9, version=3))
    ctx.check("older epoch, acks 1", send(9, acks=1))
    ctx.check("newer epoch by two, seq 0", send(0, epoch=first_epoch + 3))
    ctx.check("unknown producer starts at 7", send(7, producer_id=first_id + 10**6, epoch=0))
    ctx.check("unknown producer continues at 9", send(9, producer_id=first_id + 10**6, epoch=0))
    ctx.check("unknown producer continues at 8", send(8, producer_id=first_id + 10**6, epoch=0))
    other_id = first_id + 10**6 + 1
    ctx.check("sequence near the end", send(2147483645, 2, partition=1, producer_id=other_id, epoch=0))
    ctx.check("sequence 2147483647", send(2147483647, 1, partition=1, producer_id=other_id, epoch=0))
    ctx.check("sequence wraps to 0", send(0, 1, partition=1, producer_id=other_id, epoch=0))
    ctx.check("sequence wraps to 0 again", send(0, 1, partition=1, producer_id=other_id, epoch=0))
    other_id += 1
    ctx.check("batch across the wrap", send(2147483646, 4, partition=1, producer_id=other_id, epoch=0))
    ctx.check("after the batch across the wrap", send(2, 1, partition=1, producer_id=other_id, epoch=0))
    ctx.check("duplicate of the batch across the wrap", send(2147483646, 4, partition=1, producer_id=other_id, epoch=0))
    ctx.check("same sequence in another partition", send(0, partition=2))
    f = ctx.fetch("pi", 0, 1)
    ctx.check(
        "fields of the stored batches",
        [
            {k: b[k] for k in ("BaseOffset", "LastOffset", "ProducerEpoch", "BaseSequence", "Count")}
            for b in f["Records"]
        ],
    )
    ctx.check("producer ids grow", ctx.init_producer_id()[0] > first_id)
    connection = ctx.connect()
    other_id, other_epoch = ctx.init_producer_id()
    for s in range(5):
        connection.send(
            "Produce",
            9,
            {
                "Acks": -1,
                "TimeoutMs": 5000,
                "TopicData": [
                    {
                        "Name": "pi",
                        "PartitionData": [
                            {
                                "Index": 2,
                                "Records": batch(
                                    [record(b"w%d" % s)], producer_id=other_id, epoch=other_epoch, sequence=s
                                ),
                            }
                        ],
                    }
                ],
            },
        )
    ctx.check(
        "five in flight", [connection.recv()["Responses"][0]["PartitionResponses"][0]["BaseOffset"] for _ in range(5)]
    )
    for s in range(5):
        connection.send(
            "Produce",
            9,
            {
                "Acks": -1,
                "TimeoutMs": 5000,
                "TopicData": [
                    {
                        "Name": "pi",
                        "PartitionData": [
                            {
                                "Index": 2,
                                "Records": batch(
                                    [record(b"w%d" % s)], producer_id=other_id, epoch=other_epoch, sequence=s
                                ),
                            }
                        ],
                    }
                ],
            },
        )
    ctx.check(
        "the five again", [connection.recv()["Responses"][0]["PartitionResponses"][0]["BaseOffset"] for _ in range(5)]
    )
    ctx.check("a duplicate writes nothing", ctx.end_offset("pi", 2))
    ctx.check(
        "same sequences, other payload is still a duplicate",
        ctx.produce("pi", [record(b"something else")], 2, producer_id=other_id, epoch=other_epoch, sequence=4),
    )


@scenario("single")
def init_producer_id(ctx):
    ctx.check_call("v0", "InitProducerId", 0, TransactionalId=None, TransactionTimeoutMs=1000)
    ctx.check_call(
        "v4 with epoch but no transactional id",
        "InitProducerId",
        4,
        TransactionalId=None,
        TransactionTimeoutMs=1000,
        ProducerId=5,
        ProducerEpoch=3,
    )
    ctx.check_call(
        "v3 pid without epoch",
        "InitProducerId",
        3,
        TransactionalId=None,
        TransactionTimeoutMs=1000,
        ProducerId=5,
        ProducerEpoch=-1,
    )
    ctx.check_call(
        "v3 epoch without pid",
        "InitProducerId",
        3,
        TransactionalId=None,
        TransactionTimeoutMs=1000,
        ProducerId=-1,
        ProducerEpoch=3,
    )
    ctx.check_call(
        "timeout 0 without transactional id", "InitProducerId", 4, TransactionalId=None, TransactionTimeoutMs=0
    )
    ctx.check_call(
        "timeout -1 without transactional id", "InitProducerId", 4, TransactionalId=None, TransactionTimeoutMs=-1
    )
    ctx.check_call("empty transactional id", "InitProducerId", 4, TransactionalId="", TransactionTimeoutMs=1000)
    ids = [ctx.init_producer_id()[0] for _ in range(20)]
    ctx.check("20 ids are distinct", len(set(ids)))

"""The producer of the transaction scenarios."""

import time

from harness.kafka.connection import RequestFailed
from harness.kafka.record_batch import record

from ..context import TRANSACTION
from ..errors import Error


class TransactionalProducer:
    """One transactional producer. With `v2` it uses transaction version 2 (Produce v12, EndTxn v5)."""

    def __init__(self, ctx, transactional_id, v2=False, timeout=60000):
        self.ctx, self.transactional_id, self.v2 = (ctx, transactional_id, v2)
        self.node = ctx.coordinator(transactional_id, TRANSACTION)
        response = ctx.call_coordinator(lambda: self.init(timeout), 20)
        if not response or response["ErrorCode"]:
            raise RequestFailed(f"init {transactional_id}: {response}")
        self.producer_id, self.epoch, self.sequence = (response["ProducerId"], response["ProducerEpoch"], {})

    def init(self, timeout=60000, version=4, producer_id=-1, epoch=-1):
        return self.ctx.call(
            "InitProducerId",
            version,
            node=self.node,
            TransactionalId=self.transactional_id,
            TransactionTimeoutMs=timeout,
            ProducerId=producer_id,
            ProducerEpoch=epoch,
        )

    def add(self, *partitions, version=3, producer_id=None, epoch=None):
        """AddPartitionsToTxn; the partitions' errors."""
        topics = {}
        for t, p in partitions:
            topics.setdefault(t, []).append(p)
        for _ in range(100):
            response = self.ctx.call(
                "AddPartitionsToTxn",
                version,
                node=self.node,
                V3AndBelowTransactionalId=self.transactional_id,
                V3AndBelowProducerId=self.producer_id if producer_id is None else producer_id,
                V3AndBelowProducerEpoch=self.epoch if epoch is None else epoch,
                V3AndBelowTopics=[{"Name": t, "Partitions": ps} for t, ps in topics.items()],
            )
            out = sorted(
                (
                    [t["Name"], p["PartitionIndex"], p["PartitionErrorCode"]]
                    for t in response["ResultsByTopicV3AndBelow"]
                    for p in t["ResultsByPartition"]
                )
            )
            if not any((e[2] == Error.CONCURRENT_TRANSACTIONS for e in out)):
                break
            time.sleep(0.05)
        return out

    def send(self, topic, *values, partition=0, version=None, epoch=None, sequence=None, transactional_id=0, **options):
        k = (topic, partition)
        s = self.sequence.get(k, 0) if sequence is None else sequence
        for _ in range(100):
            response = self.ctx.produce(
                topic,
                [record(v) for v in values],
                partition,
                version=version or (12 if self.v2 else 9),
                producer_id=self.producer_id,
                epoch=self.epoch if epoch is None else epoch,
                sequence=s,
                txn=True,
                transactional_id=self.transactional_id if transactional_id == 0 else transactional_id,
                **options,
            )
            if response["ErrorCode"] not in (Error.CONCURRENT_TRANSACTIONS, Error.NOT_ENOUGH_REPLICAS) or version:
                break
            time.sleep(0.05)
        if not response["ErrorCode"]:
            self.sequence[k] = s + len(values)
        return response

    def end(self, commit=True, version=None, epoch=None, producer_id=None, wait=True):
        version = (5 if self.v2 else 3) if version is None else version
        for _ in range(100):
            response = self.ctx.call(
                "EndTxn",
                version,
                node=self.node,
                TransactionalId=self.transactional_id,
                ProducerId=self.producer_id if producer_id is None else producer_id,
                ProducerEpoch=self.epoch if epoch is None else epoch,
                Committed=commit,
            )
            if response["ErrorCode"] != Error.CONCURRENT_TRANSACTIONS:
                break
            time.sleep(0.05)
        if version >= 5 and (not response["ErrorCode"]):
            if response["ProducerId"] != self.producer_id or response["ProducerEpoch"] != self.epoch:
                self.sequence = {}
            self.producer_id, self.epoch = (response["ProducerId"], response["ProducerEpoch"])
        return response

    def state(self):
        response = self.ctx.call("DescribeTransactions", 0, node=self.node, TransactionalIds=[self.transactional_id])[
            "TransactionStates"
        ][0]
        return response["TransactionState"]

    def settled(self):
        return bool(self.ctx.until(lambda: self.state() in ("CompleteCommit", "CompleteAbort", "Empty"), 15))

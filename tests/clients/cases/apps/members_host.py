"""Runs group members with confluent-kafka: `members_host.py BOOTSTRAP`. See members.py for its input and output."""

import os
import sys
import threading
import time

import confluent_kafka as ck

BOOTSTRAP = sys.argv[1]


class Member(threading.Thread):
    def __init__(self, name, subscription, output, *settings):
        super().__init__(name=name, daemon=True)
        self.subscription, self.output, self.stopping = subscription, output, threading.Event()
        self.consumer = ck.Consumer({"bootstrap.servers": BOOTSTRAP, **dict(one.split("=", 1) for one in settings)})

    def report(self, kind, arguments):
        os.write(1, f"event {time.monotonic_ns()} {self.name} {kind} {' '.join(arguments)}\n".encode())

    def listener(self, kind):
        return lambda _, partitions: self.report(kind, [f"{one.topic}:{one.partition}" for one in partitions])

    def run(self):
        try:
            self.consume()
            self.consumer.close()
            self.report("closed", ["-"])
        except Exception as error:
            self.report("failed", repr(error).split())

    def consume(self):
        producer = None
        if self.output != "-":
            producer = ck.Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": self.name})
            producer.init_transactions()
        self.consumer.subscribe([self.subscription], on_assign=self.listener("assigned"),
                                on_revoke=self.listener("revoked"), on_lost=self.listener("lost"))
        while not self.stopping.is_set():
            # One record at a time: `consume` may return records of a partition that it revoked in the same call.
            record = self.consumer.poll(0.1)
            if record is None:
                continue
            if record.error():
                raise ck.KafkaException(record.error())
            self.report("read", [f"{record.topic()}:{record.partition()}:{record.offset()}"])
            if producer:
                self.copy(producer, record)
            else:
                self.commit(record)

    def commit(self, record):
        try:
            self.consumer.commit(record, asynchronous=False)
        except ck.KafkaException as error:
            print(f"{self.name} could not commit: {error}", file=sys.stderr, flush=True)
            self.rewind(record)

    def copy(self, producer, record):
        producer.begin_transaction()
        try:
            producer.produce(self.output, record.value())
            offset = ck.TopicPartition(record.topic(), record.partition(), record.offset() + 1)
            producer.send_offsets_to_transaction([offset], self.consumer.consumer_group_metadata())
            producer.commit_transaction()
        except ck.KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            producer.abort_transaction()
            self.rewind(record)

    def rewind(self, record):
        """Reads `record` again, unless its partition has another owner."""
        try:
            self.consumer.seek(ck.TopicPartition(record.topic(), record.partition(), record.offset()))
        except ck.KafkaException as error:
            print(f"{self.name} could not seek: {error}", file=sys.stderr, flush=True)


members = {}
for line in sys.stdin:
    command, *words = line.split()
    if command == "start":
        members[words[0]] = Member(*words)
        members[words[0]].start()
    else:
        members.pop(words[0]).stopping.set()

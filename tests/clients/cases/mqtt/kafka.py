"""The Kafka side of the cross-protocol cases: confluent-kafka on `mqtt.messages`."""

import confluent_kafka as ck
import confluent_kafka.admin as cka

from harness.checks import eventually
from harness.mqtt.client import MARKER

from .. import confluent

MESSAGES, RETAINED, SESSIONS = "mqtt.messages", "__mqtt_retained", "__mqtt_sessions"
# Lets librdkafka's default partitioner choose.
ANY_PARTITION = -1


class Kafka(confluent.Client):
    def base(self, **extra):
        return super().base(**extra) | ({"fetch.wait.max.ms": 20} if "group_id" in extra else {})

    def create(self, partitions, replicas=-1, configs=None):
        """Creates `mqtt.messages`; call it before the first CONNECT."""
        new = cka.NewTopic(MESSAGES, num_partitions=partitions, replication_factor=replicas, config=configs or {})
        confluent.result(self.admin().create_topics([new], operation_timeout=15), MESSAGES)
        self.await_partitions(partitions)

    def await_partitions(self, count):
        eventually(lambda: self.topics().get(MESSAGES) == count, f"{count} partitions of {MESSAGES}")

    def send(self, *records, codec="none"):
        """Returns (partition, offset) of each record."""
        return self.produce(MESSAGES, records, codec=codec, idempotent=True)

    def records(self, partitions=1):
        """Every committed record but the markers of `Client.drain`, ordered by partition and offset."""
        consumer = ck.Consumer(self.base(group_id="unused", enable_auto_commit=False, enable_partition_eof=True,
                                         check_crcs=True))
        records, ended = [], set()

        def poll():
            for one in consumer.consume(10_000, 0.05):
                if confluent.checked(one):
                    records.append(confluent.stored(one))
                else:
                    ended.add(one.partition())
            return len(ended) == partitions

        try:
            consumer.assign([ck.TopicPartition(MESSAGES, p, ck.OFFSET_BEGINNING) for p in range(partitions)])
            eventually(poll, "the end of every partition", timeout_s=40, pause_s=0)
        finally:
            consumer.close()
        kept = [one for one in records if not (one.key or b"").startswith(MARKER.encode())]
        return sorted(kept, key=lambda one: (one.partition, one.offset))

    def leader(self, topic):
        """The node that leads partition 0."""

        def known():
            partition = self.admin().list_topics(timeout=10).topics.get(topic)
            return partition and partition.partitions and max(partition.partitions[0].leader, 0)

        return eventually(known, f"a leader of {topic}")

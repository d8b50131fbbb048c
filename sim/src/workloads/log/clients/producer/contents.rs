//! The records and batches that a producer creates.

use bytes::Bytes;
use highwater_sim_runtime::{SimRng, chance};
use rand_chacha::rand_core::Rng;

use super::LogProducer;
use crate::exec;
use crate::history::{MQTT_TOPIC, Outcome, SentRecord, TopicPartition};
use crate::workloads::mqtt;

impl LogProducer {
    /// Queues a batch of new records for `partition`, if the window has room.
    pub(super) fn fill(&mut self, partition: TopicPartition) {
        if !self.client.has_room(partition, self.plan.window) {
            return;
        }
        let first_number = self.partitions[&partition].next_number;
        let count = 1 + self.rng.next_u64() % self.plan.batch_max;
        let mut records = Vec::new();
        // As in Kafka, a batch larger than a segment is rejected.
        let room = self.run.plan.topic(partition).segment_bytes as usize / 3;
        let mut bytes = 0;
        for number in first_number..first_number + count {
            if bytes > room {
                break;
            }
            let sent = self.new_record(partition, number, room / 2);
            bytes += sent.id().len()
                + if partition.topic == MQTT_TOPIC {
                    300
                } else {
                    100
                };
            records.push(sent);
        }
        self.partitions.entry(partition).or_default().next_number += records.len() as u64;
        let batch = self.client.recorded_batch(partition, &records);
        self.run.retention.borrow_mut().on_batch(
            partition,
            batch.records.start,
            &records,
            batch.bytes.len(),
        );
        self.client.enqueue(batch);
    }

    /// Creates the record `number` of `partition`, with at most `padding_max` bytes of padding.
    fn new_record(
        &mut self,
        partition: TopicPartition,
        number: u64,
        padding_max: usize,
    ) -> SentRecord {
        let rng = &mut self.rng;
        let padding = (rng.next_u64() % (self.plan.value_max + 1)) as usize;
        let mut value = format!("{}.{partition}.{number}:", self.client.number).into_bytes();
        let letter = b'a' + (rng.next_u64() % 26) as u8;
        value.resize(value.len() + padding.min(padding_max), letter);
        let header = || ("h".to_owned(), Some(Bytes::from_static(b"\xff\x00")));
        let mut sent = SentRecord {
            producer: self.client.number,
            idempotent: self.plan.idempotent,
            acks_all: self.plan.acks_all,
            number,
            key: chance(rng, 500).then(|| Bytes::from(format!("k{padding}"))),
            value: Some(value.into()),
            timestamp: 1_767_225_600_000 + exec::now().as_millis() as i64,
            headers: Vec::from_iter(chance(rng, 200).then(header)),
            outcome: Outcome::Unknown,
            offset: None,
            abandoned: false,
            possible_writes: 0,
        };
        if partition.topic == MQTT_TOPIC {
            let mut history = self.run.history.borrow_mut();
            mqtt::clients::address_record(&mut sent, partition, history.of_mut(), rng);
        } else if self.plan.null_percent > 0 && chance(rng, self.plan.null_percent * 10) {
            clear_fields(&mut sent, rng);
            if sent.value.is_none() {
                self.run.marks.add("workload.null-value");
            }
        }
        sent
    }
}

/// Makes the key or the value of `record`, and perhaps a header value, null or empty. The record
/// keeps its [`SentRecord::id`].
fn clear_fields(record: &mut SentRecord, rng: &mut SimRng) {
    let null_or_empty = |rng: &mut SimRng| chance(rng, 500).then(Bytes::new);
    if chance(rng, 700) {
        record.key = std::mem::replace(&mut record.value, null_or_empty(rng))
    } else {
        record.key = null_or_empty(rng)
    }
    if chance(rng, 500) {
        let name = if chance(rng, 200) { "" } else { "n" };
        record.headers.push((name.to_owned(), null_or_empty(rng)));
    }
}

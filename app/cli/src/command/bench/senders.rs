//! The Kafka producer and the MQTT publisher of `bench`.

use std::ops::Range;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_client::kafka::{Acks, ProducePipeline};
use highwater_client::mqtt::Publisher;
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};
use highwater_protocol_mqtt::QoS;

use super::Plan;
use super::load::{Sender, Share};
use crate::command::failure::Failure;
use crate::command::place::now_ms;

/// The size of a stamp: the id of the run, and when the record was due in nanoseconds.
pub const STAMP_BYTES: usize = 16;

/// Kafka's default `max.in.flight.requests.per.connection`.
const KAFKA_WINDOW: usize = 5;

/// The messages in flight on an MQTT connection, unless the broker allows fewer.
const MQTT_WINDOW: usize = 1_024;

/// The approximate size of a record without its value.
const RECORD_OVERHEAD_BYTES: u64 = 10;

/// How long an encoded batch, and so its timestamp, is reused.
const REUSE_MS: i64 = 1_000;

/// Identifies the records of one `bench latency` among others in its topic.
pub type RunId = [u8; 8];

/// Returns `len` pseudo-random letters.
pub fn filler(len: u64) -> Bytes {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    let letters = (0..len).map(|_| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        b'a' + ((state >> 33) % 26) as u8
    });
    letters.collect()
}

/// When the record with `value` was due; `None` if it is not from the run `id`.
pub fn read_stamp(value: &[u8], id: RunId) -> Option<Duration> {
    let nanos = value.strip_prefix(&id)?.first_chunk()?;
    Some(Duration::from_nanos(u64::from_be_bytes(*nanos)))
}

/// Produces to the partitions of one leader in turn. It is not idempotent, so it can send the same
/// encoded batch again and again.
pub struct KafkaSender {
    pipeline: ProducePipeline,
    partitions: Vec<i32>,
    turn: usize,
    /// The values of one batch, back to back.
    values: Bytes,
    record_bytes: usize,
    acks: Acks,
    /// If set, every value starts with a stamp.
    run_id: Option<RunId>,
    /// The last batch, with its record count and timestamp.
    cached: (Bytes, u64, i64),
}

impl KafkaSender {
    /// The size of the `values` that [`KafkaSender::new`] needs.
    pub fn values_len(plan: &Plan) -> u64 {
        let count = plan.batch_bytes / (plan.record_bytes + RECORD_OVERHEAD_BYTES);
        count.max(1) * plan.record_bytes
    }

    /// `turn` is the position in `partitions` to start at.
    pub fn new(
        pipeline: ProducePipeline,
        (partitions, turn): (Vec<i32>, usize),
        values: Bytes,
        plan: &Plan,
        run_id: Option<RunId>,
    ) -> Self {
        Self {
            pipeline,
            partitions,
            turn,
            values,
            record_bytes: plan.record_bytes as usize,
            acks: plan.acks,
            run_id,
            cached: (Bytes::new(), 0, 0),
        }
    }

    fn encode(&self, records: Range<u64>, share: Share, timestamp: i64) -> Bytes {
        let len = self.record_bytes;
        let record = |(at, record): (usize, u64)| {
            let mut value = self.values.slice(at * len..(at + 1) * len);
            if let Some((id, due)) = self.run_id.zip(share.due(record)) {
                let mut stamped = BytesMut::with_capacity(len);
                stamped.put_slice(&id);
                stamped.put_u64(due.as_nanos() as u64);
                stamped.put_slice(&value[STAMP_BYTES..]);
                value = stamped.freeze();
            }
            WireRecord::new(timestamp, None, Some(value))
        };
        let batch = WireBatch::of(records.enumerate().map(record).collect());
        batch::write(&batch, Codec::None).freeze()
    }
}

impl Sender for KafkaSender {
    fn batch_records_max(&self) -> u64 {
        (self.values.len() / self.record_bytes) as u64
    }

    fn window(&self) -> usize {
        if self.pipeline.must_drain() {
            1
        } else {
            KAFKA_WINDOW
        }
    }

    fn is_acknowledged(&self) -> bool {
        self.acks != Acks::None
    }

    fn send(&mut self, records: Range<u64>, share: Share) -> Result<(), Failure> {
        let (count, now) = (records.end - records.start, now_ms());
        let (_, cached_count, timestamp) = self.cached;
        if self.run_id.is_some() || count != cached_count || now - timestamp > REUSE_MS {
            self.cached = (self.encode(records, share, now), count, now);
        }
        let partition = self.partitions[self.turn % self.partitions.len()];
        self.turn += 1;
        Ok(self.pipeline.send(partition, self.cached.0.clone())?)
    }

    fn wait(&mut self, _end: u64) -> Result<(), Failure> {
        Ok(self.pipeline.receive()?)
    }

    fn finish(mut self: Box<Self>) -> Result<bool, Failure> {
        self.pipeline.flush()?;
        Ok(self.pipeline.is_throttled())
    }
}

/// Publishes one payload to one MQTT topic.
pub struct MqttSender<'a> {
    pub publisher: Publisher<'a>,
    pub payload: Bytes,
    pub qos: QoS,
}

impl Sender for MqttSender<'_> {
    fn batch_records_max(&self) -> u64 {
        1
    }

    fn window(&self) -> usize {
        MQTT_WINDOW
    }

    fn is_acknowledged(&self) -> bool {
        self.qos != QoS::AtMostOnce
    }

    fn send(&mut self, _records: Range<u64>, _share: Share) -> Result<(), Failure> {
        Ok(self.publisher.publish(&self.payload)?)
    }

    fn wait(&mut self, end: u64) -> Result<(), Failure> {
        while self.publisher.acknowledged_count() < end {
            self.publisher.wait()?;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<bool, Failure> {
        self.publisher.wait_for_all()?;
        self.publisher.close();
        Ok(false)
    }
}

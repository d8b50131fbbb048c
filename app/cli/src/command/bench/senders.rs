//! The Kafka producer and the MQTT publisher of `bench`.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use highwater_client::kafka::{Acks, ProducePipeline};
use highwater_client::load::{Amount, DUE_BYTES, Schedule, Sender, batch, write_due};
use highwater_client::mqtt::Publisher;
use highwater_protocol_mqtt::QoS;

use super::Plan;
use crate::command::failure::Failure;
use crate::command::start_position::now_ms;

/// The size of a stamp: the id of the run, and when the record was due in nanoseconds.
pub const STAMP_BYTES: usize = size_of::<RunId>() + DUE_BYTES;

/// Kafka's default `max.in.flight.requests.per.connection`.
const KAFKA_WINDOW: usize = 5;

/// The messages in flight on an MQTT connection, unless the broker allows fewer.
const MQTT_WINDOW: usize = 1_024;

/// How long an encoded batch, and so its timestamp, is reused.
const REUSE_MS: i64 = 1_000;

/// Identifies the records of one `bench latency` among others in its topic.
pub type RunId = [u8; 8];

/// A sender whose messages are records, on a connection that blocks its thread.
pub trait BlockingSender: Sender<Error = Failure> + Send {
    /// Completes the exchange, and returns whether a quota has throttled the connection.
    fn finish(self) -> Result<bool, Failure>;
}

/// Produces to the partitions of one leader in turn. It is not idempotent, so it can send the same
/// encoded batch again and again.
pub struct KafkaSender {
    pipeline: ProducePipeline,
    partitions: Vec<i32>,
    turn: usize,
    /// The values of one batch.
    values: Arc<[Bytes]>,
    acks: Acks,
    /// If set, every value starts with a stamp.
    run_id: Option<RunId>,
    /// The last batch, with its record count and timestamp.
    cached: (Bytes, u64, i64),
}

impl KafkaSender {
    /// `turn` is the position in `partitions` to start at.
    pub fn new(
        pipeline: ProducePipeline,
        (partitions, turn): (Vec<i32>, usize),
        values: Arc<[Bytes]>,
        plan: &Plan,
        run_id: Option<RunId>,
    ) -> Self {
        Self {
            pipeline,
            partitions,
            turn,
            values,
            acks: plan.acks,
            run_id,
            cached: (Bytes::new(), 0, 0),
        }
    }

    fn encode(&self, records: Range<u64>, schedule: Schedule) -> Bytes {
        let records = records.zip(&*self.values).map(|(record, value)| {
            let Some(id) = self.run_id else {
                return (None, value.clone());
            };
            let mut stamped = BytesMut::from(&value[..]);
            stamped[..id.len()].copy_from_slice(&id);
            write_due(&mut stamped[id.len()..], schedule.due(record));
            (None, stamped.freeze())
        });
        batch::encode(records).freeze()
    }
}

impl Sender for KafkaSender {
    type Error = Failure;

    fn batch_messages_max(&self) -> u64 {
        self.values.len() as u64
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

    async fn send(&mut self, records: Range<u64>, schedule: Schedule) -> Result<Amount, Failure> {
        let (count, now) = (records.end - records.start, now_ms());
        let (_, cached_count, timestamp) = self.cached;
        if self.run_id.is_some() || count != cached_count || now - timestamp > REUSE_MS {
            self.cached = (self.encode(records, schedule), count, now);
        }
        let partition = self.partitions[self.turn % self.partitions.len()];
        self.turn += 1;
        self.pipeline.send(partition, self.cached.0.clone())?;
        Ok(Amount {
            record_count: count,
            bytes: count * self.values[0].len() as u64,
        })
    }

    async fn wait(&mut self, _end: u64) -> Result<(), Failure> {
        Ok(self.pipeline.receive()?)
    }
}

impl BlockingSender for KafkaSender {
    fn finish(mut self) -> Result<bool, Failure> {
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
    type Error = Failure;

    fn batch_messages_max(&self) -> u64 {
        1
    }

    fn window(&self) -> usize {
        MQTT_WINDOW
    }

    fn is_acknowledged(&self) -> bool {
        self.qos != QoS::AtMostOnce
    }

    async fn send(&mut self, _records: Range<u64>, _schedule: Schedule) -> Result<Amount, Failure> {
        self.publisher.publish(&self.payload)?;
        Ok(Amount {
            record_count: 1,
            bytes: self.payload.len() as u64,
        })
    }

    async fn wait(&mut self, end: u64) -> Result<(), Failure> {
        while self.publisher.acknowledged_count() < end {
            self.publisher.wait()?;
        }
        Ok(())
    }
}

impl BlockingSender for MqttSender<'_> {
    fn finish(mut self) -> Result<bool, Failure> {
        self.publisher.wait_for_all()?;
        self.publisher.close();
        Ok(false)
    }
}

//! A producer that sends one record per request, for callers that need the outcome of each record.

use std::rc::Rc;

use bytes::Bytes;
use highwater_testbed::ClientError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::Compression;

use super::records::{ProducerSequence, encode};
use super::route::Router;
use crate::exec;
use crate::history::{SentRecord, TopicPartition};
use crate::run::Run;

/// The `acks` setting of a Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acks {
    /// acks=all: the whole ISR must have the record.
    All,
    /// acks=1: only the leader must have the record.
    Leader,
}

/// A producer of single records.
pub(crate) struct SingleProducer {
    run: Rc<Run>,
    route: Router,
    /// The number of this producer.
    producer: u16,
    sent: u64,
}

impl SingleProducer {
    /// Creates the producer `number` with the client id `name`.
    pub fn new(run: &Rc<Run>, name: &str, number: u16) -> Self {
        Self {
            run: Rc::clone(run),
            route: Router::new(run, name),
            producer: number,
            sent: 0,
        }
    }

    /// Sends one record for `place` to `broker` or, if that is `None`, to the known leader; returns
    /// the error code.
    ///
    /// # Errors
    /// See [`ClientError`]. Whether the record was written is unknown.
    pub async fn write(
        &mut self,
        place: TopicPartition,
        broker: Option<u8>,
        asks: Acks,
        value: impl Into<Bytes>,
    ) -> Result<i16, ClientError> {
        let (index, request) = self.request(place, if asks == Acks::All { -1 } else { 1 }, value);
        let broker = match broker {
            None => self.route.leader(place).await?.broker,
            Some(broker) => broker,
        };
        let requested = self.route.send(broker, 9, &request).await?;
        let response = self.route.receive::<ProduceRequest>(broker, 9, requested);
        let response = response.await?;
        let topic = response.responses.first();
        let part = topic.and_then(|topic| topic.partition_responses.first());
        let left_out = || ClientError::Malformed(format!("Produce response omits {place}"));
        let part = part.ok_or_else(left_out)?;
        self.route.on_partition_error(place, part.error_code);
        let mut history = self.run.history.borrow_mut();
        match part.error_code {
            0 => history.ack(place, index, Some(part.base_offset), exec::now()),
            code => history.record_error(place, index..index + 1, code),
        }
        Ok(part.error_code)
    }

    /// Sends one record for `place` to `broker` with acks=0; returns its index in the history.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn write_without_acks(
        &mut self,
        place: TopicPartition,
        broker: u8,
        value: impl Into<Bytes>,
    ) -> Result<usize, ClientError> {
        let (index, request) = self.request(place, 0, value);
        self.route.send(broker, 9, &request).await?;
        Ok(index)
    }

    /// The producer's connections and metadata.
    pub(crate) fn route(&mut self) -> &mut Router {
        &mut self.route
    }

    /// Adds a record to the history. Returns its index there and a request with it.
    fn request(
        &mut self,
        place: TopicPartition,
        acks: i16,
        value: impl Into<Bytes>,
    ) -> (usize, ProduceRequest) {
        let record = SentRecord {
            acks_all: acks == -1,
            ..SentRecord::single(self.producer, self.sent, value.into(), exec::now())
        };
        self.sent += 1;
        let one = std::slice::from_ref(&record);
        let bytes = encode(one, ProducerSequence::NONE, Compression::None);
        let index = self.run.history.borrow_mut().send(place, record);
        let data = PartitionProduceData::default()
            .with_index(place.partition)
            .with_records(Some(bytes));
        let topic = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_string(place.topic_name())))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(acks)
            .with_timeout_ms(1_000)
            .with_topic_data(vec![topic]);
        (index, request)
    }
}

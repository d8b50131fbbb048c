//! An idempotent producer of keyed records. It pipelines its batches and retries them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use highwater_timeline::Actor;
use kafka_protocol::messages::{
    InitProducerIdRequest, ProduceRequest, ProduceResponse, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::Compression;

use super::{Interrupted, RETRY_BACKOFF};
use crate::client::is_retriable;
use crate::client::records::{ProducerSequence, encode_batch};
use crate::client::request::produce_request;
use crate::client::route::Router;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{EPOCH_MS, Failure, TopicPartition};
use crate::run::{Phase, Run};
use crate::workloads::keyed::history::{KeyedRecord, ProducerEpoch};

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
pub(super) const CONCURRENT_TRANSACTIONS: i16 = 51;

/// The errors after which a transactional producer needs a new epoch: INVALID_PRODUCER_EPOCH,
/// INVALID_TXN_STATE, PRODUCER_FENCED and TRANSACTION_ABORTABLE.
pub(super) const FENCING_ERRORS: [i16; 4] = [47, 48, 90, 120];

/// The probability that a transactional producer gives up after a failed attempt, in permille.
const GIVE_UP_PERMILLE: u32 = 30;

/// An encoded batch that is not acknowledged yet.
#[derive(Clone)]
pub(crate) struct Batch {
    place: TopicPartition,
    /// The indexes of its records in the history.
    records: Range<usize>,
    bytes: Bytes,
}

/// One producer.
pub(crate) struct KeyedProducer {
    pub(super) run: Rc<Run>,
    pub(super) route: Router,
    pub(super) name: String,
    pub(super) number: u16,
    pub(super) rng: SimRng,
    /// The Produce API version.
    pub(super) version: i16,
    pub(super) codec: Compression,
    pub(super) transactional_id: Option<&'static str>,
    /// The current transaction, by its index in the history.
    pub(super) transaction: Option<usize>,
    epoch: Option<ProducerEpoch>,
    sequences: BTreeMap<TopicPartition, i32>,
    /// The unacknowledged batches, in the order of their creation.
    queue: Vec<Batch>,
}

impl KeyedProducer {
    /// Creates the producer `number`, which has no producer id yet.
    pub fn new(run: &Rc<Run>, number: u16) -> Self {
        let name = format!("writer{number}");
        Self {
            run: Rc::clone(run),
            route: Router::new(run, &name),
            rng: stream(run.plan.seed, &name),
            name,
            number,
            version: 9,
            codec: Compression::None,
            transactional_id: None,
            transaction: None,
            epoch: None,
            sequences: BTreeMap::new(),
            queue: Vec::new(),
        }
    }

    /// The producer id and epoch.
    pub fn epoch(&self) -> Option<ProducerEpoch> {
        self.epoch
    }

    /// Switches to `epoch`: drops the queued batches and restarts the sequence numbers.
    pub(super) fn set_epoch(&mut self, epoch: Option<ProducerEpoch>) {
        self.epoch = epoch;
        self.sequences.clear();
        self.queue.clear();
    }

    /// Whether any batch is unacknowledged.
    pub(super) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Gets a new producer id, without a transactional id.
    pub async fn init(&mut self) -> Result<(), Interrupted> {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        loop {
            match self.route.call_any(4, &request).await {
                Ok(response) if response.error_code == 0 => {
                    self.set_epoch(Some((response.producer_id.0, response.producer_epoch)));
                    return Ok(());
                }
                Ok(response) => self.log(format!("InitProducerId: error {}", response.error_code)),
                Err(error) => self.run.log_error(&self.name, &error),
            }
            self.back_off().await?;
        }
    }

    /// Encodes a batch with the next sequence numbers. Each record is a key and whether it is a
    /// tombstone. A value starts with the record's index, followed by `padding` bytes.
    pub(super) fn batch(
        &mut self,
        place: TopicPartition,
        records: &[(String, bool)],
        padding: usize,
    ) -> Batch {
        let mut history = self.run.history.borrow_mut();
        let history = history.keyed_mut();
        let first = history.records.len();
        for (index, (key, is_tombstone)) in (first..).zip(records) {
            let value = format!("{index}:{}", "v".repeat(padding));
            history.records.push(KeyedRecord {
                place,
                key: key.clone(),
                value: (!is_tombstone).then(|| value.into()),
                created: exec::now(),
                writer: self.number,
                transaction: self.transaction,
                offset: None,
            });
        }
        let (producer_id, producer_epoch) = self.epoch.expect("the producer is initialized");
        let next = self.sequences.entry(place).or_default();
        let stamp = ProducerSequence {
            producer_id,
            producer_epoch,
            sequence: *next,
        };
        *next += records.len() as i32;
        let records = first..history.records.len();
        let contents = records.clone().map(|index| history.content(index, 0));
        Batch {
            place,
            bytes: encode_batch(contents, stamp, self.transaction.is_some(), self.codec),
            records,
        }
    }

    /// Queues a batch for [`KeyedProducer::flush`]; see [`KeyedProducer::batch`]. At most five
    /// batches of a partition may be queued (KIP-98).
    pub fn queue(&mut self, place: TopicPartition, records: &[(String, bool)], padding: usize) {
        let batch = self.batch(place, records, padding);
        self.queue.push(batch);
    }

    /// The partitions with queued batches.
    pub(super) fn queued_partitions(&self) -> Vec<TopicPartition> {
        let mut places: Vec<_> = self.queue.iter().map(|batch| batch.place).collect();
        places.sort_unstable();
        places.dedup();
        places
    }

    /// Sends the queued batches until all are acknowledged.
    ///
    /// # Errors
    /// See [`Interrupted`]. Without a transaction, only the batches of a partition that has lost
    /// records are rejected, and only after all others were acknowledged.
    pub async fn flush(&mut self) -> Result<(), Interrupted> {
        let mut result = Ok(());
        loop {
            let mut queue = std::mem::take(&mut self.queue);
            let rejected = self.attempt(&mut queue).await;
            self.queue = queue;
            for (place, code) in rejected {
                result = Err(Interrupted::Rejected(code));
                if self.transaction.is_some() {
                    return result;
                }
                self.queue.retain(|batch| batch.place != place);
            }
            if self.queue.is_empty() {
                return result;
            }
            self.back_off().await?;
        }
    }

    /// Sends `batch` once, although its transaction has ended. Returns whether it was acknowledged.
    pub(super) async fn send_late(&mut self, batch: Batch) -> bool {
        let mut batches = vec![batch];
        self.send_all(&mut batches).await;
        self.run.marks.add(if batches.is_empty() {
            "workload.late-produce-accepted"
        } else {
            "workload.late-produce-rejected"
        });
        batches.is_empty()
    }

    /// Sends each of `queue` once. Returns the partitions that must not be retried, with the error.
    async fn attempt(&mut self, queue: &mut Vec<Batch>) -> Vec<(TopicPartition, i16)> {
        let sent = exec::now();
        let errors = self.send_all(queue).await;
        let is_final = |(broker, batch, code): &(u8, Batch, i16)| {
            let first = queue.iter().find(|other| other.place == batch.place);
            let is_first = first.is_some_and(|first| first.records == batch.records);
            match *code {
                OUT_OF_ORDER_SEQUENCE_NUMBER => {
                    is_first && self.is_sequence_lost(*broker, batch, sent)
                }
                code if is_retriable(code) || code == CONCURRENT_TRANSACTIONS => false,
                code if self.transaction.is_some() && FENCING_ERRORS.contains(&code) => true,
                code => {
                    self.unexpected("Produce", code);
                    true
                }
            }
        };
        let rejected = errors.into_iter().filter(is_final);
        rejected
            .map(|(_, batch, code)| (batch.place, code))
            .collect()
    }

    /// Judges OUT_OF_ORDER_SEQUENCE_NUMBER from `broker` for the oldest unacknowledged batch of a
    /// partition, which was `sent` then. Returns whether a retry is pointless.
    fn is_sequence_lost(&self, broker: u8, batch: &Batch, sent: std::time::Duration) -> bool {
        let (run, place) = (&self.run, batch.place);
        if crate::client::deposed::excuses_produce(run, broker, place, sent) {
            return false;
        }
        if !(run.exemptions).excuses(Exemption::LogRolledBack, run.may_lose(place)) {
            let record = run.history.borrow().keyed().describe(batch.records.start);
            run.fail(
                Failure::safety(
                    "producer state: the batch after the last acknowledged one is in sequence",
                    format!("{}, broker {broker}: {record}", self.name),
                )
                .about(place),
            );
        }
        true
    }

    /// Sends all of `queue` without waiting, and then receives the responses. Removes the
    /// acknowledged batches. Returns the rejected ones, each with the broker and the error code.
    async fn send_all(&mut self, queue: &mut Vec<Batch>) -> Vec<(u8, Batch, i16)> {
        // The nth request to a broker has the nth batch of each partition that it leads.
        let mut requests = BTreeMap::<(u8, usize), Vec<Batch>>::new();
        let mut by_partition = BTreeMap::<TopicPartition, Vec<Batch>>::new();
        for batch in queue.iter() {
            let batches = by_partition.entry(batch.place).or_default();
            batches.push(batch.clone());
        }
        for (place, batches) in by_partition {
            match self.route.leader(place).await {
                Ok(leader) => batches.into_iter().enumerate().for_each(|(nth, batch)| {
                    let request = requests.entry((leader.broker, nth)).or_default();
                    request.push(batch);
                }),
                Err(error) => self.run.log_error(&self.name, &error),
            }
        }
        let (mut in_flight, mut failed, mut errors) = (Vec::new(), Vec::new(), Vec::new());
        for ((broker, _), batches) in requests {
            if failed.contains(&broker) {
                continue;
            }
            let request = self.request(&batches);
            match self.route.send(broker, self.version, &request).await {
                Ok(correlation) => in_flight.push((broker, correlation, batches)),
                Err(error) => {
                    self.run.log_error(&self.name, &error);
                    failed.push(broker);
                }
            }
        }
        for (broker, correlation, batches) in in_flight {
            let response = self
                .route
                .receive::<ProduceRequest>(broker, self.version, correlation);
            let response = response.await;
            for batch in batches {
                let response = response.as_ref().map_err(ClientError::clone);
                match response.and_then(|response| self.take_result(&batch, response)) {
                    Ok(0) => queue.retain(|other| other.records != batch.records),
                    Ok(code) => errors.push((broker, batch, code)),
                    Err(error) => self.run.log_error(&self.name, &error),
                }
            }
        }
        errors
    }

    fn request(&self, batches: &[Batch]) -> ProduceRequest {
        let part = |batch: &Batch| (batch.place, batch.records.start, batch.bytes.clone());
        let parts: Vec<_> = batches.iter().map(part).collect();
        let timeout = self.run.timeouts().1 * 5 / 8;
        let id = self.transactional_id.map(StrBytes::from_static_str);
        produce_request(&parts, true, timeout.as_millis() as i32)
            .with_transactional_id(id.map(TransactionalId))
    }

    /// Records the result for `batch` in the history, and returns its error code.
    fn take_result(
        &mut self,
        batch: &Batch,
        response: &ProduceResponse,
    ) -> Result<i16, ClientError> {
        let Batch { place, records, .. } = batch;
        let topics = response.responses.iter();
        let result = topics
            .filter(|topic| topic.name.as_str() == place.topic_name())
            .flat_map(|topic| &topic.partition_responses)
            .find(|part| part.index == place.partition)
            .ok_or_else(|| ClientError::Malformed(format!("Produce response omits {place}")))?;
        let (code, base) = (result.error_code, result.base_offset);
        self.log(format!(
            "{place} records {records:?} at {base}: error {code}"
        ));
        // A deposed leader may also report a sequence error.
        let is_gap = code == OUT_OF_ORDER_SEQUENCE_NUMBER;
        self.route
            .on_partition_error(*place, if is_gap { 6 } else { code });
        if code == 0 {
            let mut history = self.run.history.borrow_mut();
            history.acked += records.len() as u64;
            for (index, offset) in records.clone().zip(base..) {
                history.keyed_mut().ack(index, offset);
                let KeyedRecord { place, created, .. } = history.keyed().records[index];
                let timestamp = EPOCH_MS + created.as_millis() as i64;
                history
                    .other_acked
                    .entry(place)
                    .or_default()
                    .push((offset, timestamp));
            }
        }
        Ok(code)
    }

    /// Pauses before a retry.
    ///
    /// # Errors
    /// [`Interrupted::GaveUp`] if the run is over, and sometimes inside a transaction.
    pub(super) async fn back_off(&mut self) -> Result<(), Interrupted> {
        let gives_up = match self.run.phase.get() {
            Phase::Faults => self.transaction.is_some() && chance(&mut self.rng, GIVE_UP_PERMILLE),
            Phase::Drain => false,
            Phase::Done => true,
        };
        exec::sleep(RETRY_BACKOFF).await;
        if gives_up {
            return Err(Interrupted::GaveUp);
        }
        Ok(())
    }

    /// Reports an error code that `api` must not return to this producer.
    pub(super) fn unexpected(&self, api: &str, code: i16) {
        self.run.fail(
            Failure::safety(
                &format!("error codes: {api} returns only expected errors"),
                format!("{} as {:?}: error {code}", self.name, self.epoch),
            )
            .about(Actor::Client(self.name.clone())),
        );
    }

    pub(super) fn log(&self, what: String) {
        self.run.log(&self.name, what);
    }
}

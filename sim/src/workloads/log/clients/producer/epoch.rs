//! The id and epoch of an idempotent producer (KIP-360).
//!
//! Java and librdkafka producers bump their epoch locally and restart their sequences at 0. Once a
//! partition has a batch of the new epoch, it must reject those of older epochs.

use std::time::Duration;

use highwater_sim_runtime::chance;
use highwater_testbed::ClientError;
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProducerId};
use kafka_protocol::records::Compression;
use rand_chacha::rand_core::RngCore;

use super::{Batch, NONE, Producer};
use crate::client::records::{ProducerSequence, encode};
use crate::client::request::produce_request;
use crate::client::{deposed, is_retriable};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, History, SentRecord, TopicPartition};
use crate::run::Phase;
use crate::workloads::log::history::Expected;

const INVALID_PRODUCER_EPOCH: i16 = 47;

/// Added to a producer's number in the history of its late batches, which are not a part of its
/// ordered records.
const LATE_BATCHES: u16 = 3_000;

/// The producer epochs that one partition has acknowledged.
#[derive(Default)]
pub(super) struct AckedEpochs {
    /// The batch that would follow the last acknowledged one.
    next: Option<ProducerSequence>,
    /// The same for an older epoch of the same producer id, which is therefore fenced.
    fenced: Option<ProducerSequence>,
    /// The timestamp of the last acknowledged batch that fences it.
    fenced_at_ms: i64,
}

impl AckedEpochs {
    /// Records the acknowledgement of `batch` by `place`.
    pub fn record_ack(&mut self, batch: &Batch, place: TopicPartition, history: &mut History) {
        let (id, epoch) = (batch.stamp.producer_id, batch.stamp.producer_epoch);
        if id < 0 {
            return;
        }
        let mut next = batch.stamp;
        next.sequence += batch.count as i32;
        let before = self.next.replace(next);
        if before.is_some_and(|before| before.producer_id == id && before.producer_epoch < epoch) {
            self.fenced = before;
        }
        if self.fenced.is_some_and(|fenced| fenced.producer_id == id) {
            self.fenced_at_ms = history.sent[&place][batch.index].timestamp;
        }
        let producers = history.log_mut().sequences.entry(place).or_default();
        let largest = producers.entry(id).or_default();
        *largest = (*largest).max((epoch, next.sequence - 1));
    }
}

impl Producer {
    /// Between two rounds, sometimes starts a new epoch or sends a batch of an old one.
    pub(super) async fn vary_epoch(&mut self) {
        let percent = self.plan.epoch_bump_percent;
        if percent == 0 || self.run.phase.get() != Phase::Faults {
            return;
        }
        // As in librdkafka, the queues drain first: a retry in a new epoch would be a duplicate.
        let is_drained = self.queues.values().all(|lane| lane.batches.is_empty());
        if is_drained && chance(&mut self.rng, percent * 10) {
            if chance(&mut self.rng, 800) {
                self.bump_epoch()
            } else {
                self.init_id().await
            }
        } else if chance(&mut self.rng, 200)
            && let Err(error) = self.send_late_batch().await
        {
            self.run.log_error(&self.name, &error);
        }
    }

    /// Abandons the queued batches and continues in a new epoch or with a new producer id. Called
    /// when the broker has legitimately lost acknowledged records or this producer's state.
    pub(super) fn restart_sequences(&mut self) {
        let mut history = self.run.history.borrow_mut();
        for (place, lane) in &mut self.queues {
            for batch in lane.batches.drain(..) {
                history.abandon(*place, batch.index..batch.index + batch.count);
            }
        }
        drop(history);
        if self.plan.epoch_bump_percent > 0 {
            return self.bump_epoch();
        }
        self.id = None;
        let what = "resets its producer id".to_owned();
        self.run.log(&self.name, what);
    }

    fn bump_epoch(&mut self) {
        let Some((_, epoch)) = &mut self.id else {
            return;
        };
        *epoch += 1;
        let what = format!("bumps its producer epoch to {epoch}");
        self.run.log(&self.name, what);
        self.run.marks.add("workload.epoch-bumped");
        for lane in self.queues.values_mut() {
            lane.next_sequence = 0;
        }
    }

    /// Sends InitProducerId, with the current id and epoch if there are any. Without a
    /// transactional id, the result is a new producer id in either case (KIP-98).
    pub(super) async fn init_id(&mut self) {
        let (id, epoch) = self.id.unwrap_or((-1, -1));
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(i32::MAX)
            .with_producer_id(ProducerId(id))
            .with_producer_epoch(epoch);
        let version = self.route.version::<InitProducerIdRequest>(4);
        let what = match self.route.call_any(version, &request).await {
            Ok(response) if response.error_code == NONE => {
                return self.on_new_id(response.producer_id.0, response.producer_epoch);
            }
            Ok(response) => format!("InitProducerId failed: error {}", response.error_code),
            Err(error) => {
                self.run.log_error(&self.name, &error);
                "InitProducerId failed".to_owned()
            }
        };
        self.run.log(&self.name, what);
        self.pause(Duration::from_millis(200)).await;
    }

    fn on_new_id(&mut self, id: i64, epoch: i16) {
        self.id = Some((id, epoch));
        for lane in self.queues.values_mut() {
            lane.next_sequence = 0;
        }
        let is_new = self.run.history.borrow_mut().producer_ids.insert(id);
        if !is_new {
            let what = format!("{} got {id}", self.name);
            let property = "producer id uniqueness: no id is allocated twice";
            self.run.fail(Failure::safety(property, what));
        }
        let what = format!("got producer id {id}");
        self.run.log(&self.name, what);
    }

    /// Sends a new record in a fenced epoch, like a request that the network has delayed, and
    /// checks that the leader rejects it.
    async fn send_late_batch(&mut self) -> Result<(), ClientError> {
        let Some((place, stamp)) = self.pick_fenced_epoch() else {
            return Ok(());
        };
        let broker = self.route.leader(place).await?.broker;
        let (index, record) = self.record_late_batch(place);
        let fenced_at_ms = self.queues[&place].epochs.fenced_at_ms;
        let part = (place, index, encode(&[record], stamp, Compression::None));
        let request = produce_request(&[part], true, self.timeout_ms());
        let request: ProduceRequest = self.run.with_topic_ids(self.plan.version, request);
        let response = self.route.call(broker, self.plan.version, &request).await?;
        let mut parts = (response.responses.iter()).flat_map(|topic| &topic.partition_responses);
        let omitted = || ClientError::Malformed(format!("Produce response omits {place}"));
        let code = parts.next().ok_or_else(omitted)?.error_code;
        self.route.on_partition_error(place, code);
        let what = format!(
            "{place}: broker {broker} responded with error {code} to epoch {} of producer id {}",
            stamp.producer_epoch, stamp.producer_id
        );
        self.run.log(&self.name, what.clone());
        let (_, sent) = self.route.last_answered();
        let (run, exemptions) = (&self.run, &self.run.exemptions);
        if code == INVALID_PRODUCER_EPOCH {
            run.marks.add("workload.old-epoch-rejected");
        } else if !is_retriable(code)
            && !exemptions.excuses(
                Exemption::LogRolledBack,
                run.may_lose_since(place, fenced_at_ms),
            )
            && (code == NONE || !deposed::excuses_produce(run, broker, place, sent))
        {
            let property =
                "producer fencing: a batch of an old producer epoch gets INVALID_PRODUCER_EPOCH";
            let what = format!("{what}, after a newer epoch was acknowledged");
            run.fail(Failure::safety(property, what).about(place));
        }
        Ok(())
    }

    /// Picks a partition that must know that an epoch of this producer is fenced.
    fn pick_fenced_epoch(&mut self) -> Option<(TopicPartition, ProducerSequence)> {
        let nth = self.rng.next_u64() as usize % self.queues.len();
        let (place, lane) = self.queues.iter().nth(nth)?;
        let may_forget = self.run.may_lose_since(*place, lane.epochs.fenced_at_ms);
        Some((*place, lane.epochs.fenced.filter(|_| !may_forget)?))
    }

    /// Adds the record of a late batch to the history. Returns its index and the record.
    fn record_late_batch(&self, place: TopicPartition) -> (usize, SentRecord) {
        let mut history = self.run.history.borrow_mut();
        let (number, sent) = (history.log().fenced.len() as u64, exec::now());
        let value = format!("late.{number}").into();
        let record = SentRecord::single(LATE_BATCHES + self.number, number, value, sent);
        let index = history.send(place, record.clone());
        history
            .log_mut()
            .fenced
            .push(Expected { place, index, sent });
        (index, record)
    }
}

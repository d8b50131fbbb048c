//! The id and epoch of an idempotent producer (KIP-360).
//!
//! Java and librdkafka producers bump their epoch locally and restart their sequences at 0. Once a
//! partition has a batch of the new epoch, it must reject those of older epochs.

use std::time::Duration;

use highwater_sim_runtime::chance;
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use rand_chacha::rand_core::Rng;

use super::LogProducer;
use crate::client::producer::LastAcked;
use crate::client::records::ProducerSequence;
use crate::client::{deposed, is_retriable};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, History, SentRecord, TopicPartition};
use crate::plan::up_to;
use crate::run::Phase;
use crate::workloads::log::history::Expected;

/// Added to a producer's number in the history of its late batches, which are not a part of its
/// ordered records.
const LATE_BATCHES: u16 = 3_000;

/// The producer epochs that one partition has acknowledged.
#[derive(Default)]
pub(super) struct AckedEpochs {
    /// The batch that would follow the last acknowledged one.
    next: Option<ProducerSequence>,
    /// The same for an older epoch of the same producer id, and the last record that fences it.
    fenced: Option<(ProducerSequence, LastAcked)>,
}

impl AckedEpochs {
    /// Records that `partition` has acknowledged the batch that ends with `last`.
    pub fn record_ack(
        &mut self,
        last: LastAcked,
        partition: TopicPartition,
        history: &mut History,
    ) {
        let mut next = last.stamp;
        if next.producer_id < 0 {
            return;
        }
        next.sequence += 1;
        let older = [self.next.replace(next), self.fenced.map(|it| it.0)];
        let fenced = older.into_iter().flatten().find(|it| {
            it.producer_id == next.producer_id && it.producer_epoch < next.producer_epoch
        });
        self.fenced = fenced.map(|it| (it, last)).or(self.fenced);
        let producers = history.log_mut().sequences.entry(partition).or_default();
        let largest = producers.entry(next.producer_id).or_insert(last);
        *largest = last.max(*largest);
    }
}

impl LogProducer {
    /// Between two rounds, sometimes starts a new epoch or sends a batch of an old one.
    pub(super) async fn vary_epoch(&mut self) {
        let percent = self.plan.epoch_bump_percent;
        if percent == 0 || self.run.phase.get() != Phase::Faults {
            return;
        }
        // As in librdkafka, the queues drain first: a retry in a new epoch would be a duplicate.
        if !self.client.has_queued() && chance(&mut self.rng, percent * 10) {
            if chance(&mut self.rng, 800) {
                self.bump_epoch()
            } else {
                self.init_id().await
            }
        } else if chance(&mut self.rng, 200)
            && let Err(error) = self.send_late_batch().await
        {
            self.run.log_error(&self.client.name, &error);
        }
    }

    /// Abandons the queued batches and continues in a new epoch or with a new producer id. Called
    /// when the broker has legitimately lost acknowledged records or this producer's state.
    pub(super) fn restart_sequences(&mut self) {
        if self.plan.epoch_bump_percent > 0 {
            return self.bump_epoch();
        }
        self.client.set_id(None);
        let what = "resets its producer id".to_owned();
        self.run.log(&self.client.name, what);
    }

    fn bump_epoch(&mut self) {
        let Some((id, epoch)) = self.client.id() else {
            return;
        };
        let epoch = epoch + 1;
        self.client.set_id(Some((id, epoch)));
        let what = format!("bumps its producer epoch to {epoch}");
        self.run.log(&self.client.name, what);
        self.run.marks.add("workload.epoch-bumped");
    }

    pub(super) async fn init_id(&mut self) {
        if !self.client.init_id().await {
            exec::sleep(up_to(&mut self.rng, Duration::from_millis(200))).await;
        }
    }

    /// Sends a new record in a fenced epoch, like a request that the network has delayed, and
    /// checks that the leader rejects it.
    async fn send_late_batch(&mut self) -> Result<(), ClientError> {
        let nth = self.rng.next_u64() as usize % self.partitions.len();
        let (&partition, written) = self.partitions.iter().nth(nth).expect("it is in range");
        let fenced = written
            .epochs
            .fenced
            .filter(|(_, by)| !self.run.is_cut(partition, by.offset, by.created));
        let Some((stamp, by)) = fenced else {
            return Ok(());
        };
        let broker = self.client.route.leader(partition).await?.broker;
        let record = self.record_late_batch(partition);
        let result = self
            .client
            .send_unrecorded(broker, partition, record, stamp);
        let code = result.await?.error_code;
        let what = format!(
            "{partition}: broker {broker} responded with error {code} to epoch {} of producer id {}",
            stamp.producer_epoch, stamp.producer_id
        );
        self.run.log(&self.client.name, what.clone());
        let (_, sent) = self.client.route.last_answered();
        let run = &self.run;
        // A restore rebuilds the producer state from the batches that it copies to the disk.
        let is_forgotten = run.cluster.restored_at() >= Some(by.created)
            && run.cluster.local_start(broker, partition) > Some(by.offset);
        if code == ResponseError::InvalidProducerEpoch.code() {
            run.marks.add("workload.old-epoch-rejected");
        } else if !is_retriable(code)
            && !run.excuses_cut(partition, by.offset, by.created)
            && !run
                .exemptions
                .excuses(Exemption::ProducerNotRestored, is_forgotten)
            && (code == 0 || !deposed::excuses_produce(run, broker, partition, sent))
        {
            let property =
                "producer fencing: a batch of an old producer epoch gets INVALID_PRODUCER_EPOCH";
            let what = format!("{what}, after a newer epoch was acknowledged");
            run.fail(Failure::safety(property, what).about(partition));
        }
        Ok(())
    }

    /// Adds the record of a late batch to the history, and returns it.
    fn record_late_batch(&self, partition: TopicPartition) -> SentRecord {
        let mut history = self.run.history.borrow_mut();
        let (number, sent) = (history.log().fenced.len() as u64, exec::now());
        let value = format!("late.{number}").into();
        let record = SentRecord::single(LATE_BATCHES + self.client.number, number, value, sent);
        let index = history.send(partition, record.clone());
        history.log_mut().fenced.push(Expected {
            partition,
            index,
            sent,
        });
        record
    }
}

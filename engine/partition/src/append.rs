//! The produce path: appends batches and acknowledges them once they are committed.
//!
//! ```text
//!  append --> the log -----+--> the leader fsyncs (`sync`) -------------+--> `high_watermark`
//!     |                    +--> followers fetch (`leader`), and fsync --+          |
//!     +--> delayed produce (`delayed_produce`) <-------------- completes ----------+
//! ```

use bytes::Bytes;
use highwater_log::{Log, LogError};
use highwater_record::{Producer, StagedBatch};
use highwater_runtime::task::oneshot;
use highwater_runtime::{DiskError, DiskErrorKind, Observation};
use highwater_types::{Offset, plant};

use crate::replica_state::ReplicaState;
use crate::{AckError, Partition, ProduceError, Status};

/// Kafka's batch attribute for `LogAppendTime`.
const LOG_APPEND_TIME: u16 = 1 << 3;

/// A producer's `acks` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// No acknowledgement (acks=0).
    None,
    /// The leader has the batch at the topic's durability (acks=1).
    Leader,
    /// Every ISR member has the batch at the topic's durability (acks=all).
    All,
}

/// The result of a successful append.
#[derive(Debug)]
pub struct Appended {
    /// The offset of the batch's first record. For a duplicate, that of the original.
    pub base_offset: Offset,
    /// The offset after its last record.
    pub end_offset: Offset,
    /// The append time in ms; `None` under CreateTime. For a duplicate always the stored batch's
    /// largest timestamp.
    pub append_time: Option<i64>,
    /// The log start offset.
    pub log_start: Offset,
    /// Whether the batch was a duplicate of one already in the log.
    pub duplicate: bool,
    /// The acknowledgement, which may still be pending.
    pub ack: Ack,
}

/// The result of [`Partition::append_all`].
#[derive(Debug)]
pub struct AppendedBatches {
    /// The offset of the first record.
    pub base_offset: Offset,
    /// Completes when the last batch is committed.
    pub ack: Ack,
}

/// The acknowledgement of an append.
#[derive(Debug)]
pub enum Ack {
    /// The requested `acks` level is already met.
    Done,
    /// A delayed produce; the result arrives on this channel. A dropped sender means that the
    /// broker is shutting down.
    Wait(oneshot::Receiver<Result<(), AckError>>),
}

/// Produce.
impl Partition {
    /// Appends a batch as the leader. Batches are appended in call order. Kafka:
    /// `appendRecordsToLeader`.
    ///
    /// `original` is the batch as the producer sent it, for the tail cache and the journal. Pass `None` if it
    /// differs from the stored batch (log append time, corrected fields).
    ///
    /// # Errors
    /// [`ProduceError`]; nothing was appended.
    pub fn append(
        &self,
        batch: &mut StagedBatch,
        original: Option<Bytes>,
        acks: Acks,
        now_ms: i64,
    ) -> Result<Appended, ProduceError> {
        self.append_if(batch, original, acks, now_ms, &mut |_| true)
    }

    /// Like [`Partition::append`], but only if `is_admitted` returns true. It is called under the
    /// partition lock, so once it returns false, all admitted batches are below the log end offset.
    ///
    /// # Errors
    /// Also [`ProduceError::NotLeader`] if the batch is not admitted.
    pub fn append_if(
        &self,
        batch: &mut StagedBatch,
        original: Option<Bytes>,
        acks: Acks,
        now_ms: i64,
        is_admitted: &mut dyn FnMut(&Log) -> bool,
    ) -> Result<Appended, ProduceError> {
        let mut state = self.lock();
        state.check_may_append(acks)?;
        let is_transferring = state
            .transfer
            .rejects(acks, state.epoch, || self.runtime.mono());
        if is_transferring || !is_admitted(&state.log) {
            return Err(ProduceError::NotLeader);
        }
        state.check_verified(batch.facts())?;
        plant!("producer-epoch-ignored" => raise_producer_epoch(batch, &state.log));
        let appended = state.append_to_log(batch, original, now_ms)?;
        if !appended.duplicate {
            state.append_counts.count(batch);
        }
        let log_end = state.log.end();
        state.transfer.on_append(acks, log_end);
        let end_offset = appended.end;
        let is_append_time = batch.facts().attributes & LOG_APPEND_TIME != 0;
        plant!("ack-before-replicas" => let acks = if acks == Acks::All { Acks::None } else { acks });
        // A duplicate is acknowledged only once its original is committed.
        let ack = state.acknowledge(acks, end_offset);
        Ok(Appended {
            base_offset: appended.base,
            end_offset,
            append_time: (is_append_time || appended.duplicate).then_some(appended.timestamp),
            log_start: state.offsets.start,
            duplicate: appended.duplicate,
            ack,
        })
    }

    /// Records that the batch with producer sequence `producer` was rejected, for any reason, and will
    /// be retried. Later batches from that producer are rejected until then.
    pub fn record_rejection(&self, producer: &Producer) {
        self.lock().log.producers_mut().record_rejection(producer);
    }

    /// Appends `batches` atomically: all or none.
    ///
    /// # Errors
    /// [`ProduceError`]: none of the batches is in the log. If the partition went offline, however,
    /// some of them may be present after recovery.
    pub fn append_all(
        &self,
        batches: &mut [StagedBatch],
        now_ms: i64,
    ) -> Result<AppendedBatches, ProduceError> {
        let mut state = self.lock();
        state.check_may_append(Acks::All)?;
        for batch in &*batches {
            state.check_verified(batch.facts())?;
        }
        let (epoch, before) = (state.epoch, state.log.end());
        let mut bytes = 0;
        for batch in batches {
            bytes += batch.len() as u64;
            if let Err(error) = state.log.append(batch, epoch, now_ms) {
                state.roll_back(before, now_ms);
                return Err(error.into());
            }
        }
        let end = state.log.end();
        if end == before {
            return Ok(AppendedBatches {
                base_offset: before,
                ack: Ack::Done,
            });
        }
        state.after_append(bytes);
        let ack = state.acknowledge(Acks::All, end);
        Ok(AppendedBatches {
            base_offset: before,
            ack,
        })
    }
}

impl ReplicaState {
    /// Checks that the partition can accept a produce with `acks`.
    pub(crate) fn check_may_append(&self, acks: Acks) -> Result<(), ProduceError> {
        if self.is_mirrored && self.role.is_leader() {
            return Err(ProduceError::Mirrored);
        }
        self.check_leader(acks)
    }

    /// Checks that this replica is a leader that can accept records with `acks`, from any writer.
    pub(crate) fn check_leader(&self, acks: Acks) -> Result<(), ProduceError> {
        match self.lifecycle.status() {
            Status::Online => {}
            Status::Offline(why) => return Err(ProduceError::Offline(why.clone())),
            Status::Deleted => return Err(ProduceError::Offline("it was deleted".to_owned())),
        }
        if !self.role.is_leader() || !self.lifecycle.is_writable() {
            return Err(ProduceError::NotLeader);
        }
        if acks != Acks::All {
            return Ok(());
        }
        if let Some(in_sync) = self.isr_size_under_min() {
            // Rejected before the append, so nothing is written (NOT_ENOUGH_REPLICAS).
            let min = self.config.min_in_sync;
            return Err(ProduceError::NotEnoughReplicas { in_sync, min });
        }
        let produces = &self.delayed_produces;
        if produces.has_failed_uncommitted(self.offsets.high_watermark, self.log.end()) {
            // The produce would probably time out: another broker may already be the leader.
            return Err(ProduceError::NotLeader);
        }
        Ok(())
    }

    /// Appends `batch` to the log, and `original` to the tail cache.
    pub(crate) fn append_to_log(
        &mut self,
        batch: &mut StagedBatch,
        original: Option<Bytes>,
        now_ms: i64,
    ) -> Result<highwater_log::Appended, ProduceError> {
        let epoch = self.epoch;
        let appended = match self
            .log
            .append_from(batch, original.as_deref(), epoch, now_ms)
        {
            Ok(appended) => appended,
            Err(error) => {
                if let Some(failure) = self.log.failure().cloned() {
                    self.on_disk_failure(failure);
                }
                return Err(error.into());
            }
        };
        let batch = &*batch;
        self.runtime.observe(|| Observation::Appended {
            partition: self.key,
            batch,
            offsets: appended.base..appended.end,
            is_duplicate: appended.duplicate,
        });
        if appended.rolled {
            self.runtime.mark("log.rolled");
        }
        if appended.duplicate {
            self.runtime.mark("produce.duplicate");
        } else {
            if let Some(original) = original {
                self.tail.push(appended.base, appended.end, epoch, original);
            } else if batch.facts().marker.is_none() {
                // The cache would have a gap here, and a read from it would stop short of this batch.
                self.tail.clear();
            }
            self.after_append(batch.len() as u64);
        }
        Ok(appended)
    }

    /// Accounts for `bytes` appended, then starts a sync or advances the high watermark directly.
    fn after_append(&mut self, bytes: u64) {
        let end = self.log.end();
        self.offsets.advance_end(end);
        self.append_sizes.push(end, bytes);
        let needs_sync = self.config.fsync;
        plant!("ack-waits-for-periodic-flush" => let needs_sync = false);
        if needs_sync {
            self.start_sync();
        } else {
            self.advance_high_watermark();
        }
        // Wakes the followers' fetches now, so that replication overlaps with the leader's fsync.
        self.notify_subscribers();
    }

    /// Acknowledges the batch that ends at `end` if `acks` is met, or else adds a delayed produce.
    #[inline]
    fn acknowledge(&mut self, acks: Acks, end: Offset) -> Ack {
        let (reached, queue) = match acks {
            Acks::None => return Ack::Done,
            Acks::Leader => (
                self.local_offsets().counted(self.config.commit_on()),
                &mut self.delayed_produces.acks_leader,
            ),
            Acks::All => (
                self.offsets.high_watermark,
                &mut self.delayed_produces.acks_all,
            ),
        };
        if end <= reached {
            Ack::Done
        } else {
            Ack::Wait(queue.wait_for(end))
        }
    }

    /// Rolls back a partial [`Partition::append_all`] by truncating to `before`. No reader has seen
    /// the batches, because the lock was held. If truncation fails, the partition goes offline and
    /// recovers from disk.
    fn roll_back(&mut self, before: Offset, now_ms: i64) {
        if self.log.failure().is_none() && self.log.end() > before {
            match self.log.truncate_to(before, now_ms) {
                Ok(_) => {
                    // Truncation also removed the current epoch from the log if it had no other
                    // records. Followers look it up, so record it again.
                    let recorded = self.log.become_leader(self.epoch);
                    recorded.expect("the truncated batches had this epoch");
                    self.runtime.mark("partition.append-rolled-back");
                    self.start_sync();
                }
                Err(LogError::Disk(error) | LogError::Failed(error)) => self.log.fail(error),
                Err(error) => self.log.fail(DiskError {
                    op: "truncate",
                    path: self.name().to_string(),
                    kind: DiskErrorKind::Failed(error.to_string()),
                }),
            }
        }
        if let Some(failure) = self.log.failure().cloned() {
            self.on_disk_failure(failure);
        }
    }
}

/// The planted bug `producer-epoch-ignored`.
#[cfg(debug_assertions)]
fn raise_producer_epoch(batch: &mut StagedBatch, log: &Log) {
    if batch.facts().transactional_producer().is_none()
        && let Some(producer) = batch.facts().producer
        && let Some(entry) = log.producers().get(producer.id)
    {
        let epoch = entry.epoch.max(producer.epoch);
        batch.set_producer(Producer { epoch, ..producer });
    }
}

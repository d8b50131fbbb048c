//! Loads a machine by replaying its partition.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_coordinator::machine::{Loader, Machine, Record, RecordError};
use highwater_log::ReadError;
use highwater_partition::{Isolation, OffsetError, ReadBudget, Readable, Status};
use highwater_record::{BatchKind, Corrupt, CrcSeed, StoredBatch, TransactionOutcome};
use highwater_runtime::{LogLimiter, interval};
use highwater_types::{Knob, Offset, Position};

use super::{LoaderOf, Phase, Service, Shard};
use crate::service::access::LiveOffsets;

const READ_BYTES: Knob<usize> = Knob::new("coordinator.load.bytes", 1 << 20);

/// An error that ends one attempt to replay the partition.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] OffsetError),
    /// Stored records are corrupt.
    #[error(transparent)]
    Corrupt(#[from] Corrupt),
    /// A record does not belong to this coordinator, or was written by another version.
    #[error("at offset {offset}: {error}")]
    Record {
        /// The record's offset.
        offset: Offset,
        /// The decoding error.
        error: RecordError,
    },
}

impl<S: Service> Shard<S> {
    /// Spawns a task that replays all records and then starts serving requests.
    pub(super) fn load(self: &Arc<Self>) {
        let shard = Arc::clone(self);
        self.runtime.spawn("coordinator-load", async move {
            let retry_log = LogLimiter::default();
            while shard.is_loading() {
                let error = match shard.replay(&retry_log).await {
                    Ok(Some(loader)) => return shard.activate(loader),
                    Ok(None) => {
                        shard.runtime.sleep(interval::DISK_RETRY).await;
                        continue;
                    }
                    Err(error) => error,
                };
                if shard.is_permanent(&error) {
                    return shard.fail(&error);
                }
                // Some records may have been applied already, so start over.
                if retry_log.allows(shard.runtime.mono()) {
                    shard.log_error(format_args!(
                        "restarting the load of the coordinator: {error}"
                    ));
                }
                shard.runtime.sleep(interval::BLOCKED_RETRY).await;
            }
        });
    }

    fn is_loading(&self) -> bool {
        matches!(self.state.lock().phase, Phase::Loading)
            && self.partition.status() != Status::Deleted
    }

    /// Whether a later attempt would fail the same way. Corrupt records can be repaired only from
    /// another replica. Other errors are transient: the log start offset has changed, or this
    /// broker is about to lose leadership.
    fn is_permanent(&self, error: &LoadError) -> bool {
        match error {
            LoadError::Record { .. } => true,
            LoadError::Corrupt(_)
            | LoadError::Log(OffsetError::Log(
                ReadError::Corrupt { .. } | ReadError::Missing { .. },
            )) => !self.partition.membership().has_other_replicas,
            LoadError::Log(_) => false,
        }
    }

    fn fail(&self, error: &LoadError) {
        self.log_error(format_args!("cannot load the coordinator: {error}"));
        let mut state = self.state.lock();
        if matches!(state.phase, Phase::Loading) {
            state.phase = Phase::Failed;
        }
    }

    /// Waits until the whole log is committed, and scans it. Returns `None` as [`Self::replay`] does.
    async fn find_live_records(&self) -> Option<LiveOffsets> {
        let partition = &self.partition;
        let is_committed = || {
            let offsets = partition.offsets();
            offsets.high_watermark >= offsets.end
        };
        while self.is_loading() && partition.status() == Status::Online {
            if is_committed() {
                return Some(LiveOffsets::scan(&*self.broker.upgrade()?, partition).await);
            }
            // Recovered records are committed only after an fsync.
            partition.sync_now().await;
            if !is_committed() {
                self.runtime.sleep(interval::DISK_RETRY).await;
            }
        }
        None
    }

    /// Replays the live records up to the log end offset, waiting for them to be committed. Returns
    /// `None` if the shard is closed, or the partition goes offline: its recovery may truncate
    /// records that were already replayed.
    async fn replay(&self, retry_log: &LogLimiter) -> Result<Option<LoaderOf<S>>, LoadError> {
        let (mut loader, partition) = (self.service.loader(), &self.partition);
        // A record that was replayed must not lose its tombstone or marker.
        let _pause = partition.pause_cleaning();
        let Some(live) = self.find_live_records().await else {
            return Ok(None);
        };
        let mut from = partition.offsets().start;
        while self.is_loading() && partition.status() == Status::Online {
            let budget = ReadBudget {
                max_bytes: READ_BYTES.get(),
                at_least_one: true,
                encoded: None,
                may_block: false,
            };
            let read = partition.leader_reader(None).read_with_prefetch(
                from,
                budget,
                Isolation::ReadUncommitted,
            );
            let backoff = match read.await {
                Ok(Readable::Stored { bytes, seed, .. }) if !bytes.is_empty() => {
                    let applied = apply::<S::Machine>(&mut loader, &live, &bytes, seed);
                    if matches!(applied, Err(LoadError::Corrupt(_))) {
                        partition.suspect_at(from);
                    }
                    from = applied?.max(from);
                    // Yield to other tasks on this core.
                    Duration::ZERO
                }
                Ok(Readable::Stored { offsets, .. }) if from >= offsets.end => {
                    return Ok(Some(loader));
                }
                Ok(_) => {
                    // Recovered records are committed only after an fsync.
                    partition.sync_now().await;
                    if partition.offsets().high_watermark > from {
                        Duration::ZERO
                    } else {
                        interval::DISK_RETRY
                    }
                }
                Err(OffsetError::HighWatermarkUnknown(_) | OffsetError::Offline(_)) => {
                    partition.sync_now().await;
                    interval::DISK_RETRY
                }
                // A failed disk read may succeed on retry, and a corrupt segment is being repaired
                // from another replica.
                Err(error @ (OffsetError::Log(ReadError::Disk(_)) | OffsetError::Corrupt(_))) => {
                    if retry_log.allows(self.runtime.mono()) {
                        self.log_error(format_args!(
                            "cannot load the coordinator, retrying: {error}"
                        ));
                    }
                    match error {
                        OffsetError::Corrupt(_) => interval::BLOCKED_RETRY,
                        _ => interval::DISK_RETRY,
                    }
                }
                Err(error) => return Err(error.into()),
            };
            self.runtime.sleep(backoff).await;
        }
        Ok(None)
    }
}

/// Applies the tombstones and `live` records of the `stored` batches to `loader`. Returns the offset after the last one.
fn apply<M: Machine>(
    loader: &mut M::Loader,
    live: &LiveOffsets,
    stored: &Bytes,
    seed: CrcSeed,
) -> Result<Offset, LoadError> {
    let (mut at, mut end) = (0, Offset::ZERO);
    while let Some(batch) = StoredBatch::parse(&stored[at..], Position(at as u64), seed)? {
        at += batch.bytes.len();
        end = batch.head.end_offset();
        let facts = &batch.head.facts;
        if let Some((marker, producer)) = facts.marker.zip(facts.producer) {
            loader.marker(producer.id, marker.outcome == TransactionOutcome::Commit);
        }
        if facts.kind != BatchKind::Records {
            continue;
        }
        let transaction = facts.transactional_producer().map(|producer| producer.id);
        for frame in batch.verified_frames() {
            let frame = frame?;
            if frame.value.is_some() && !live.contains(frame.offset) {
                continue;
            }
            let record = Record {
                key: stored.slice_ref(frame.key.unwrap_or_default()),
                value: frame.value.map(|value| stored.slice_ref(value)),
            };
            let offset = frame.offset;
            let applied = loader.record(&record, transaction);
            applied.map_err(|error| LoadError::Record { offset, error })?;
        }
    }
    Ok(end)
}

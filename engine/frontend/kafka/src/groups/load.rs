//! Loads a group coordinator's state by replaying its `__consumer_offsets` partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_coordinator::{Event, RecordError, Replay};
use highwater_log::ReadError;
use highwater_partition::{Isolation, OffsetError, ReadBudget, Readable, Status};
use highwater_record::{BatchKind, Corrupt, CrcSeed, StoredBatch};
use highwater_runtime::{LogLimiter, Runtime};
use highwater_types::{Offset, Position, TopicId};

use super::GroupShard;

/// Maximum number of bytes per read.
const READ_BYTES: usize = 1 << 20;

/// Retry interval while the partition is recovering.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);

/// Retry interval while a corrupt segment is being repaired.
const REPAIR_BACKOFF: Duration = Duration::from_secs(1);

/// An error while loading group records.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] OffsetError),
    /// Stored records are corrupt.
    #[error(transparent)]
    Corrupt(#[from] Corrupt),
    /// A record is not a group record, or was written by a newer version.
    #[error("at offset {offset}: {error}")]
    Record {
        /// The record's offset.
        offset: Offset,
        /// The decoding error.
        error: RecordError,
    },
}

impl<R: Runtime> GroupShard<R> {
    /// Spawns a task that replays all records and then starts serving groups. `known` holds the
    /// existing topics; offsets of other topics are deleted. With `None`, no offsets are deleted.
    pub(super) fn load(self: &Arc<Self>, known: Option<BTreeSet<TopicId>>) {
        let shard = Arc::clone(self);
        self.runtime.spawn("group-load", async move {
            match shard.replay().await {
                Ok(Some((replay, read_bytes))) => shard.finish_load(replay, read_bytes, known),
                Ok(None) => {}
                Err(error) => {
                    shard.mark_failed();
                    shard.log_error(format_args!("cannot load consumer groups: {error}"));
                }
            }
        });
    }

    fn finish_load(
        self: &Arc<Self>,
        replay: Replay,
        read_bytes: usize,
        known: Option<BTreeSet<TopicId>>,
    ) {
        let mut gone = Vec::new();
        let finish = |config, now| {
            let coordinator = replay.finish(config, now);
            if let Some(known) = known {
                // Must happen before groups are served: later commits may be for topics that are
                // newer than `known`.
                gone = coordinator.topics();
                gone.retain(|id| !known.contains(id));
            }
            coordinator
        };
        if !self.activate(finish, read_bytes) {
            return;
        }
        if !gone.is_empty() {
            self.event(Event::TopicsDeleted(gone));
        }
    }

    /// Logs `error`, backs off, and returns the initial state for restarting the replay. The
    /// error may be transient; no group is served meanwhile.
    async fn restart_replay(
        &self,
        error: &LoadError,
        retry_log: &LogLimiter,
    ) -> (Replay, usize, Offset) {
        if retry_log.allows(self.runtime.mono()) {
            self.log_error(format_args!(
                "restarting the load of consumer groups: {error}"
            ));
        }
        self.runtime.sleep(REPAIR_BACKOFF).await;
        (Replay::default(), 0, self.partition.offsets().start)
    }

    /// Replays all records up to the log end offset, waiting for them to be committed. Returns
    /// `None` if this broker no longer serves the partition.
    async fn replay(&self) -> Result<Option<(Replay, usize)>, LoadError> {
        let mut replay = Replay::default();
        let (mut read_bytes, retry_log) = (0, LogLimiter::default());
        let mut from = self.partition.offsets().start;
        let budget = ReadBudget {
            max_bytes: READ_BYTES,
            at_least_one: true,
            tail: false,
            any_replica: false,
            stall: false,
        };
        while self.is_loading() {
            match self.partition.status() {
                Status::Online => {}
                Status::Offline(_) => {
                    // Recovery may truncate records that were already replayed, so start over.
                    (replay, read_bytes) = (Replay::default(), 0);
                    self.runtime.sleep(RETRY_BACKOFF).await;
                    from = self.partition.offsets().start;
                    continue;
                }
                Status::Deleted => return Ok(None),
            }
            let readable = match self
                .partition
                .read_with_prefetch(from, budget, Isolation::ReadUncommitted, None)
                .await
            {
                Err(OffsetError::HighWatermarkUnknown(_) | OffsetError::Offline(_)) => {
                    self.partition.sync_now().await;
                    self.runtime.sleep(RETRY_BACKOFF).await;
                    continue;
                }
                // A failed disk read may succeed on retry. Giving up would leave the groups
                // unavailable until the next restart.
                Err(OffsetError::Log(ReadError::Disk(error))) => {
                    if retry_log.allows(self.runtime.mono()) {
                        self.log_error(format_args!(
                            "cannot load consumer groups, retrying: {error}"
                        ));
                    }
                    self.runtime.sleep(RETRY_BACKOFF).await;
                    continue;
                }
                // A sealed segment is corrupt. Retry after it has been repaired from another
                // replica.
                Err(error @ OffsetError::Corrupt(_)) => {
                    if retry_log.allows(self.runtime.mono()) {
                        self.log_error(format_args!("group loading waits for a repair: {error}"));
                    }
                    self.runtime.sleep(REPAIR_BACKOFF).await;
                    continue;
                }
                // No other replica can supply the corrupt records.
                Err(
                    error @ OffsetError::Log(ReadError::Corrupt { .. } | ReadError::Missing { .. }),
                ) if !self.partition.has_other_replicas() => {
                    return Err(error.into());
                }
                // The log start offset may have changed, or this broker is about to lose
                // leadership.
                Err(error) => {
                    let error = LoadError::Log(error);
                    (replay, read_bytes, from) = self.restart_replay(&error, &retry_log).await;
                    continue;
                }
                Ok(readable) => readable,
            };
            let Readable::Stored {
                bytes,
                seed,
                offsets,
                ..
            } = readable
            else {
                continue;
            };
            if !bytes.is_empty() {
                read_bytes += bytes.len();
                match apply(&mut replay, &bytes, seed) {
                    Ok(end) => from = end.max(from),
                    Err(LoadError::Corrupt(error)) if self.partition.has_other_replicas() => {
                        // Some of these records may have been applied already, so start over.
                        self.partition.suspect_at(from);
                        let error = LoadError::Corrupt(error);
                        (replay, read_bytes, from) = self.restart_replay(&error, &retry_log).await;
                        continue;
                    }
                    Err(error) => return Err(error),
                }
                // Yield to other tasks on this core.
                self.runtime.sleep(Duration::ZERO).await;
            } else if from >= offsets.end {
                return Ok(Some((replay, read_bytes)));
            } else {
                // Recovered records are committed only after an fsync.
                self.partition.sync_now().await;
                if self.partition.offsets().high_watermark <= from {
                    self.runtime.sleep(RETRY_BACKOFF).await;
                }
            }
        }
        Ok(None)
    }
}

/// Applies the records of the `stored` batches to `replay`. Returns the offset after the last one.
fn apply(replay: &mut Replay, stored: &Bytes, seed: CrcSeed) -> Result<Offset, LoadError> {
    let (mut at, mut end) = (0, Offset::ZERO);
    while let Some(batch) = StoredBatch::parse(&stored[at..], Position(at as u64), seed)? {
        at += batch.bytes.len();
        end = batch.head.end_offset();
        if batch.head.facts.kind != BatchKind::Records {
            continue;
        }
        for frame in batch.verified_frames() {
            let frame = frame?;
            let part = |part: Option<&[u8]>| part.map(|part| stored.slice_ref(part));
            let (key, value) = (part(frame.key), part(frame.value));
            replay
                .apply(key.as_ref(), value.as_ref())
                .map_err(|error| LoadError::Record {
                    offset: frame.offset,
                    error,
                })?;
        }
    }
    Ok(end)
}

//! Reading a partition of `__consumer_offsets` from its start to its end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_coordinator::{Event, RecordError, Replay};
use highwater_log::ReadError;
use highwater_partition::{Isolation, OffsetError, ReadBudget, Readable, Status};
use highwater_record::{BatchKind, Corrupt, StoredBatch};
use highwater_runtime::Runtime;
use highwater_types::{Offset, Position, TopicId};

use super::Slot;

/// Bytes of one read.
const READ_BYTES: usize = 1 << 20;

/// How long to wait for a partition that recovers.
const PAUSE: Duration = Duration::from_millis(250);

/// How long to wait for a damaged segment to be repaired.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);

/// Why records could not be read.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] OffsetError),
    /// Stored records are damaged.
    #[error(transparent)]
    Corrupt(#[from] Corrupt),
    /// A record is not one of groups, or a newer version wrote it.
    #[error("at offset {offset}: {error}")]
    Record {
        /// The record's offset.
        offset: Offset,
        /// What is wrong with it.
        error: RecordError,
    },
}

impl<R: Runtime> Slot<R> {
    /// Reads all records in a task of its own, then serves groups. `known` are the topics that
    /// exist: offsets of others are deleted. `None` deletes none.
    pub(super) fn load(self: &Arc<Self>, known: Option<BTreeSet<TopicId>>) {
        let slot = Arc::clone(self);
        self.runtime.spawn("group-load", async move {
            match slot.replay().await {
                Ok(Some((replay, read_bytes))) => slot.loaded(replay, read_bytes, known),
                Ok(None) => {}
                Err(error) => {
                    slot.failed();
                    slot.log(format_args!("groups are not served: {error}"));
                }
            }
        });
    }

    fn loaded(
        self: &Arc<Self>,
        replay: Replay,
        read_bytes: usize,
        known: Option<BTreeSet<TopicId>>,
    ) {
        let mut gone = Vec::new();
        let finish = |config, now| {
            let coordinator = replay.finish(config, now);
            if let Some(known) = known {
                // Before groups are served: later commits may be for topics that are newer than
                // `known`.
                gone = coordinator.topics();
                gone.retain(|id| !known.contains(id));
            }
            coordinator
        };
        if !self.ready(finish, read_bytes) {
            return;
        }
        if !gone.is_empty() {
            self.event(Event::TopicsDeleted(gone));
        }
    }

    /// Logs `error` once, waits, and returns what a new start of the replay needs: the error may
    /// pass, and until then no group is served.
    async fn begin_anew(&self, error: &LoadError, told: &mut bool) -> (Replay, usize, Offset) {
        if !std::mem::replace(told, true) {
            self.log(format_args!("groups wait, and are read again: {error}"));
        }
        self.runtime.sleep(REPAIR_PAUSE).await;
        (Replay::default(), 0, self.partition.offsets().start)
    }

    /// Reads all records up to the log end, and waits until they are committed. `None` when the
    /// partition is no longer served here.
    async fn replay(&self) -> Result<Option<(Replay, usize)>, LoadError> {
        let mut replay = Replay::default();
        let (mut read_bytes, mut told) = (0, false);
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
                    // Recovery may cut what was read: begin again.
                    (replay, read_bytes) = (Replay::default(), 0);
                    self.runtime.sleep(PAUSE).await;
                    from = self.partition.offsets().start;
                    continue;
                }
                Status::Deleted => return Ok(None),
            }
            let readable = match self
                .partition
                .read_patiently(from, budget, Isolation::ReadUncommitted, None)
                .await
            {
                Err(OffsetError::Unproven(_) | OffsetError::Offline(_)) => {
                    self.partition.sync_now().await;
                    self.runtime.sleep(PAUSE).await;
                    continue;
                }
                // A disk that fails a read may serve the next one; giving up would leave the
                // groups unserved until the next start.
                Err(OffsetError::Log(ReadError::Disk(error))) => {
                    self.log(format_args!("reading groups, will try again: {error}"));
                    self.runtime.sleep(PAUSE).await;
                    continue;
                }
                // A sealed segment is damaged. It is copied anew from another replica, and read
                // then.
                Err(error @ OffsetError::Damaged(_)) => {
                    if !std::mem::replace(&mut told, true) {
                        self.log(format_args!("groups wait until that is done: {error}"));
                    }
                    self.runtime.sleep(REPAIR_PAUSE).await;
                    continue;
                }
                // No other replica has the damaged records.
                Err(
                    error @ OffsetError::Log(ReadError::Corrupt { .. } | ReadError::Missing { .. }),
                ) if !self.partition.has_others() => {
                    return Err(error.into());
                }
                // The log may start elsewhere by now, or its leadership is about to end.
                Err(error) => {
                    let error = LoadError::Log(error);
                    (replay, read_bytes, from) = self.begin_anew(&error, &mut told).await;
                    continue;
                }
                Ok(readable) => readable,
            };
            let Readable::Stored { bytes, offsets } = readable else {
                continue;
            };
            if !bytes.is_empty() {
                read_bytes += bytes.len();
                match apply(&mut replay, &bytes) {
                    Ok(end) => from = end.max(from),
                    Err(LoadError::Corrupt(error)) if self.partition.has_others() => {
                        // The replay may have taken some of these records already: it starts over.
                        self.partition.suspect_at(from);
                        let error = LoadError::Corrupt(error);
                        (replay, read_bytes, from) = self.begin_anew(&error, &mut told).await;
                        continue;
                    }
                    Err(error) => return Err(error),
                }
                // Lets other tasks of this core run.
                self.runtime.sleep(Duration::ZERO).await;
            } else if from >= offsets.end {
                return Ok(Some((replay, read_bytes)));
            } else {
                // Records that recovery found are committed once they are synced.
                self.partition.sync_now().await;
                if self.partition.offsets().high_watermark <= from {
                    self.runtime.sleep(PAUSE).await;
                }
            }
        }
        Ok(None)
    }
}

/// Hands the records of `stored` batches to `replay`; returns the offset after the last one.
fn apply(replay: &mut Replay, stored: &Bytes) -> Result<Offset, LoadError> {
    let (mut at, mut end) = (0, Offset::ZERO);
    while let Some(batch) = StoredBatch::parse(&stored[at..], Position(at as u64))? {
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

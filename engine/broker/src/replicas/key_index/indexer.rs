//! The background job that writes and merges index files. Its CPU time is on the compute pool.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_partition::Partition;
use highwater_record::CrcSeed;
use highwater_runtime::{Backoff, DiskError, WriteClass, warn};
use highwater_types::{Knob, Offset};

use super::builder::Builder;
use super::format::{DIR, FileName};
use super::{KeyIndex, cursor, is_current, name_in};
use crate::base::catalog::TopicEntry;
use crate::replicas::jobs::{Attempt, Outcome, PartitionJob};

/// The size of one read from the log.
const READ_BYTES: Knob<usize> = Knob::new("key.index.read.bytes", 1 << 20);

/// For how long the rest of a segment is skipped after a failed read.
const UNREADABLE_BACKOFF: Duration = Duration::from_secs(10);

/// The job of one broker.
pub(super) struct Indexer {
    pub(super) index: Arc<KeyIndex>,
}

enum Work {
    Build(Range<Offset>),
    Merge(Vec<FileName>),
}

/// How far a new file is written before it replaces others.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Durability {
    PageCache,
    Fsync,
}

impl PartitionJob for Indexer {
    const TASK_NAME: &str = "index-keys";
    const BACKOFF: Backoff = Backoff::BACKGROUND;

    fn interval(&self) -> Duration {
        Duration::from_millis(500)
    }

    fn priority(&self, _: &TopicEntry, partition: &Partition) -> Option<u32> {
        self.next_work(partition).map(|_| 0)
    }

    /// Does the merges that are due, and then indexes one range.
    async fn run(&self, partition: &Arc<Partition>, _: Attempt) -> Outcome {
        loop {
            let outcome = match self.next_work(partition) {
                Some(Work::Merge(inputs)) => self.merge(inputs).await,
                Some(Work::Build(range)) => return self.build(partition, range).await,
                None => Outcome::Skipped,
            };
            if outcome != Outcome::Progress {
                return outcome;
            }
        }
    }
}

impl Indexer {
    fn next_work(&self, partition: &Partition) -> Option<Work> {
        let (ctx, key) = (&self.index.ctx, partition.key());
        let next_wanted = |from| ctx.frontends.next_indexed_offset(key, from);
        next_wanted(Offset::ZERO)?;
        if ctx.disk_space.is_short() || ctx.is_stopping() {
            return None;
        }
        let offsets = partition.replica_reader(None).watermarks().ok()?.offsets;
        self.index.remove_stale(partition);
        let (interval, now) = (ctx.settings().key_index_interval_bytes, ctx.runtime.mono());
        let files = self.index.files_of(key);
        let mut files = files.lock();
        if let Some(inputs) = files.next_merge(offsets.start) {
            return Some(Work::Merge(inputs));
        }
        files.expire_unreadable(now);
        let gap = files.first_gap(offsets.start, next_wanted)?;
        partition.with_log(|log| {
            // A sole replica can lose unsynced records and reuse their offsets in the same epoch.
            let range = gap.start..gap.end.min(offsets.last_stable).min(log.synced());
            let is_due = !range.is_empty()
                && (gap.end < Offset::MAX || files.is_tail_due(&range, log.segments(), interval));
            is_due.then_some(Work::Build(range))
        })
    }

    /// Indexes `range`, or its first part.
    async fn build(&self, partition: &Arc<Partition>, range: Range<Offset>) -> Outcome {
        let (ctx, key) = (&self.index.ctx, partition.key());
        let (runtime, seed) = (&ctx.runtime, CrcSeed::new(key.topic, key.partition));
        let epoch = partition.epoch();
        let Some(whole) = partition.with_log(|log| name_in(log, range.clone())) else {
            return Outcome::Skipped;
        };
        let mut builder = Builder::new(range.clone(), runtime.draw("key-index"));
        while !builder.is_done() && !ctx.is_stopping() {
            let (from, replica) = (builder.end(), Arc::clone(partition));
            if let Some(fetching) = partition
                .replica_reader(None)
                .prefetch(from, READ_BYTES.get())
            {
                // After an I/O error the read fails too.
                let _ = fetching.await;
            }
            let step = move || {
                let committed = replica.offsets().high_watermark;
                // Aborted records are indexed too. Readers omit them.
                let read =
                    replica.with_log(|log| log.find(from, committed, READ_BYTES.get(), true));
                if let Ok(batches) = read {
                    builder.add_batches(&batches.into_unverified(), seed);
                }
                builder
            };
            builder = runtime.compute(step).await;
            if builder.end() == from {
                self.skip_unreadable(partition, from);
                break;
            }
        }
        let end = builder.end();
        ctx.counters.key_index.indexed_bytes.add(builder.log_len);
        // The log may have been truncated between two reads.
        let name = partition
            .with_log(|log| name_in(log, range.start..end).filter(|_| is_current(log, &whole)));
        let Some(name) = name.filter(|_| partition.epoch() == epoch) else {
            return Outcome::Skipped;
        };
        let bytes = runtime.compute(move || builder.finish(name)).await;
        runtime.mark("key-index.built");
        match self.store(name, bytes, Durability::PageCache).await {
            // New records wait for the next check: a larger range takes less time per record.
            Outcome::Progress if end == range.end => Outcome::Skipped,
            outcome => outcome,
        }
    }

    /// Leaves a gap from `from` to the end of its segment. Readers and the scrubber report the cause.
    fn skip_unreadable(&self, partition: &Partition, from: Offset) {
        let until = self.index.ctx.runtime.mono() + UNREADABLE_BACKOFF;
        let segment = partition.with_log(|log| {
            log.segments()
                .find(|segment| (segment.start..segment.end).contains(&from))
        });
        let is_deleted = from < partition.offsets().start;
        let files = self.index.files_of(partition.key());
        if let Some(segment) = segment.filter(|_| !is_deleted) {
            files.lock().mark_unreadable(from..segment.end, until);
        }
    }

    async fn merge(&self, inputs: Vec<FileName>) -> Outcome {
        let runtime = &self.index.ctx.runtime;
        let name = FileName {
            start: inputs[0].start,
            ..inputs[inputs.len() - 1]
        };
        let disk = runtime.disk().clone();
        match runtime
            .compute(move || cursor::merge(&disk, &inputs, name))
            .await
        {
            Ok(bytes) => {
                runtime.mark("key-index.merged");
                self.store(name, bytes, Durability::Fsync).await
            }
            Err(failure) => {
                self.index.discard(failure.input, &failure.error);
                Outcome::Failed
            }
        }
    }

    /// Writes a file, and deletes those that it replaces.
    async fn store(&self, name: FileName, bytes: Vec<u8>, durability: Durability) -> Outcome {
        let (index, len) = (&self.index, bytes.len() as u64);
        let (runtime, counters) = (&index.ctx.runtime, &index.ctx.counters.key_index);
        if index.ctx.is_stopping() || !index.ctx.disk_space.admits(WriteClass::Optional, len) {
            return Outcome::Failed;
        }
        if let Err(error) = self.write(name, bytes, durability).await {
            index.delete(&[name]);
            counters.failures.add(1);
            if index.failure_log.allows(runtime.mono()) {
                warn!(
                    runtime,
                    "{error}; the key index is retried, and readers scan the log until then"
                );
            }
            return Outcome::Failed;
        }
        counters.written_bytes.add(len);
        let replaced = index.files_of(name.partition).lock().insert(name, len);
        index.delete(&replaced);
        Outcome::Progress
    }

    /// The CRCs detect a torn file. An fsync only limits how much a power loss makes the job repeat.
    async fn write(
        &self,
        name: FileName,
        bytes: Vec<u8>,
        durability: Durability,
    ) -> Result<(), DiskError> {
        let runtime = &self.index.ctx.runtime;
        let disk = runtime.disk().clone();
        let write = move || {
            disk.create_dir(DIR)?;
            let file = disk.create(&name.path())?;
            file.append(&[&bytes]).map(|_| file)
        };
        let file = runtime.compute(write).await?;
        if durability == Durability::Fsync {
            file.sync().await?;
            runtime.disk().sync_dir(DIR).await?;
        }
        Ok(())
    }
}

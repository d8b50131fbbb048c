//! The key index: the offsets of each record key, for the partitions that a front end asks for
//! (ADR 35).
//!
//! ```text
//!  log start                                                               last stable offset
//!      |------- merged file -------|-- gap --|-- file --|-- file --|-- tail --|
//! ```
//! Each replica indexes its own log. A file that is missing, stale or corrupt leaves a gap, which
//! readers scan until it is indexed again. Only the names of the files are kept in memory.

mod builder;
mod cursor;
mod file_set;
mod format;
#[cfg(debug_assertions)]
pub(crate) mod fuzz;
mod indexer;
mod lookup;
#[cfg(test)]
mod tests;
mod time_spans;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use highwater_log::Log;
use highwater_partition::Partition;

use highwater_runtime::{DiskErrorKind, Lock, LogLimiter, LruCache, warn};
use highwater_types::{MemoryKind, Offset, TopicIdPartition};

pub(crate) use builder::Builder as KeyIndexBuilder;
use file_set::FileSet;
pub use format::DIR;
use format::FileError;
pub(crate) use format::FileName;
use indexer::Indexer;
use lookup::Matches;
pub(crate) use lookup::ReadPlan;
pub use lookup::{KeyFilter, KeyMatch};

use crate::base::catalog::PartitionLookupError;
use crate::base::context::BrokerContext;
use crate::base::record_cache::RecordCache;
use crate::replicas::jobs::runner::JobRunner;

/// The key indexes of one broker. Shared by all cores.
pub(crate) struct KeyIndex {
    ctx: Arc<BrokerContext>,
    /// The lock of a [`FileSet`] is taken before that of its partition.
    partitions: Lock<BTreeMap<TopicIdPartition, Arc<Lock<FileSet>>>>,
    /// Search results by file and digest of the filter, so that a reader searches a file once.
    matches: LruCache<(FileName, [u8; 32]), Matches>,
    /// Keyed by file, so the records are valid for as long as the file is.
    pub(crate) records: RecordCache<FileName>,
    failure_log: LogLimiter,
}

impl KeyIndex {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Arc<Self> {
        let cache_third = ctx
            .limit_monitor
            .memory()
            .budget()
            .size_max(MemoryKind::KeyIndexCache)
            / 3;
        let gauge = || ctx.limit_monitor.memory().gauge(MemoryKind::KeyIndexCache);
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            partitions: Lock::default(),
            matches: LruCache::new(cache_third).with_gauge(gauge()),
            records: RecordCache::new(2 * cache_third).with_gauge(gauge()),
            failure_log: LogLimiter::default(),
        })
    }

    /// Lists the existing files, without reading them, and spawns the background tasks.
    pub(crate) fn start(self: &Arc<Self>) {
        let runtime = &self.ctx.runtime;
        let entries = runtime.disk().list(DIR).unwrap_or_default().into_iter();
        let mut files: Vec<_> = entries
            .filter_map(|entry| Some((FileName::parse(&entry.name)?, entry.len)))
            .collect();
        // A merged file replaces the inputs that a crash has left.
        files.sort_by_key(|(name, _)| name.end.since(name.start));
        for (name, len) in files {
            let replaced = self.files_of(name.partition).lock().insert(name, len);
            self.delete(&replaced);
        }
        JobRunner::spawn(
            &self.ctx,
            Indexer {
                index: Arc::clone(self),
            },
        );
    }

    /// Deletes the files of deleted records and partitions, and releases unused memory.
    pub(crate) fn clean_up(&self) {
        let (catalog, mut stored_len) = (self.ctx.catalog(), 0);
        let partitions = self.partitions.lock().clone();
        for (key, files) in partitions {
            let topic = catalog.with_id(key.topic);
            match topic.map(|topic| topic.partition(key.partition.cast_signed())) {
                Some(Ok(partition)) => self.remove_stale(&partition),
                Some(Err(PartitionLookupError::Offline)) => {}
                Some(Err(_)) | None => {
                    self.partitions.lock().remove(&key);
                    let all = files.lock().remove_if(|_| true);
                    self.delete(&all);
                }
            }
            stored_len += files.lock().stored_len();
        }
        self.ctx.counters.key_index.stored_bytes.set(stored_len);
        self.matches.release_idle();
        self.records.release_idle();
    }

    /// The size of the files of `partition` in bytes.
    pub(crate) fn stored_len(&self, partition: TopicIdPartition) -> u64 {
        let files = self.partitions.lock().get(&partition).cloned();
        files.map_or(0, |files| files.lock().stored_len())
    }

    fn files_of(&self, partition: TopicIdPartition) -> Arc<Lock<FileSet>> {
        Arc::clone(self.partitions.lock().entry(partition).or_default())
    }

    /// Deletes the files whose records were deleted or truncated.
    pub(crate) fn remove_stale(&self, partition: &Partition) {
        let files = self.files_of(partition.key());
        let mut files = files.lock();
        let stale = partition.with_log(|log| files.remove_if(|name| !is_current(log, name)));
        drop(files);
        if !stale.is_empty() {
            self.ctx.runtime.mark("key-index.stale");
        }
        self.delete(&stale);
    }

    /// Deletes a file that could not be read, unless a merge has replaced it.
    fn discard(&self, name: FileName, error: &FileError) {
        if matches!(error, FileError::Disk(error) if error.kind == DiskErrorKind::FileLimit) {
            return;
        }
        let removed = self
            .files_of(name.partition)
            .lock()
            .remove_if(|file| *file == name);
        if removed.is_empty() {
            return;
        }
        self.delete(&removed);
        let runtime = &self.ctx.runtime;
        runtime.mark("key-index.discarded");
        self.ctx.counters.key_index.failures.add(1);
        if self.failure_log.allows(runtime.mono()) {
            warn!(
                runtime,
                "rebuilding the key index file {} from the log: {error}. No record is affected",
                name.path()
            );
        }
    }

    fn delete(&self, files: &[FileName]) {
        for file in files {
            // The next startup lists a file that remains, and checks it again.
            let _ = self.ctx.runtime.disk().remove(&file.path());
        }
    }
}

/// The name of a file that indexes `range` of `log`; `None` if the log lacks its last offset.
fn name_in(log: &Log, Range { start, end }: Range<Offset>) -> Option<FileName> {
    if end <= start.max(log.start()) || end > log.end() {
        return None;
    }
    Some(FileName {
        partition: TopicIdPartition::new(log.topic_id(), log.name().partition),
        start,
        end,
        epoch: log.epochs().epoch_at(Offset(end.0 - 1))?,
        restart_epoch: log.compaction().restart_epoch,
    })
}

/// Whether `log` still has the records from which the file `name` was built.
fn is_current(log: &Log, name: &FileName) -> bool {
    name_in(log, name.start..name.end) == Some(*name)
}

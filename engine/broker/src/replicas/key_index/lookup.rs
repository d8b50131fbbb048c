//! Decides how a reader finds the next records whose keys match a filter.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use highwater_partition::Partition;
use highwater_runtime::Disk;
use highwater_types::{Knob, Offset, TopicIdPartition, plant};
use sha2::{Digest, Sha256};

use super::cursor::{Cursor, Source};
use super::format::{FileError, FileName};
use super::{KeyIndex, is_current};

/// One job on the compute pool opens no further file after this many files, or this many seeks.
const JOB_FILES_MAX: Knob<usize> = Knob::new("key.index.job.files", 64);
const JOB_SEEKS_MAX: u64 = 16_384;

/// The memory of a cached search result, without its offsets.
const CACHE_ENTRY_BYTES: usize = 384;

/// A set of record keys: the union of some patterns, whose syntax the front end defines. A record
/// with a null key never matches, nor does one whose key starts with the byte 0xff.
pub trait KeyFilter: Send + Sync + 'static {
    /// The number of patterns.
    fn pattern_count(&self) -> usize;

    /// The text of a pattern. Equal texts must match the same keys.
    fn text(&self, pattern: usize) -> &[u8];

    /// A prefix of all keys that match a pattern.
    fn prefix(&self, pattern: usize) -> &[u8];

    /// Compares a pattern with a `key` that has its prefix.
    fn compare(&self, pattern: usize, key: &[u8]) -> KeyMatch;

    /// Returns `false` only if `key` matches no pattern.
    fn may_match(&self, key: &[u8]) -> bool;
}

/// The result of [`KeyFilter::compare`]. Keys are ordered by their bytes.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyMatch {
    /// The key matches.
    Match,
    /// The key does not match.
    Skip,
    /// The next key that can match is this one.
    SkipTo(Vec<u8>),
    /// Neither this key nor a greater one matches.
    End,
}

/// How to read the next part of a range.
pub(crate) enum ReadPlan {
    /// No other offset matches before the end of this file. The offsets are ascending, and may
    /// begin before the range.
    Offsets(FileName, Arc<[Offset]>),
    /// Nothing matches before these offsets, and the index is of no use for them.
    Scan(Range<Offset>),
    /// No file covers the offsets before this one.
    Unindexed(Offset),
}

/// The result of [`Cursor::search`] at `from`.
#[derive(Clone)]
pub(super) struct Matches {
    from: Offset,
    offsets: Option<Arc<[Offset]>>,
}

impl KeyIndex {
    /// Plans a read of the committed offsets `range`, which is not empty.
    pub(crate) async fn plan(
        &self,
        partition: &Partition,
        range: Range<Offset>,
        filter: &Arc<dyn KeyFilter>,
    ) -> ReadPlan {
        let (runtime, from) = (&self.ctx.runtime, range.start);
        let files = self.files_of(partition.key());
        let mut files: Vec<_> = files.lock().after(from).take(JOB_FILES_MAX.get()).collect();
        partition
            .with_log(|log| files.retain(|file| file.start < range.end && is_current(log, file)));
        let first = match files.first() {
            Some(first) if first.start <= from => *first,
            next => return ReadPlan::Unindexed(next.map_or(range.end, |file| file.start)),
        };
        let digest = digest(&**filter);
        if let Some(cached) = self
            .matches
            .get((first, digest))
            .filter(|cached| cached.from <= from)
        {
            return cached.into_plan(first, from);
        }
        let (disk, filter) = (runtime.disk().clone(), Arc::clone(filter));
        let (file, found) = runtime
            .compute(move || search(&disk, &files, &*filter, from))
            .await;
        self.ctx.counters.key_index.lookups.add(1);
        plant!("key-index-error-ignored" => let found = Ok(found.unwrap_or(Some(Vec::new()))));
        let found = found.inspect_err(|error| self.discard(file, error));
        self.plan_from_search((file, digest), from, found)
    }

    /// Like [`KeyIndex::plan`], with the `index` of a chunk, which covers `from`.
    pub(crate) async fn plan_in_chunk(
        &self,
        (file, index): (FileName, Bytes),
        from: Offset,
        filter: &Arc<dyn KeyFilter>,
    ) -> ReadPlan {
        let (key, filter) = ((file, digest(&**filter)), Arc::clone(filter));
        if let Some(cached) = self.matches.get(key).filter(|cached| cached.from <= from) {
            return cached.into_plan(file, from);
        }
        let search = move || Cursor::new(Source::Memory(index), file)?.search(&*filter, from);
        self.ctx.counters.key_index.lookups.add(1);
        self.plan_from_search(key, from, self.ctx.runtime.compute(search).await)
    }

    fn plan_from_search(
        &self,
        (file, digest): (FileName, [u8; 32]),
        from: Offset,
        found: Result<Option<Vec<Offset>>, FileError>,
    ) -> ReadPlan {
        let Ok(offsets) = found.map(|offsets| offsets.map(Arc::<[Offset]>::from)) else {
            return ReadPlan::Scan(from.max(file.start)..file.end);
        };
        let len = offsets.as_deref().map(size_of_val);
        let matches = Matches { from, offsets };
        // A reader does not return to a file with one match or none.
        if len.is_none_or(|len| len > size_of::<Offset>()) {
            self.matches.insert(
                (file, digest),
                matches.clone(),
                CACHE_ENTRY_BYTES + len.unwrap_or(0),
            );
        }
        matches.into_plan(file, from)
    }

    /// Counts `len` bytes that a reader has scanned after [`ReadPlan::Unindexed`].
    pub(crate) fn record_scan(&self, partition: TopicIdPartition, len: usize) {
        self.files_of(partition).lock().scanned_len += len as u64;
        self.ctx.counters.key_index.scanned_bytes.add(len as u64);
    }
}

impl Matches {
    fn into_plan(self, file: FileName, from: Offset) -> ReadPlan {
        match self.offsets {
            Some(offsets) => ReadPlan::Offsets(file, offsets),
            None => ReadPlan::Scan(from.max(file.start)..file.end),
        }
    }
}

/// Searches `files` up to the first match, error or gap. Returns the last file with its result.
fn search(
    disk: &Disk,
    files: &[FileName],
    filter: &dyn KeyFilter,
    from: Offset,
) -> (FileName, Result<Option<Vec<Offset>>, FileError>) {
    let (mut index, mut seek_count) = (0, 0);
    loop {
        let file = files[index];
        let found = Cursor::open(disk, file).and_then(|mut cursor| {
            let found = cursor.search(filter, from);
            seek_count += cursor.seek_count;
            found
        });
        index += 1;
        let has_next = files.get(index).is_some_and(|next| next.start == file.end);
        if !has_next || seek_count > JOB_SEEKS_MAX || found != Ok(Some(Vec::new())) {
            return (file, found);
        }
    }
}

fn digest(filter: &dyn KeyFilter) -> [u8; 32] {
    let mut digest = Sha256::new();
    for text in (0..filter.pattern_count()).map(|pattern| filter.text(pattern)) {
        digest.update(text.len().to_be_bytes());
        digest.update(text);
    }
    digest.finalize().into()
}

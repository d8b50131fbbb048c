//! Writes one segment: the `.log` file and its three indexes. All integers are big-endian.
//!
//! ```text
//! .index      (relative last offset of a batch u32 | position of the batch u32)*
//! .timeindex  (largest timestamp so far i64 | relative last offset of its batch u32)*
//! .txnindex   (version i16 = 0 | producer_id i64 | first_offset i64 | marker_offset i64
//!              | last_stable_offset i64)*
//! ```

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use bytes::BufMut;
use highwater_protocol_kafka::batch::BatchHeader;

use super::producers::Aborted;
use super::{WriteError, at, write_file};

/// Kafka's default `segment.bytes`. It also bounds the indexes, which are built in memory.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// Kafka's default `index.interval.bytes`.
const INDEX_INTERVAL_BYTES: u64 = 4096;

const BUFFER_BYTES: usize = 256 << 10;

/// The position of the leader epoch in a v2 batch. The CRC does not cover it.
const LEADER_EPOCH_AT: usize = 12;

/// A segment that is being written.
pub(super) struct SegmentWriter {
    base: i64,
    path: PathBuf,
    log: BufWriter<File>,
    len: u64,
    /// The position of the last batch that has an index entry.
    indexed_at: u64,
    /// The largest timestamp, and the last offset of the first batch that has it.
    newest: (i64, i64),
    /// The timestamp of the last time index entry; -1 for none.
    indexed_timestamp: i64,
    index: Vec<u8>,
    time_index: Vec<u8>,
    transaction_index: Vec<u8>,
}

impl SegmentWriter {
    /// Creates the segment with the base offset `base` in the partition directory `dir`.
    pub(super) fn create(dir: &Path, base: i64) -> Result<Self, WriteError> {
        let path = dir.join(format!("{base:020}.log"));
        let file = File::create_new(&path).map_err(at(&path))?;
        Ok(Self {
            base,
            path,
            log: BufWriter::with_capacity(BUFFER_BYTES, file),
            len: 0,
            indexed_at: 0,
            newest: (-1, base),
            indexed_timestamp: -1,
            index: Vec::new(),
            time_index: Vec::new(),
            transaction_index: Vec::new(),
        })
    }

    /// The path of the `.log` file.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether a record has a timestamp.
    pub(super) fn has_timestamp(&self) -> bool {
        self.newest.0 >= 0
    }

    fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether the indexes can address a batch of `len` bytes that ends with `last_offset`.
    pub(super) fn has_room(&self, last_offset: i64, len: usize) -> bool {
        let is_near = last_offset - self.base <= i64::from(i32::MAX);
        is_near && (self.is_empty() || self.len + len as u64 <= SEGMENT_BYTES_MAX)
    }

    /// Appends `batch` with the leader epoch of `header`. The caller has checked
    /// [`Self::has_room`].
    pub(super) fn append(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), WriteError> {
        let last_offset = header.base_offset + i64::from(header.last_offset_delta);
        // A time index entry must match a record, which a batch emptied by compaction lacks.
        if header.record_count > 0 && header.max_timestamp > self.newest.0 {
            self.newest = (header.max_timestamp, last_offset);
        }
        if self.len - self.indexed_at > INDEX_INTERVAL_BYTES {
            let relative = self.relative(last_offset);
            self.index.put_i32(relative);
            self.index
                .put_i32(i32::try_from(self.len).expect("the segment has room"));
            self.indexed_at = self.len;
            self.index_newest();
        }
        let (front, rest) = batch.split_at(LEADER_EPOCH_AT);
        let epoch = header.leader_epoch.to_be_bytes();
        for part in [front, &epoch, &rest[epoch.len()..]] {
            self.log.write_all(part).map_err(at(&self.path))?;
        }
        self.len += batch.len() as u64;
        Ok(())
    }

    /// Records a transaction whose abort marker is in this segment.
    pub(super) fn add_aborted(&mut self, aborted: &Aborted) {
        let out = &mut self.transaction_index;
        out.put_i16(0);
        out.put_i64(aborted.producer_id);
        out.put_i64(aborted.first_offset);
        out.put_i64(aborted.marker_offset);
        out.put_i64(aborted.last_stable_offset);
    }

    /// Writes the indexes and fsyncs all files.
    pub(super) fn finish(mut self) -> Result<(), WriteError> {
        // Kafka takes a segment's largest timestamp from the last entry, for retention and lookups.
        self.index_newest();
        if !self.is_empty() {
            self.log.flush().map_err(at(&self.path))?;
            self.log.get_ref().sync_data().map_err(at(&self.path))?;
        }
        write_file(&self.path.with_extension("index"), &self.index)?;
        write_file(&self.path.with_extension("timeindex"), &self.time_index)?;
        if self.transaction_index.is_empty() {
            return Ok(());
        }
        let path = self.path.with_extension("txnindex");
        write_file(&path, &self.transaction_index)
    }

    fn index_newest(&mut self) {
        let (timestamp, offset) = self.newest;
        if timestamp > self.indexed_timestamp {
            let relative = self.relative(offset);
            self.time_index.put_i64(timestamp);
            self.time_index.put_i32(relative);
            self.indexed_timestamp = timestamp;
        }
    }

    fn relative(&self, offset: i64) -> i32 {
        i32::try_from(offset - self.base).expect("the segment has room")
    }
}

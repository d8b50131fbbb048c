//! Merges the scans of several partitions by timestamp, within the limits of one request.
//!
//! A partition is read only when its next timestamp is the next of all, and the leaders estimate
//! the first of these. So 50 records of 1,000 partitions take about 50 reads.

use std::collections::{BTreeMap, BTreeSet};

use highwater_broker::access::{ReadFailure, Records};
use highwater_metadata::MetadataState;
use highwater_protocol_peer::SeekResult;
use highwater_types::{Offset, TopicIdPartition};

use super::cursor::Cursor;
use super::partition_scan::PartitionScan;
use super::record_view::{Filter, RecordRenderer, StoredRecord};
use super::{RecordPage, RecordQuery, Seek};

/// A request starts no read after this many bytes.
const SCAN_BYTES_MAX: usize = 32 << 20;

/// A read counts for at least this many bytes, which bounds the number of reads.
const READ_COST_MIN: usize = 8 << 10;

/// A response takes no record after this many bytes.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// One request for records. After each [`Scan::start`], perform the reads of [`Scan::next_read`]
/// until there are none, and call [`Scan::end_round`].
pub(super) struct Scan {
    pub(super) cursor: Cursor,
    pub(super) filter: Filter,
    limit: usize,
    renderer: RecordRenderer,
    is_tail: bool,
    /// Whether this is the first round of [`Seek::Latest`] or [`Seek::Before`].
    is_latest: bool,
    /// Whether the cursor's positions are where a backward scan starts: [`Seek::Before`].
    is_before: bool,
    /// Becomes [`RecordPage::older`] at the end of the first round.
    older: Option<Cursor>,
    /// The partitions of this round, by their slot in the cursor.
    partitions: BTreeMap<usize, PartitionScan>,
    /// The partitions that may have more records, in the order of the merge.
    order: BTreeSet<(i64, usize)>,
    /// The slots of the partitions that cannot be read in this round.
    unavailable: BTreeSet<usize>,
    taken: Vec<(TopicIdPartition, StoredRecord)>,
    /// The size of `taken` in the response.
    pub(super) response_bytes: usize,
    read_bytes: usize,
    page: RecordPage,
}

impl Scan {
    pub(super) fn new(query: &RecordQuery, cursor: Cursor) -> Self {
        let is_before = matches!(query.seek, Seek::Before(_));
        let has_older = !matches!(query.seek, Seek::Cursor(_) | Seek::Offset(0));
        Self {
            older: has_older.then(|| cursor.clone()),
            is_before,
            cursor,
            filter: Filter::new(&query.filter),
            limit: query.limit as usize,
            renderer: RecordRenderer::new(query.is_full),
            is_tail: query.is_tail,
            is_latest: is_before || query.seek == Seek::Latest,
            partitions: BTreeMap::new(),
            order: BTreeSet::new(),
            unavailable: BTreeSet::new(),
            taken: Vec::new(),
            response_bytes: 0,
            read_bytes: 0,
            page: RecordPage::default(),
        }
    }

    /// Whether this round takes the newest records first.
    pub(super) fn is_backward(&self) -> bool {
        self.is_tail || self.is_latest
    }

    pub(super) fn is_available(&self, slot: usize) -> bool {
        !self.unavailable.contains(&slot)
    }

    pub(super) fn has_unavailable(&self) -> bool {
        !self.unavailable.is_empty()
    }

    /// Starts a round with the range of each slot of the cursor; `None` if it is unavailable.
    pub(super) fn start(&mut self, ranges: Vec<Option<SeekResult>>) {
        self.unavailable.clear();
        self.page.is_at_end = true;
        for (slot, range) in ranges.into_iter().enumerate() {
            let position = self.cursor.positions[slot];
            // Without a position, it is unknown which records the caller already has.
            let Some(mut range) = range.filter(|_| !self.is_before || position.is_some()) else {
                self.unavailable.insert(slot);
                continue;
            };
            if let Some(end) = position.filter(|it| self.is_before && *it < range.end) {
                // The timestamp remains that of the log's end, so it is at worst read too early.
                range.end = end;
                self.page.is_at_end = false;
            }
            if let Some(older) = &mut self.older {
                older.positions[slot] = Some(range.offset);
            }
            let key = TopicIdPartition::new(self.cursor.topic, self.cursor.partition_at(slot));
            let mut scan = PartitionScan::new(key, range, self.is_backward());
            scan.deleted = position.map_or(0, |it| range.offset.0.saturating_sub(it.0));
            self.partitions.insert(slot, scan);
            // A backward scan leaves the cursor at the end, however far it gets.
            self.cursor.positions[slot] = Some(range.offset.max(range.end));
            self.enqueue(slot);
        }
    }

    fn enqueue(&mut self, slot: usize) {
        let scan = &self.partitions[&slot];
        if !scan.remaining().is_empty() {
            let timestamp = scan
                .timestamp()
                .map(|it| if self.is_backward() { !it } else { it });
            self.order
                .insert((timestamp.unwrap_or(i64::MIN), self.flip(slot)));
        }
    }

    /// Converts between a slot and its rank among equal timestamps.
    fn flip(&self, slot: usize) -> usize {
        if self.is_backward() { !slot } else { slot }
    }

    /// Takes records until a read is needed, and returns that read: slot, offset and size in bytes.
    /// Once reading has to stop, because of its limit or `is_late`, the records that are already
    /// found are still taken, so that every request makes progress.
    pub(super) fn next_read(&mut self, is_late: bool) -> Option<(usize, Offset, u32)> {
        while self.taken.len() < self.limit && self.response_bytes < RESPONSE_BYTES_MAX {
            let (_, rank) = self.order.pop_first()?;
            let slot = self.flip(rank);
            let scan = self.partitions.get_mut(&slot).expect("it was enqueued");
            if let Some(record) = scan.take() {
                self.response_bytes += self.renderer.len_of(&record);
                self.taken.push((scan.key, record));
                self.enqueue(slot);
            } else if self.read_bytes < SCAN_BYTES_MAX && !is_late {
                let (from, bytes_max) = scan.next_read();
                return Some((slot, from, bytes_max));
            }
        }
        None
    }

    /// Handles the result of the read of `slot`.
    pub(super) fn on_read(&mut self, slot: usize, result: Result<Records, ReadFailure>) {
        let scan = self.partitions.get_mut(&slot).expect("it was read");
        let (from, _) = scan.next_read();
        self.read_bytes += result
            .as_ref()
            .map_or(0, Records::stored_len)
            .max(READ_COST_MIN);
        match result {
            Ok(records) if records.end() > from => {
                let wanted = self.limit - self.taken.len();
                scan.examine(
                    &records,
                    &mut self.filter,
                    wanted,
                    self.renderer.value_bytes_max,
                );
            }
            Err(ReadFailure::OutOfRange { start, .. }) if start > from => scan.skip_deleted(start),
            // A new leader may not serve the whole range yet.
            _ => {
                self.unavailable.insert(slot);
                return;
            }
        }
        self.enqueue(slot);
    }

    /// Moves the cursor. Returns whether the request has a result, or must end without one.
    pub(super) fn end_round(&mut self) -> bool {
        self.order.clear();
        if let Some(older) = self.older.take() {
            self.page.older = self.encode_older(older);
        }
        for (slot, scan) in std::mem::take(&mut self.partitions) {
            let (remaining, is_available) = (scan.remaining(), self.is_available(slot));
            self.page.scanned += scan.scanned;
            if self.is_latest {
                // A limit on the work has ended the search before the start of the log.
                if self.taken.len() < self.limit {
                    self.page.skipped += remaining.end - remaining.start;
                }
                continue;
            }
            self.page.skipped += scan.deleted;
            if self.is_tail && (is_available || scan.scanned > 0) {
                self.page.skipped += remaining.end - remaining.start;
            } else {
                self.cursor.positions[slot] = Some(Offset(remaining.start));
                self.page.is_at_end &= remaining.is_empty() || !is_available;
            }
        }
        if self.is_backward() {
            self.taken.reverse();
        }
        self.is_latest = false;
        let has_result = !self.taken.is_empty() || self.page.skipped > 0;
        has_result || self.is_before || !self.page.is_at_end || self.read_bytes >= SCAN_BYTES_MAX
    }

    /// Moves `older` from the starts of this round's ranges to where a backward scan has got.
    /// Returns `None` if no record is before it.
    fn encode_older(&self, mut older: Cursor) -> Option<String> {
        let mut has_older = false;
        for (slot, position) in older.positions.iter_mut().enumerate() {
            match self.partitions.get(&slot).filter(|_| self.is_backward()) {
                Some(scan) => {
                    *position = Some(Offset(scan.remaining().end));
                    has_older |= !scan.remaining().is_empty();
                }
                None => has_older |= position.is_some_and(|it| it > Offset::ZERO),
            }
        }
        has_older.then(|| older.encode())
    }

    /// Returns the response, with the mapping rules of `state` at the wall-clock time `now_ms`.
    pub(super) fn finish(mut self, state: &MetadataState, now_ms: i64) -> RecordPage {
        let render = |(key, record)| self.renderer.render((state, now_ms), key, &record);
        let unavailable = self.unavailable.iter();
        RecordPage {
            records: self.taken.into_iter().map(render).collect(),
            cursor: self.cursor.encode(),
            unavailable_partitions: unavailable
                .map(|it| self.cursor.partition_at(*it))
                .collect(),
            ..self.page
        }
    }
}

//! Scans a range of one partition in either direction. It decides what to read, and does no I/O.
//!
//! A log can only be read forward. A backward scan therefore reads windows of offsets that end
//! where the previous one started, and sizes each by the bytes per offset of the previous one.

use std::collections::VecDeque;
use std::ops::Range;

use highwater_broker::access::Records;
use highwater_protocol_peer::SeekResult;
use highwater_record::FrameView;
use highwater_types::{Offset, TopicIdPartition};

use super::record_view::{Filter, StoredRecord};

/// The bounds on the size of one read, apart from a first batch that is larger.
const READ_BYTES_MIN: u64 = 16 << 10;
const READ_BYTES_MAX: u64 = 1 << 20;

/// A window is narrowed if its rest is estimated at more than this many bytes.
const WINDOW_BYTES_MAX: u64 = 4 << 20;

/// By this factor reads and windows grow.
const GROWTH: u64 = 4;

/// One partition's part of a request.
pub(super) struct PartitionScan {
    pub(super) key: TopicIdPartition,
    /// The offsets that are not examined yet.
    unread: Range<u64>,
    /// The matching records that were not taken yet, in the order of the scan.
    found: VecDeque<StoredRecord>,
    /// An estimate of the next timestamp in `unread`.
    timestamp: Option<i64>,
    read_bytes: u64,
    /// Present in a backward scan.
    window: Option<Window>,
    /// How many records were examined.
    pub(super) scanned: u64,
    /// How many offsets were deleted before they were read.
    pub(super) deleted: u64,
}

/// The last offsets of [`PartitionScan::unread`], which are being read.
struct Window {
    /// The offsets that are examined so far.
    read: Range<u64>,
    /// The size of their records.
    bytes: u64,
    /// The timestamp of the first of them.
    timestamp: Option<i64>,
    /// The last matching records, oldest first.
    found: VecDeque<StoredRecord>,
}

impl Window {
    /// The last `len` offsets of `unread`.
    fn new(unread: &Range<u64>, len: u64) -> Self {
        let start = unread.end.saturating_sub(len.max(1)).max(unread.start);
        Self {
            read: start..start,
            bytes: 0,
            timestamp: None,
            found: VecDeque::new(),
        }
    }
}

impl PartitionScan {
    pub(super) fn new(key: TopicIdPartition, range: SeekResult, is_backward: bool) -> Self {
        let unread = range.offset.0..range.end.0.max(range.offset.0);
        Self {
            key,
            window: is_backward.then(|| Window::new(&unread, 1)),
            unread,
            found: VecDeque::new(),
            timestamp: range.timestamp,
            read_bytes: READ_BYTES_MIN,
            scanned: 0,
            deleted: 0,
        }
    }

    /// The offsets that were neither taken nor ruled out by the filter.
    pub(super) fn remaining(&self) -> Range<u64> {
        match (self.found.front(), &self.window) {
            (None, _) => self.unread.clone(),
            (Some(next), None) => next.offset.0..self.unread.end,
            (Some(next), Some(_)) => self.unread.start..next.offset.0 + 1,
        }
    }

    /// The next matching record, if it is known without a read.
    pub(super) fn peek(&self) -> Option<&StoredRecord> {
        self.found.front()
    }

    pub(super) fn take(&mut self) -> Option<StoredRecord> {
        self.found.pop_front()
    }

    /// The timestamp of the next matching record, or an estimate of it.
    pub(super) fn timestamp(&self) -> Option<i64> {
        self.peek().map(|it| it.timestamp).or(self.timestamp)
    }

    /// The offset and the size in bytes of the next read.
    pub(super) fn next_read(&self) -> (Offset, u32) {
        let from = (self.window.as_ref()).map_or(self.unread.start, |it| it.read.end);
        (Offset(from), self.read_bytes as u32)
    }

    /// Continues at `start`, the log start offset, which has passed [`PartitionScan::next_read`].
    pub(super) fn skip_deleted(&mut self, start: Offset) {
        let start = start.0.min(self.unread.end);
        self.deleted += start - self.unread.start;
        self.unread.start = start;
        if let Some(window) = &mut self.window {
            *window = Window::new(&self.unread, 1);
        }
    }

    /// Examines the result of [`PartitionScan::next_read`], which ends after its first offset.
    /// Keeps at most `wanted` records, with `value_bytes_max` of each value.
    pub(super) fn examine(
        &mut self,
        records: &Records,
        filter: &mut Filter,
        wanted: usize,
        value_bytes_max: usize,
    ) {
        assert!(
            self.found.is_empty(),
            "found records are taken before the next read"
        );
        let frames = StoredRecord::frames(records, self.key);
        let range = self.unread.clone();
        let frames = frames.filter(|(frame, ..)| range.contains(&frame.offset.0));
        let (end, mut matches) = (records.end().0.min(range.end), VecDeque::new());
        let Some(window) = &mut self.window else {
            self.unread.start = end;
            for (frame, bytes, producer) in frames {
                if self.found.len() == wanted {
                    self.unread.start = frame.offset.0;
                    break;
                }
                (self.scanned, self.timestamp) = (self.scanned + 1, Some(frame.timestamp));
                if filter.matches(&frame) {
                    self.found.push_back(StoredRecord::new(
                        &frame,
                        bytes,
                        producer,
                        value_bytes_max,
                    ));
                }
            }
            self.read_bytes = (self.read_bytes * GROWTH).min(READ_BYTES_MAX);
            return;
        };
        for found @ (FrameView { offset, .. }, bytes, _) in frames {
            // The first batch may start before the window.
            window.read.start = window.read.start.min(offset.0);
            window.timestamp.get_or_insert(found.0.timestamp);
            window.bytes += bytes.len() as u64;
            self.scanned += 1;
            if filter.matches(&found.0) {
                matches.push_back(found);
                matches.drain(..matches.len().saturating_sub(wanted));
            }
        }
        let copy =
            |(frame, bytes, producer)| StoredRecord::new(&frame, bytes, producer, value_bytes_max);
        window.found.extend(matches.into_iter().map(copy));
        (window.found).drain(..window.found.len().saturating_sub(wanted));
        window.read.end = end;
        self.advance_window(wanted);
    }

    /// Continues in the window, or replaces it by an earlier or a narrower one.
    fn advance_window(&mut self, wanted: usize) {
        let window = self.window.as_mut().expect("the scan is backward");
        let (len, bytes) = (window.read.end - window.read.start, window.bytes);
        let bytes_of = |offsets: u64| bytes.saturating_mul(offsets) / len;
        let left = self.unread.end - window.read.end;
        let next_len = if left == 0 {
            self.unread.end = if window.found.len() == wanted {
                window.found[0].offset.0
            } else {
                window.read.start
            };
            self.timestamp = window.timestamp.or(self.timestamp);
            self.found.extend(window.found.drain(..).rev());
            let fitting = READ_BYTES_MAX.saturating_mul(len) / bytes.max(1);
            fitting.min(len.saturating_mul(GROWTH))
        } else if bytes_of(left) > WINDOW_BYTES_MAX {
            self.read_bytes = READ_BYTES_MIN;
            return *window = Window::new(&self.unread, left / 2);
        } else {
            return self.read_bytes = READ_BYTES_MAX;
        };
        self.read_bytes = bytes_of(next_len).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        *window = Window::new(&self.unread, next_len);
    }
}

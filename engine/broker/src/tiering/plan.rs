//! Decides what a leader uploads, what expires, and which segments it deletes from disk.

use std::ops::Range;

use highwater_log::SegmentInfo;
use highwater_types::{Extent, Offset, RemoteLog};

/// The records of the active segment are uploaded once they have about this size. That spreads the
/// uploads of a large segment over time, and finds its bytes in the page cache.
const UPLOAD_BYTES_MIN: u64 = 16 << 20;

/// A snapshot of a leader's log.
pub(super) struct LocalLog {
    pub(super) start: Offset,
    /// The records below this offset are fsynced, and their transactions are decided.
    pub(super) stable_end: Offset,
    /// Oldest first; not empty.
    pub(super) segments: Vec<SegmentInfo>,
}

impl LocalLog {
    /// The offsets that are due for upload. They are in one segment, so that the tier expires in steps
    /// no larger than those of an untiered log.
    pub(super) fn next_upload(&self, tier: &RemoteLog) -> Option<Range<Offset>> {
        let from = tier.end.max(self.start);
        let segment = self.segments.iter().find(|it| it.end > from)?;
        let offsets = from..segment.end.min(self.stable_end);
        let is_due = segment.sealed && segment.end <= self.stable_end
            || self.size_of(offsets.clone()) >= UPLOAD_BYTES_MIN;
        is_due.then_some(offsets)
    }

    /// The size of `offsets` on disk, assuming that the records of a segment have equal sizes.
    pub(super) fn size_of(&self, offsets: Range<Offset>) -> u64 {
        let share = |it: &SegmentInfo| {
            let count = offsets
                .end
                .min(it.end)
                .0
                .saturating_sub(offsets.start.max(it.start).0);
            (u128::from(size(it)) * u128::from(count) / u128::from(it.end.since(it.start).max(1)))
                as u64
        };
        self.segments.iter().map(share).sum()
    }

    /// The size of the whole segments from `offset` on. An estimate could make retention delete too much.
    pub(super) fn size_from(&self, offset: Offset) -> u64 {
        self.segments
            .iter()
            .filter(|it| it.start >= offset)
            .map(size)
            .sum()
    }

    /// The start of the newest segment from which on the log has at least `bytes`.
    pub(super) fn start_keeping(&self, bytes: u64) -> Offset {
        let mut kept = 0;
        let first = self.segments.iter().rfind(|it| {
            kept += size(it);
            kept >= bytes
        });
        first.map_or(self.start, |it| it.start)
    }
}

fn size(segment: &SegmentInfo) -> u64 {
    segment.packed_bytes.unwrap_or(segment.bytes)
}

/// `retention.ms` and `retention.bytes`, for the chunks of one tier.
pub(super) struct Expiry {
    /// Chunks with only older timestamps expire.
    pub(super) before_ms: Option<i64>,
    /// `retention.bytes`, less the local bytes after the tier.
    pub(super) size_max: Option<u64>,
}

impl Expiry {
    /// Whether the oldest `chunk` expires, if the later ones have the size `rest`.
    pub(super) fn is_due(&self, chunk: &Extent, rest: u64) -> bool {
        self.before_ms.is_some_and(|it| chunk.max_timestamp < it)
            || self.size_max.is_some_and(|it| rest >= it)
    }

    /// Whether `tier` lists a chunk that has expired or was deleted.
    pub(super) fn affects(&self, tier: &RemoteLog) -> bool {
        tier.oldest.is_some_and(|it| {
            it.end <= tier.start || self.is_due(&it, tier.size().saturating_sub(it.size))
        })
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::SegmentNo;

    use super::*;

    /// Segments of 100 records of 1 MiB.
    fn local(stable_end: u64) -> LocalLog {
        let segment = |no: u64| SegmentInfo {
            no: SegmentNo(no),
            start: Offset(no * 100),
            end: Offset(no * 100 + 100),
            bytes: 100 << 20,
            packed_bytes: None,
            created_ms: 0,
            sealed: no < 2,
            broken: false,
        };
        LocalLog {
            start: Offset(10),
            stable_end: Offset(stable_end),
            segments: (0..3).map(segment).collect(),
        }
    }

    #[test]
    fn an_upload_is_the_stable_rest_of_a_sealed_segment_or_a_full_chunk() {
        for (tier_end, stable_end, expected) in [
            (0, 300, Some(10..100)),
            (195, 300, Some(195..200)),
            (195, 199, None),
            (200, 215, None),
            (200, 216, Some(200..216)),
            (250, 10, None),
            (300, 300, None),
        ] {
            let tier = RemoteLog {
                end: Offset(tier_end),
                ..RemoteLog::default()
            };
            let upload = local(stable_end).next_upload(&tier);
            assert_eq!(
                upload.map(|it| it.start.0..it.end.0),
                expected,
                "{tier_end}, {stable_end}"
            );
        }
    }

    #[test]
    fn local_retention_keeps_at_least_its_size() {
        let starts = [0, 100, 101, 301].map(|mib| local(300).start_keeping(mib << 20).0);
        assert_eq!(starts, [200, 200, 100, 10]);
    }
}

//! Decides what a leader uploads.

use std::ops::Range;

use highwater_log::SegmentInfo;
use highwater_types::{Offset, RemoteLog};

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
        let segment = self.segments.iter().find(|segment| segment.end > from)?;
        let offsets = from..segment.end.min(self.stable_end);
        let is_due = segment.sealed && segment.end <= self.stable_end
            || self.size_of(offsets.clone()) >= UPLOAD_BYTES_MIN;
        is_due.then_some(offsets)
    }

    /// The size of `offsets` on disk, assuming that the records of a segment have equal sizes.
    pub(super) fn size_of(&self, offsets: Range<Offset>) -> u64 {
        let share = |segment: &SegmentInfo| {
            let count = offsets
                .end
                .min(segment.end)
                .0
                .saturating_sub(offsets.start.max(segment.start).0);
            (u128::from(size(segment)) * u128::from(count)
                / u128::from(segment.end.since(segment.start).max(1))) as u64
        };
        self.segments.iter().map(share).sum()
    }
}

fn size(segment: &SegmentInfo) -> u64 {
    segment.packed_bytes.unwrap_or(segment.bytes)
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
            sealed: no < 2,
            ..SegmentInfo::default()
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
                upload.map(|upload| upload.start.0..upload.end.0),
                expected,
                "{tier_end}, {stable_end}"
            );
        }
    }
}

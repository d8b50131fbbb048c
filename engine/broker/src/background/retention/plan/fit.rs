//! Decides whether the limits in bytes of a broker's replicas fit on its disk (ADR 53).
//!
//! Retention deletes whole segments and keeps at least the limit, so a log needs its limit plus one
//! segment. Where `segment.bytes` would not leave room for that, segments roll earlier.

use highwater_log::SegmentInfo;

/// From this many counted bytes on, a log shows how much disk space they take.
const SAMPLE_BYTES_MIN: u64 = 64 << 10;
/// Below this size, a segment costs more in files and fsyncs than it saves.
const SEGMENT_BYTES_MIN: u64 = 256 << 10;
/// Early rolls give a log at its limit at most this many segments.
const SEGMENTS_MAX: u64 = 128;
/// If the limits do not fit, a log still exceeds its own by only this part of it.
const SEGMENTS_PER_LIMIT: u64 = 8;

/// The disk space that a log with `segments` needs for the records within its limit of `bytes_max`. Packed
/// segments count with no more than their files, so only those that stay plain take more than they count.
pub(crate) fn disk_bytes_at_limit(segments: &[SegmentInfo], bytes_max: u64) -> u64 {
    let measured = || {
        segments
            .iter()
            .filter(|segment| segment.retention_bytes > 0)
    };
    let counted: u64 = measured().map(|segment| segment.retention_bytes).sum();
    // The headers of a nearly empty log are no sample.
    if counted < SAMPLE_BYTES_MIN {
        return bytes_max;
    }
    let on_disk: u64 = measured().map(least_disk_bytes).sum();
    let scaled = u128::from(bytes_max) * u128::from(on_disk) / u128::from(counted);
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

/// By how much a log with `segments` exceeds its limit until its largest one is deleted.
pub(crate) fn excess_bytes(segments: &[SegmentInfo]) -> u64 {
    segments.iter().map(least_disk_bytes).max().unwrap_or(0)
}

/// The size at which the active segment of a log with the limit `bytes_max` rolls, if `log_count` logs
/// share the `spare_bytes` that their limits leave. They get half, because a roll comes late.
pub(crate) fn segment_bytes_max(bytes_max: u64, spare_bytes: u64, log_count: u64) -> u64 {
    let share = match spare_bytes {
        0 => bytes_max / SEGMENTS_PER_LIMIT,
        _ => spare_bytes / 2 / log_count.max(1),
    };
    share.max(bytes_max / SEGMENTS_MAX).max(SEGMENT_BYTES_MIN)
}

/// The size of a segment on a disk that is short of space.
fn least_disk_bytes(segment: &SegmentInfo) -> u64 {
    if segment.may_shrink {
        segment.retention_bytes
    } else {
        segment.packed_bytes.unwrap_or(segment.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_stays_plain_needs_more_than_its_limit() {
        let needed = |may_shrink| {
            let segment = SegmentInfo {
                bytes: 1_800_000,
                retention_bytes: 1_000_000,
                may_shrink,
                ..SegmentInfo::default()
            };
            disk_bytes_at_limit(&[segment], 5_000_000)
        };
        assert_eq!([true, false].map(needed), [5_000_000, 9_000_000]);
    }

    #[test]
    fn segments_share_the_spare_space_or_else_follow_their_limit() {
        let sizes =
            [1 << 40, 80 << 20, 1, 0].map(|spare| segment_bytes_max(64 << 20, spare, 10) >> 10);
        assert_eq!(sizes, [(1 << 29) / 10, 4 << 10, 512, 8 << 10]);
    }
}

//! Decides which records of a partition are deleted, on disk and in its tier.

pub(super) mod backlog;
pub(super) mod budget;
pub(super) mod fit;
pub(super) mod usage;

use highwater_log::SegmentInfo;
use highwater_types::{Extent, Offset, RemoteLog, plant};

use super::age_limit::AgeLimit;
use crate::base::known_readers::Awaited;

/// A leader's log and its limits. An offset of 0 deletes nothing.
#[derive(Debug, Default)]
pub(crate) struct Input {
    /// The local log start offset.
    pub(crate) start: Offset,
    /// Oldest first; not empty.
    pub(crate) segments: Vec<SegmentInfo>,
    /// `retention.bytes`, if it is checked now.
    pub(crate) bytes_max: Option<u64>,
    /// `retention.ms`, if it is checked now.
    pub(crate) age_limit: Option<AgeLimit>,
    /// The end of the segments that exceed `retention.ms`.
    pub(crate) expired_end: Offset,
    /// The end of the segments that do not fit into the retention budget.
    pub(crate) over_budget_end: Offset,
    /// A front end needs the records from this offset on.
    pub(crate) needed_from: Offset,
    /// What the default limits keep for known readers.
    pub(crate) awaited: Awaited,
    /// Set if the partition has or gets tiered records.
    pub(crate) tier: Option<TierInput>,
}

#[derive(Debug, Default)]
pub(crate) struct TierInput {
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// `local.retention.bytes`.
    pub(crate) local_bytes_max: Option<u64>,
    /// The end of the segments that exceed `local.retention.ms`.
    pub(crate) locally_expired_end: Offset,
}

/// Why segments are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Budget,
    Size,
    Time,
    /// Their records are in the tier, or have expired there.
    Tiered,
}

pub(crate) struct Plan {
    /// The new local log start offset, which is the end of a segment.
    pub(crate) delete_before: Option<(Offset, Cause)>,
    /// More could be deleted if a front end did not need it.
    pub(crate) awaits_frontend: bool,
    pub(crate) tier: Expiry,
}

/// Applies all limits. The partition then deletes only what is committed.
pub(crate) fn plan(input: &Input) -> Plan {
    let (segments, awaited) = (&input.segments, input.awaited);
    let mut wanted = (
        input.over_budget_end.min(awaited.despite_budget),
        Cause::Budget,
    )
        .max((end_over_size(segments, input.bytes_max), Cause::Size))
        .max((input.expired_end.min(awaited.despite_age), Cause::Time));
    plant!("retention-bytes-off-by-one" =>
        if wanted.1 == Cause::Size { wanted.0 = one_segment_further(input, wanted.0) });
    plant!("retention-ms-off-by-one" =>
        if wanted.1 == Cause::Time { wanted.0 = one_segment_further(input, wanted.0) });
    let mut untiered_bytes = 0;
    if let Some(tier) = &input.tier {
        let local = end_over_size(segments, tier.local_bytes_max)
            .max(tier.locally_expired_end)
            .max(tier.start)
            .min(segments[segments.len() - 1].start);
        wanted = (wanted.0.max(local).min(tier.end), Cause::Tiered);
        // An estimate for a partly uploaded segment could make the tier lose too much.
        let from = tier.end;
        plant!("tier-bytes-counted-twice" => let from = input.start);
        let untiered = segments.iter().filter(|segment| segment.start >= from);
        untiered_bytes = untiered.map(|segment| segment.retention_bytes).sum();
    }
    let (end, cause) = wanted;
    let last = segments
        .iter()
        .rfind(|segment| segment.end <= end.min(input.needed_from));
    Plan {
        delete_before: last
            .filter(|segment| segment.end > input.start)
            .map(|segment| (segment.end, cause)),
        awaits_frontend: input.needed_from.max(input.start) < end,
        tier: Expiry {
            age_limit: input.age_limit.clone(),
            awaited_from: awaited.despite_age,
            size_max: input
                .bytes_max
                .map(|bytes_max| bytes_max.saturating_sub(untiered_bytes)),
        },
    }
}

/// The end of the newest segment after which the log still has `bytes_max` bytes.
fn end_over_size(segments: &[SegmentInfo], bytes_max: Option<u64>) -> Offset {
    let mut kept = 0;
    let last = segments.iter().rfind(|segment| {
        let is_over = bytes_max.is_some_and(|max| kept >= max);
        let bytes = segment.retention_bytes;
        plant!("retention-counts-plain-bytes" => let bytes = segment.packed_bytes.unwrap_or(segment.bytes));
        kept += bytes;
        is_over
    });
    last.map_or(Offset::ZERO, |segment| segment.end)
}

/// `retention.ms` and `retention.bytes`, for the chunks of one tier.
pub(crate) struct Expiry {
    age_limit: Option<AgeLimit>,
    /// The age limit keeps the records from this offset on.
    awaited_from: Offset,
    /// `retention.bytes`, less the local bytes after the tier.
    size_max: Option<u64>,
}

impl Expiry {
    /// Whether the oldest `chunk` expires, if the later ones have the size `rest`.
    pub(crate) fn is_due(&self, chunk: &Extent, rest: u64) -> bool {
        self.age_limit
            .as_ref()
            .filter(|_| chunk.end <= self.awaited_from)
            .is_some_and(|limit| limit.is_chunk_expired(chunk.max_timestamp))
            || self.size_max.is_some_and(|size_max| rest >= size_max)
    }

    /// Whether `tier` lists a chunk that has expired or was deleted.
    pub(crate) fn affects(&self, tier: &RemoteLog) -> bool {
        tier.oldest.is_some_and(|oldest| {
            oldest.end <= tier.start
                || self.is_due(&oldest, tier.size().saturating_sub(oldest.size))
        })
    }
}

/// Planted bugs: if retention deletes anything, up to `end`, it also deletes the next segment.
#[cfg(debug_assertions)]
fn one_segment_further(input: &Input, end: Offset) -> Offset {
    let next = input.segments.iter().find(|segment| segment.end > end);
    next.filter(|_| end > input.start)
        .map_or(end, |segment| segment.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four plain segments of 10 records, which their producers sent in 100 bytes.
    fn input() -> Input {
        let segment = |no: u64| SegmentInfo {
            start: Offset(no * 10),
            end: Offset(no * 10 + 10),
            bytes: 1_100,
            retention_bytes: 100,
            ..SegmentInfo::default()
        };
        Input {
            segments: (0..4).map(segment).collect(),
            needed_from: Offset::MAX,
            ..Input::default()
        }
    }

    fn start(input: &Input) -> u64 {
        plan(input).delete_before.map_or(0, |(offset, _)| offset.0)
    }

    #[test]
    fn a_log_keeps_at_least_its_limit_in_the_producers_bytes() {
        let starts = [0, 100, 101, 300, 301].map(|max| {
            start(&Input {
                bytes_max: Some(max),
                ..input()
            })
        });
        assert_eq!(starts, [40, 30, 20, 10, 0]);
    }

    #[test]
    fn each_limit_stops_at_the_segment_that_its_readers_await() {
        let starts = [(15, 25), (25, 9), (9, 9), (40, 9)].map(|(budget, age)| {
            start(&Input {
                expired_end: Offset(30),
                over_budget_end: Offset(30),
                awaited: Awaited {
                    despite_budget: Offset(budget),
                    despite_age: Offset(age),
                },
                ..input()
            })
        });
        assert_eq!(starts, [20, 20, 0, 30]);
    }

    #[test]
    fn the_strictest_limit_applies_as_far_as_the_front_ends_allow() {
        let mut input = Input {
            bytes_max: Some(300),
            expired_end: Offset(20),
            over_budget_end: Offset(35),
            ..input()
        };
        assert_eq!(
            plan(&input).delete_before,
            Some((Offset(30), Cause::Budget))
        );
        assert!(!plan(&input).awaits_frontend);
        input.needed_from = Offset(19);
        assert_eq!(start(&input), 10);
        assert!(plan(&input).awaits_frontend);
    }

    #[test]
    fn a_tiered_log_keeps_what_is_not_uploaded_and_counts_it_once() {
        for (end, expected, size_max) in [(0, 0, 600), (25, 20, 900), (40, 30, 1_000)] {
            let tier = TierInput {
                end: Offset(end),
                local_bytes_max: Some(0),
                ..TierInput::default()
            };
            let input = Input {
                bytes_max: Some(1_000),
                tier: Some(tier),
                ..input()
            };
            assert_eq!(start(&input), expected);
            assert_eq!(plan(&input).tier.size_max, Some(size_max));
        }
    }
}

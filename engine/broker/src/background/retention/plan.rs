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
    /// The first chunk, and the size of the later ones.
    pub(crate) oldest: Option<(Extent, u64)>,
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
    /// The default limits delete up to this offset once a front end has copied the unread records; 0
    /// if they do not wait for that.
    pub(crate) copy_before: Offset,
    /// The same for the set limits, and the count of the unread records.
    pub(crate) count_before: Offset,
    pub(crate) tier: Expiry,
}

/// Applies all limits. The partition then deletes only what is committed.
pub(crate) fn plan(input: &Input) -> Plan {
    let (segments, awaited) = (&input.segments, input.awaited);
    let over_size_end = end_over_size(segments, input.bytes_max);
    let mut wanted = (
        input.over_budget_end.min(awaited.despite_budget()),
        Cause::Budget,
    )
        .max((over_size_end.min(awaited.first_uncounted), Cause::Size))
        .max((input.expired_end.min(awaited.despite_age()), Cause::Time));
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
    let tier = Expiry {
        age_limit: input.age_limit.clone(),
        awaited,
        size_max: input
            .bytes_max
            .map(|bytes_max| bytes_max.saturating_sub(untiered_bytes)),
    };
    let (by_default, as_set) = wanted_ends(input, &tier, over_size_end);
    let unless_cleared = |end: Offset, cleared| if end > cleared { end } else { Offset::ZERO };
    let last_end = input.deletable_end(end);
    Plan {
        delete_before: (last_end > Offset::ZERO).then_some((last_end, cause)),
        awaits_frontend: input.needed_from.max(input.start) < end.max(input.default_end()),
        copy_before: unless_cleared(by_default, awaited.first_uncopied),
        count_before: unless_cleared(as_set, awaited.first_uncounted),
        tier,
    }
}

/// How far the default limits and the set ones would delete, if no front end had stored readers.
fn wanted_ends(input: &Input, tier: &Expiry, over_size_end: Offset) -> (Offset, Offset) {
    let awaited = input.awaited;
    let mut by_default = input.deletable_end(input.default_end());
    let mut as_set = input.deletable_end(over_size_end);
    if !awaited.is_age_default {
        as_set = as_set.max(input.deletable_end(input.expired_end));
    }
    if let Some((chunk, rest)) = input.tier.as_ref().and_then(|tier| tier.oldest) {
        let is_old = tier.is_old(&chunk);
        if is_old && awaited.is_age_default && chunk.end <= awaited.first_unsent {
            by_default = by_default.max(chunk.end);
        }
        if is_old && !awaited.is_age_default || tier.is_over_size(rest) {
            as_set = as_set.max(chunk.end);
        }
    }
    (by_default, as_set)
}

impl Input {
    /// The end of the last whole segment below `end` that no front end needs; 0 if there is none.
    fn deletable_end(&self, end: Offset) -> Offset {
        let ends = self.segments.iter().map(|segment| segment.end);
        let last = ends.rev().find(|last| *last <= end.min(self.needed_from));
        last.filter(|last| *last > self.start).unwrap_or_default()
    }

    /// The end of the local records that exceed a default limit, and that no link waits for.
    fn default_end(&self) -> Offset {
        let limits = [
            (self.awaited.is_budget_default, self.over_budget_end),
            (self.awaited.is_age_default, self.expired_end),
        ];
        let ends = limits
            .into_iter()
            .filter_map(|(is_default, end)| is_default.then_some(end));
        ends.max()
            .unwrap_or_default()
            .min(self.awaited.first_unsent)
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
    awaited: Awaited,
    /// `retention.bytes`, less the local bytes after the tier.
    size_max: Option<u64>,
}

impl Expiry {
    /// Whether the oldest `chunk` expires, if the later ones have the size `rest`.
    pub(crate) fn is_due(&self, chunk: &Extent, rest: u64) -> bool {
        self.is_old(chunk) && chunk.end <= self.awaited.despite_age()
            || self.is_over_size(rest) && chunk.end <= self.awaited.first_uncounted
    }

    fn is_old(&self, chunk: &Extent) -> bool {
        let limit = self.age_limit.as_ref();
        limit.is_some_and(|limit| limit.is_chunk_expired(chunk.max_timestamp))
    }

    fn is_over_size(&self, rest: u64) -> bool {
        self.size_max.is_some_and(|size_max| rest >= size_max)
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

    /// The new log start offset, and how far the plan wants a copy and a count.
    fn outcome(awaited: Awaited) -> [u64; 3] {
        let input = Input {
            expired_end: Offset(20),
            over_budget_end: Offset(35),
            awaited,
            ..input()
        };
        let plan = plan(&input);
        [start(&input), plan.copy_before.0, plan.count_before.0]
    }

    #[test]
    fn only_default_limits_stop_at_the_segment_that_a_link_awaits() {
        let outcomes = [(true, true), (true, false), (false, true)].map(|(budget, age)| {
            outcome(Awaited {
                is_budget_default: budget,
                is_age_default: age,
                first_unsent: Offset(15),
                ..Awaited::default()
            })
        });
        assert_eq!(outcomes, [[10, 0, 0], [20, 0, 0], [30, 0, 0]]);
    }

    #[test]
    fn default_limits_wait_for_a_copy_of_whole_segments_that_no_link_awaits() {
        let outcomes = [(0, 99), (29, 99), (30, 99), (0, 25)].map(|(copied, sent)| {
            outcome(Awaited {
                is_budget_default: true,
                is_age_default: true,
                first_unsent: Offset(sent),
                first_uncopied: Offset(copied),
                first_uncounted: Offset::ZERO,
            })
        });
        assert_eq!(outcomes, [[0, 30, 0], [20, 30, 0], [30, 0, 0], [0, 20, 0]]);
    }

    #[test]
    fn a_set_age_waits_for_a_count_and_not_for_a_copy() {
        let outcomes = [0, 20].map(|counted| {
            outcome(Awaited {
                is_budget_default: true,
                first_uncopied: Offset::ZERO,
                first_uncounted: Offset(counted),
                ..Awaited::default()
            })
        });
        assert_eq!(outcomes, [[0, 30, 20], [20, 30, 0]]);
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

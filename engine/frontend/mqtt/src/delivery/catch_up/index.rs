//! An index from topic names to offsets, over the parts of the log that sessions catch up on.
//!
//! Devices publish in turn, so every part of the log holds every topic name, and each returning
//! session would read all of it. Instead they share one scan, which fills this index.

use std::collections::BTreeMap;
use std::ops::Bound;

use highwater_protocol_mqtt::topic;
use highwater_types::{Offset, TopicIdPartition};

use crate::filter::{Candidate, next_candidate};

/// Above this size, the spans that were used least recently are dropped.
const BYTES_MAX: usize = 128 << 20;

/// A span of this size is not extended. A record takes 4 to 8 bytes.
const SPAN_BYTES_MAX: usize = BYTES_MAX / 2;

/// The memory of a topic name in a span, without its text and offsets.
const NAME_BYTES: usize = 96;

/// A new span starts at a multiple of this, so that sessions at similar offsets share it.
const ALIGNMENT: u64 = 4_096;

/// A lookup gives up after visiting this many names: reading the log is cheaper for such filters.
const VISITED_MAX: usize = 16_384;

/// A lookup returns at most this many offsets.
const FOUND_MAX: usize = 1_024;

/// The indexed offset ranges of a core.
#[derive(Debug, Default)]
pub(super) struct TopicIndex {
    /// By partition and first offset. They do not overlap.
    spans: BTreeMap<(TopicIdPartition, Offset), Span>,
    bytes: usize,
    /// Counts the uses of spans.
    clock: u64,
}

#[derive(Debug, Default)]
struct Span {
    end: Offset,
    /// The offsets of each name, relative to the span's first offset and ascending.
    names: BTreeMap<Box<str>, Vec<u32>>,
    bytes: usize,
    used: u64,
}

/// The result of [`TopicIndex::find`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The offsets of all matching records below the second field, ascending.
    Offsets(Vec<Offset>, Offset),
    /// The filters match too many names.
    TooWide,
}

impl TopicIndex {
    pub(super) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The first offset and the end of the last span that starts at or before `offset`.
    fn span_before(&self, partition: TopicIdPartition, offset: Offset) -> Option<(Offset, &Span)> {
        let ((_, first), span) = self
            .spans
            .range((partition, Offset::ZERO)..=(partition, offset))
            .next_back()?;
        Some((*first, span))
    }

    pub(super) fn covers(&self, partition: TopicIdPartition, offset: Offset) -> bool {
        self.span_before(partition, offset)
            .is_some_and(|(_, span)| offset < span.end)
    }

    /// The offsets to scan so that `offset`, which is not covered, will be: from the first up to
    /// the second at most.
    pub(super) fn gap(&self, partition: TopicIdPartition, offset: Offset) -> (Offset, Offset) {
        let aligned = Offset(offset.0 - offset.0 % ALIGNMENT);
        let from = self
            .span_before(partition, offset)
            .map_or(aligned, |(_, span)| span.end.max(aligned));
        let next = self
            .spans
            .range((partition, offset)..=(partition, Offset::MAX))
            .next();
        (from, next.map_or(Offset::MAX, |((_, first), _)| *first))
    }

    /// Adds the `records` of the offsets `[from, end)`, which are in a [`TopicIndex::gap`].
    pub(super) fn add<'a>(
        &mut self,
        partition: TopicIdPartition,
        (from, end): (Offset, Offset),
        records: impl Iterator<Item = (Offset, &'a str)>,
    ) {
        let fits = |first: Offset| end.since(first) <= u64::from(u32::MAX);
        let open = self.span_before(partition, from);
        let open = open.filter(|(first, span)| {
            span.end == from && span.bytes < SPAN_BYTES_MAX && fits(*first)
        });
        let first = open.map_or(from, |(first, _)| first);
        if from >= end || !fits(first) {
            return;
        }
        let span = self.spans.entry((partition, first)).or_default();
        let mut added = NAME_BYTES * usize::from(span.bytes == 0);
        for (offset, name) in records {
            let relative = offset.since(first) as u32;
            let Some(offsets) = span.names.get_mut(name) else {
                added += NAME_BYTES + name.len();
                span.names.insert(name.into(), vec![relative]);
                continue;
            };
            let before = offsets.capacity();
            offsets.push(relative);
            added += (offsets.capacity() - before) * size_of::<u32>();
        }
        self.clock += 1;
        (span.end, span.used) = (end, self.clock);
        span.bytes += added;
        self.bytes += added;
        while self.bytes > BYTES_MAX {
            let oldest = self
                .spans
                .iter()
                .min_by_key(|(_, span)| span.used)
                .map(|(key, _)| *key);
            let dropped = oldest.and_then(|key| self.spans.remove(&key));
            self.bytes -= dropped.expect("the bytes belong to a span").bytes;
        }
    }

    /// Finds the next records in `[from, limit)` that match one of `filters`. Returns `None` if
    /// `from` is not covered.
    pub(super) fn find<'f>(
        &mut self,
        partition: TopicIdPartition,
        (from, limit): (Offset, Offset),
        filters: impl Iterator<Item = &'f str>,
    ) -> Option<Found> {
        let (first, _) = self
            .span_before(partition, from)
            .filter(|(_, span)| from < span.end)?;
        let span = self.spans.get_mut(&(partition, first))?;
        self.clock += 1;
        span.used = self.clock;
        let (from, mut limit) = (
            from.since(first) as u32,
            limit.min(span.end).since(first) as u32,
        );
        let (mut found, mut budget) = (Vec::new(), VISITED_MAX);
        for filter in filters {
            let collect = |offsets: &[u32]| {
                let later = &offsets[offsets.partition_point(|it| *it < from)..];
                found.extend(
                    later
                        .iter()
                        .take(FOUND_MAX + 1)
                        .take_while(|it| **it < limit),
                );
                if found.len() > 4 * FOUND_MAX {
                    keep_first(&mut found, &mut limit);
                }
            };
            if span.visit(filter, &mut budget, collect).is_none() {
                return Some(Found::TooWide);
            }
        }
        keep_first(&mut found, &mut limit);
        let absolute = |relative: u32| first.plus(relative.into());
        Some(Found::Offsets(
            found.into_iter().map(absolute).collect(),
            absolute(limit),
        ))
    }
}

/// Sorts `found`, keeps the first [`FOUND_MAX`], and lowers `limit` to the first that is dropped.
fn keep_first(found: &mut Vec<u32>, limit: &mut u32) {
    found.sort_unstable();
    found.dedup();
    if let Some(next) = found.get(FOUND_MAX) {
        *limit = *next;
        found.truncate(FOUND_MAX);
    }
}

impl Span {
    /// Passes the offsets of each name that matches `filter` to `each`. Returns `None` if that
    /// takes more than `budget` steps.
    fn visit(&self, filter: &str, budget: &mut usize, mut each: impl FnMut(&[u32])) -> Option<()> {
        let mut from = String::new();
        'seek: loop {
            for (name, offsets) in self
                .names
                .range::<str, _>((Bound::Included(&*from), Bound::Unbounded))
            {
                *budget = budget.checked_sub(1)?;
                if topic::matches(filter, name) {
                    each(offsets);
                    continue;
                }
                match next_candidate(filter, name) {
                    Candidate::Next => {}
                    Candidate::From(name) => {
                        from = name;
                        continue 'seek;
                    }
                    Candidate::None => break,
                }
            }
            return Some(());
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;
    use crate::delivery::trie::tests::all;

    const PARTITION: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 0);

    fn index_of(names: &[String]) -> TopicIndex {
        let (mut index, end) = (TopicIndex::default(), Offset(names.len() as u64));
        let records = (0..).map(Offset).zip(names.iter().map(String::as_str));
        index.add(PARTITION, (Offset::ZERO, end), records);
        index
    }

    /// The offsets of all lookups; `None` if the filters are too wide.
    fn find(index: &mut TopicIndex, filters: &[&str]) -> Option<Vec<u64>> {
        let (mut all, mut from) = (Vec::new(), Offset::ZERO);
        while let Some(found) = index.find(PARTITION, (from, Offset::MAX), filters.iter().copied())
        {
            let Found::Offsets(offsets, next) = found else {
                return None;
            };
            all.extend(offsets.iter().map(|offset| offset.0));
            from = next;
        }
        Some(all)
    }

    #[test]
    fn every_filter_finds_exactly_its_names() {
        let names = all(&["a", "a!", "a0", "b", "$a", ""]);
        let mut index = index_of(&names);
        for filter in all(&["a", "a!", "b", "$a", "", "+", "#"])
            .iter()
            .filter(|it| topic::is_valid_filter(it))
        {
            let expected = (0..)
                .zip(&names)
                .filter(|(_, name)| topic::matches(filter, name));
            assert_eq!(
                find(&mut index, &[filter]),
                Some(expected.map(|(at, _)| at).collect()),
                "{filter}"
            );
        }
    }

    #[test]
    fn lookups_return_each_offset_once_and_in_order_for_overlapping_filters() {
        let names: Vec<String> = (0..30_000).map(|at| format!("d/{}", at % 10)).collect();
        let mut index = index_of(&names);
        assert_eq!(
            find(&mut index, &["d/+", "d/3"]),
            Some((0..30_000).collect())
        );
        assert_eq!(
            find(&mut index, &["d/3"]),
            Some((3..30_000).step_by(10).collect())
        );
    }

    #[test]
    fn a_narrow_filter_skips_the_other_devices_and_a_wide_one_gives_up() {
        let names: Vec<String> = (0..40_000)
            .map(|at| format!("site{}/dev{}/t", at % 2, at / 2))
            .collect();
        let mut index = index_of(&names);
        assert_eq!(find(&mut index, &["+/dev7/#"]), Some(vec![14, 15]));
        assert_eq!(find(&mut index, &["+/+/t"]), None);
    }

    #[test]
    fn a_gap_lies_between_the_spans_and_extends_the_one_before_it() {
        let mut index = TopicIndex::default();
        let mut add =
            |from, end| index.add(PARTITION, (Offset(from), Offset(end)), std::iter::empty());
        add(0, 10);
        add(10, 20);
        add(9_000, 9_001);
        assert_eq!(index.spans.len(), 2);
        assert_eq!(
            index.gap(PARTITION, Offset(30)),
            (Offset(20), Offset(9_000))
        );
        assert_eq!(
            index.gap(PARTITION, Offset(5_000)),
            (Offset(4_096), Offset(9_000))
        );
    }
}

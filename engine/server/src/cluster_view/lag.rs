//! Computes consumer lag from committed offsets and the reports of partition leaders.

use highwater_metadata::{MetadataState, Topic};
use highwater_types::{Offset, TopicIdPartition};

use super::request::{Queries, Replicas, Request};
use crate::peer::{GroupReport, ReplicaReport};

/// The lag in one or more partitions. A value is `None` if it is unknown for any of them.
#[derive(Clone, Copy, Default)]
pub(super) struct Lag {
    /// The sum of [`record_count`].
    pub records: Option<u64>,
    /// How many of `records` are below the log start offset.
    pub deleted: Option<u64>,
    /// Whether a partition of a topic is not counted, because it has no committed offset.
    pub is_partial: bool,
    /// The age of the oldest first uncommitted record, in seconds.
    pub seconds: Option<f64>,
}

impl Lag {
    /// The lag at the offset `committed` of the partition that `leader` reports on.
    pub fn at(
        leader: Option<&ReplicaReport>,
        committed: Offset,
        complete_count: Option<u64>,
        now_ms: i64,
    ) -> Self {
        let Some(leader) = leader else {
            return Self::default();
        };
        let timestamps = &leader.timestamps;
        let found = timestamps.binary_search_by_key(&committed, |(offset, _)| *offset);
        let age_ms = found.ok().and_then(|at| match timestamps[at].1 {
            None => Some(0),
            // The producer set no timestamp.
            Some(..0) => None,
            Some(timestamp) => Some(now_ms.saturating_sub(timestamp).max(0)),
        });
        let records = record_count(leader, committed, complete_count);
        Self {
            records: Some(records),
            deleted: Some(records.saturating_sub(leader.high_watermark.since(leader.log_start))),
            is_partial: false,
            seconds: age_ms.map(|ms| ms as f64 / 1e3),
        }
    }

    /// The lag of `group`, which has committed `offsets` in `topic`.
    pub fn in_topic(
        request: &Request<'_>,
        group: &str,
        topic: &Topic,
        offsets: &[(u32, Offset)],
        replicas: &Replicas,
        now_ms: i64,
    ) -> Self {
        let lags = offsets.iter().map(|&(index, committed)| {
            let leader = topic
                .partitions
                .get(index as usize)
                .and_then(|it| it.leader);
            let key = TopicIdPartition::new(topic.id, index);
            Self::at(
                replicas.led(leader, key),
                committed,
                request.complete_count(group, key),
                now_ms,
            )
        });
        Self {
            is_partial: offsets.len() < topic.partitions.len(),
            ..lags.reduce(Self::plus).unwrap_or_default()
        }
    }

    pub fn plus(self, other: Self) -> Self {
        let sum = |a: Option<u64>, b: Option<u64>| Some(a?.saturating_add(b?));
        Self {
            records: sum(self.records, other.records),
            deleted: sum(self.deleted, other.deleted),
            is_partial: self.is_partial || other.is_partial,
            seconds: self.seconds.zip(other.seconds).map(|(a, b)| a.max(b)),
        }
    }
}

/// The high watermark minus `committed`. A share group has a `complete_count`, and its lag excludes
/// those offsets and the deleted ones. If there are both, the result is an upper bound.
pub(super) fn record_count(
    leader: &ReplicaReport,
    committed: Offset,
    complete_count: Option<u64>,
) -> u64 {
    let since = |offset| leader.high_watermark.since(offset);
    match complete_count {
        Some(count) => since(committed)
            .saturating_sub(count)
            .min(since(leader.log_start)),
        None => since(committed),
    }
}

/// What the partition leaders must report for the lag of `groups`.
pub(super) fn queries(
    state: &MetadataState,
    groups: &mut dyn Iterator<Item = &GroupReport>,
) -> Queries {
    let mut queries = Queries::new();
    for (id, offsets) in groups.flat_map(|group| &group.offsets) {
        let Some(topic) = state.topic_by_id(*id) else {
            continue;
        };
        for &(index, committed) in offsets {
            if let Some(leader) = topic
                .partitions
                .get(index as usize)
                .and_then(|it| it.leader)
            {
                let offsets = queries
                    .entry((leader, TopicIdPartition::new(*id, index)))
                    .or_default();
                offsets.insert(committed);
            }
        }
    }
    queries
}

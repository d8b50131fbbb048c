//! Plans a reset of a group's committed offsets.

use std::collections::BTreeMap;

use super::AdminError;
use crate::kafka::{Client, GroupDetail, OffsetSpec};

/// A position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPosition {
    /// An offset that the broker resolves with ListOffsets.
    Named(OffsetSpec),
    /// At this offset.
    At(i64),
    /// This many records before the end.
    BeforeEnd(i64),
}

/// What a reset would change. [`Client::set_offsets`] applies it.
pub struct ResetPlan {
    /// The group, with its current offsets.
    pub group: GroupDetail,
    /// The new offset of each partition.
    pub targets: BTreeMap<i32, i64>,
    /// The high watermark of each partition.
    pub ends: BTreeMap<i32, i64>,
}

/// Resolves `to` in each of `partitions`, or in all if it is empty. Offsets are clamped to the
/// partition's range.
///
/// # Errors
/// See [`AdminError`].
pub fn plan(
    client: &mut Client,
    group: &str,
    topic: &str,
    partitions: &[i32],
    to: StartPosition,
) -> Result<ResetPlan, AdminError> {
    let (cluster, topic) = &client.topic(topic, false)?;
    let group = client.group(group)?;
    if let count @ 1.. = group.members.len() {
        return Err(AdminError::GroupNotEmpty {
            group: group.name,
            count,
        });
    }
    let all: Vec<_> = topic.partitions.iter().map(|it| it.index).collect();
    let wanted = if partitions.is_empty() {
        &all
    } else {
        partitions
    };
    let starts = client.offsets(cluster, topic, wanted, OffsetSpec::Start)?;
    let ends = client.offsets(cluster, topic, wanted, OffsetSpec::End)?;
    let named = match to {
        StartPosition::Named(spec) => client.offsets(cluster, topic, wanted, spec)?,
        StartPosition::At(_) | StartPosition::BeforeEnd(_) => BTreeMap::new(),
    };
    let target = |(index, end): (&i32, &i64)| {
        let at = match to {
            StartPosition::Named(_) => named.get(index).copied().unwrap_or(*end),
            StartPosition::At(offset) => offset,
            StartPosition::BeforeEnd(count) => end.saturating_sub(count),
        };
        let start = starts.get(index).copied().unwrap_or(0);
        (*index, at.min(*end).max(start))
    };
    let targets = ends.iter().map(target).collect();
    Ok(ResetPlan {
        group,
        targets,
        ends,
    })
}

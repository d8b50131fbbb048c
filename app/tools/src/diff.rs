//! Compares the replicas in two directories record by record.

use std::collections::BTreeMap;
use std::path::Path;

use highwater_log::{
    Comparison, Difference, DifferenceKind, OfflineLog, OfflineSegment, Side, diff,
};
use highwater_metadata::read_state;
use highwater_runtime::Disk;
use highwater_types::{Offset, TopicId, TopicIdPartition};

use crate::ToolError;
use crate::logs::Logs;
use crate::sealed::LogStarts;

/// The result of [`compare`]. Each list is sorted by directory name, such as `orders-0`.
#[derive(Clone, Debug)]
pub struct DirectoryDiff {
    /// The partitions that both directories have.
    pub partitions: Vec<(String, Comparison)>,
    /// The partitions that only the first directory has.
    pub only_left: Vec<Unmatched>,
    /// The partitions that only the second directory has.
    pub only_right: Vec<Unmatched>,
}

/// A partition without a replica in the other directory.
#[derive(Clone, Debug)]
pub struct Unmatched {
    /// The name of its directory.
    pub name: String,
    /// The other directory has a partition of this name, with another topic id.
    pub is_name_reused: bool,
}

/// Compares two data directories, or two partition directories, without modifying them.
///
/// # Errors
/// If one cannot be read, or they differ in kind, cluster or partition.
pub fn compare(left: &Path, right: &Path) -> Result<DirectoryDiff, ToolError> {
    let (left, right) = (Logs::open(left)?, Logs::open(right)?);
    let (in_left, in_right) = (replicas(&left)?, replicas(&right)?);
    let is_one = |all: &Replicas| all.values().any(|one| one.directory.is_empty());
    if is_one(&in_left) != is_one(&in_right) {
        return Err(ToolError::usage(
            "cannot compare a partition directory with a data directory: specify two of the same \
             kind",
        ));
    }
    check_same_cluster(left.disk(), right.disk())?;
    let mut partitions = Vec::new();
    for (name, one, other) in pairs(&in_left, &in_right)? {
        let found = diff(left.disk(), right.disk(), &one.directory);
        let mut found = found.map_err(|error| ToolError::failed(error.to_string()))?;
        if let (Some(left), Some(right)) = (one.head, other.head) {
            compare_heads(&mut found, left, right);
        }
        partitions.push((name.to_owned(), found));
    }
    Ok(DirectoryDiff {
        partitions,
        only_left: only(&in_left, &in_right),
        only_right: only(&in_right, &in_left),
    })
}

/// Fails if the metadata of two data directories has different cluster ids.
pub(crate) fn check_same_cluster(one: &Disk, other: &Disk) -> Result<(), ToolError> {
    match (cluster_of(one), cluster_of(other)) {
        (Some(one), Some(other)) if one != other => Err(ToolError::usage(format!(
            "the directories belong to different clusters, {one} and {other}: specify two brokers \
             of the same cluster"
        ))),
        _ => Ok(()),
    }
}

fn cluster_of(disk: &Disk) -> Option<String> {
    let state = read_state(disk).ok().flatten()?;
    state
        .has_cluster_id()
        .then(|| state.cluster_id().to_string())
}

/// A partition's log in one of the two directories.
struct Replica {
    /// The partition's subdirectory; empty if the inspected directory is the partition directory.
    directory: String,
    /// `None` if no segment has a readable header.
    head: Option<LogHead>,
}

/// Replicas by directory name, such as `orders-0`.
type Replicas = BTreeMap<String, Replica>;

/// A log's identity and start offsets.
#[derive(Clone, Copy)]
struct LogHead {
    topic: TopicId,
    partition: u32,
    /// The log start offset, as stored next to the segments.
    log_start: Offset,
    /// The start offset of the first readable segment. Records between `log_start` and this offset
    /// are lost.
    first: Offset,
}

impl Replica {
    /// Whether `other`, whose directory has the same name, has a different topic id. Without a
    /// readable header, equal names count as the same topic.
    fn is_different_topic(&self, other: &Self) -> bool {
        match (self.head, other.head) {
            (Some(one), Some(other)) => one.topic != other.topic,
            _ => false,
        }
    }
}

fn replicas(logs: &Logs) -> Result<Replicas, ToolError> {
    let starts = LogStarts::read(logs.disk());
    let mut all = Replicas::new();
    for (name, log) in logs.partitions() {
        let (directory, head) = (log.dir().to_owned(), read_head(log, &starts)?);
        all.entry(name.clone())
            .or_insert(Replica { directory, head });
    }
    Ok(all)
}

fn read_head(log: &OfflineLog, starts: &LogStarts) -> Result<Option<LogHead>, ToolError> {
    let Some(header) = log.segments().iter().find_map(OfflineSegment::header) else {
        return Ok(None);
    };
    let log_start = starts.of(
        log.dir(),
        TopicIdPartition::new(header.topic_id, header.partition),
    );
    let log_start = log_start.map_err(|error| ToolError::failed(error.to_string()))?;
    Ok(Some(LogHead {
        topic: header.topic_id,
        partition: header.partition,
        log_start: log_start.unwrap_or(header.start_offset),
        first: header.start_offset,
    }))
}

/// The partitions present in both directories, by name.
fn pairs<'a>(
    left: &'a Replicas,
    right: &'a Replicas,
) -> Result<Vec<(&'a str, &'a Replica, &'a Replica)>, ToolError> {
    // Two partition directories passed directly may have different names.
    if let (Some((name, one)), Some((other_name, other))) =
        (left.iter().next(), right.iter().next())
        && one.directory.is_empty()
    {
        check_same_partition((name, one), (other_name, other))?;
        return Ok(vec![(name, one, other)]);
    }
    let pair = |(name, one): (&'a String, &'a Replica)| {
        let other = right
            .get(name)
            .filter(|other| !one.is_different_topic(other));
        other.map(|other| (name.as_str(), one, other))
    };
    Ok(left.iter().filter_map(pair).collect())
}

/// Rejects two partition directories that are not replicas of the same partition.
fn check_same_partition(
    (left_name, left): (&str, &Replica),
    (right_name, right): (&str, &Replica),
) -> Result<(), ToolError> {
    let whose = match (left.head, right.head) {
        (Some(one), Some(other)) if one.topic != other.topic => {
            format!("two topics, with the ids {} and {}", one.topic, other.topic)
        }
        (Some(one), Some(other)) if one.partition != other.partition => {
            format!(
                "partitions {} and {} of a topic",
                one.partition, other.partition
            )
        }
        (None, _) | (_, None) if left_name != right_name => {
            format!("{left_name} and {right_name}, judging by their names")
        }
        _ => return Ok(()),
    };
    Err(ToolError::usage(format!(
        "the directories belong to {whose}: specify two replicas of the same partition, such as \
         node-1/orders-0 and node-2/orders-0"
    )))
}

/// The partitions that are in `here` but not in `there`.
fn only(here: &Replicas, there: &Replicas) -> Vec<Unmatched> {
    let is_alone = |(name, one): &(&String, &Replica)| {
        let other = there.get(*name);
        !one.directory.is_empty() && other.is_none_or(|other| one.is_different_topic(other))
    };
    let alone = here.iter().filter(is_alone);
    let unmatched = |(name, _): (&String, _)| Unmatched {
        name: name.clone(),
        is_name_reused: there.contains_key(name),
    };
    alone.map(unmatched).collect()
}

/// [`diff`] starts at the later of the two first segments. If one log lacks earlier records that
/// the other has, this function reports them as the first difference.
fn compare_heads(found: &mut Comparison, left: LogHead, right: LogHead) {
    let result = |here: LogHead, there: LogHead| {
        let at = here.log_start.max(there.log_start).max(there.first);
        (at < here.first && at < found.end).then_some(at)
    };
    let in_left = result(left, right).map(|at| (at, Side::Left));
    let lacking = in_left.or_else(|| result(right, left).map(|at| (at, Side::Right)));
    if let Some((offset, side)) = lacking {
        found.start = offset;
        let what = DifferenceKind::Missing(side);
        found.difference = Some(Difference { offset, kind: what });
    }
}

//! `highwater log diff`: compares the replicas in two directories record by record.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use highwater_log::{
    Comparison, Difference, DifferenceKind, OfflineLog, OfflineSegment, Side, diff,
};
use highwater_metadata::read_state;
use highwater_runtime::Disk;
use highwater_types::{Offset, TopicId};
use serde_json::{Value, json};

use super::super::failure::{Failure, exit};
use super::super::output::{self, Output};
use super::open;
use crate::inspect::Logs;
use crate::sealed::LogStarts;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater log diff highwater-cluster/node-1 highwater-cluster/node-2
  highwater log diff node-1/orders-0 node-2/orders-0
  highwater log diff node-1 node-2 -o json | jq '.partitions[] | select(.difference != null)'

Compares the offset range that both replicas cover, from the later log start to the earlier log
end. For a complete comparison stop the brokers first: a running replica may lack the newest
records. A partition present in only one directory is not a difference, because not every broker
hosts every partition. Exit code 6 if a record differs.";

/// Arguments of `log diff`.
#[derive(Args)]
pub struct DiffArgs {
    /// A data directory or a partition directory.
    left: PathBuf,
    /// The corresponding directory of another broker.
    right: PathBuf,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

pub(super) fn run(args: &DiffArgs) -> Result<(), Failure> {
    let (left, right) = (open(&args.left)?, open(&args.right)?);
    let (in_left, in_right) = (replicas(&left)?, replicas(&right)?);
    let is_one = |all: &Replicas| all.values().any(|one| one.directory.is_empty());
    if is_one(&in_left) != is_one(&in_right) {
        return Err(Failure::usage(
            "cannot compare a partition directory with a data directory: specify two of the same \
             kind",
        ));
    }
    check_same_cluster(left.disk(), right.disk())?;
    let both = pairs(&in_left, &in_right)?;
    let (mut rows, mut json, mut differ) = (Vec::new(), Vec::new(), Vec::new());
    for (name, one, other) in both {
        let found = diff(left.disk(), right.disk(), &one.directory);
        let mut found = found.map_err(|error| Failure::failed(error.to_string()))?;
        if let (Some(left), Some(right)) = (one.head, other.head) {
            compare_heads(&mut found, left, right);
        }
        let verdict = verdict(&found);
        if found.difference.is_some() {
            differ.push(format!("{name}: {verdict}"));
        }
        rows.push(vec![
            name.to_owned(),
            found.start.to_string(),
            found.end.to_string(),
            verdict,
        ]);
        json.push(to_json(name, &found));
    }
    let (only_left, only_right) = (only(&in_left, &in_right), only(&in_right, &in_left));
    for (names, side) in [(&only_left, Side::Left), (&only_right, Side::Right)] {
        let row = |name: &String| {
            let dash = || "-".to_owned();
            let mut verdict = format!("only {}", place(side));
            if in_left.contains_key(name) && in_right.contains_key(name) {
                verdict.push_str("; the other has a different topic of this name");
            }
            vec![name.clone(), dash(), dash(), verdict]
        };
        rows.extend(names.iter().map(row));
    }
    let json = json!({
        "partitions": json,
        "only_left": only_left,
        "only_right": only_right,
    });
    let header = ["partition", "from", "to", "verdict"];
    output::print(args.output, &json, &header, &rows)?;
    if differ.is_empty() {
        return Ok(());
    }
    Err(Failure {
        code: exit::CORRUPT,
        message: format!(
            "replicas differ:\n  {}\nAcknowledged records are identical on all replicas in the \
             ISR. Beyond those, a stopped broker may have records that it truncates at its next \
             startup. A corrupt record counts as missing: check with `highwater log verify`.",
            differ.join("\n  ")
        ),
    })
}

/// Fails if the metadata of two data directories has different cluster ids.
pub(super) fn check_same_cluster(one: &Disk, other: &Disk) -> Result<(), Failure> {
    match (cluster_of(one), cluster_of(other)) {
        (Some(one), Some(other)) if one != other => Err(Failure::usage(format!(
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

fn replicas(logs: &Logs) -> Result<Replicas, Failure> {
    let starts = LogStarts::read(logs.disk());
    let mut all = Replicas::new();
    for (name, log) in logs.partitions() {
        let (directory, head) = (log.dir().to_owned(), read_head(log, &starts)?);
        all.entry(name.clone())
            .or_insert(Replica { directory, head });
    }
    Ok(all)
}

fn read_head(log: &OfflineLog, starts: &LogStarts) -> Result<Option<LogHead>, Failure> {
    let Some(header) = log.segments().iter().find_map(OfflineSegment::header) else {
        return Ok(None);
    };
    let log_start = starts.of(log.dir(), (header.topic_id, header.partition));
    let log_start = log_start.map_err(|error| Failure::failed(error.to_string()))?;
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
) -> Result<Vec<(&'a str, &'a Replica, &'a Replica)>, Failure> {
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
) -> Result<(), Failure> {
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
    Err(Failure::usage(format!(
        "the directories belong to {whose}: specify two replicas of the same partition, such as \
         node-1/orders-0 and node-2/orders-0"
    )))
}

/// The names of the partitions that are in `here` but not in `there`.
fn only(here: &Replicas, there: &Replicas) -> Vec<String> {
    let is_alone = |(name, one): &(&String, &Replica)| {
        let other = there.get(*name);
        !one.directory.is_empty() && other.is_none_or(|other| one.is_different_topic(other))
    };
    let alone = here.iter().filter(is_alone);
    alone.map(|(name, _)| name.clone()).collect()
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

fn verdict(found: &Comparison) -> String {
    match &found.difference {
        Some(difference) => format!("offset {}: {}", difference.offset, how(&difference.kind)),
        None if found.boundaries.is_empty() => "equal".to_owned(),
        None => format!(
            "equal records, different boundaries in {}",
            output::count(found.boundaries.len() as u64, "segment")
        ),
    }
}

fn how(what: &DifferenceKind) -> String {
    match what {
        DifferenceKind::Epoch { left, right } => {
            format!("leader epoch {left} in the first directory, {right} in the second")
        }
        DifferenceKind::Bytes => "content differs".to_owned(),
        DifferenceKind::Missing(side) => format!("missing {}", place(*side)),
    }
}

fn place(side: Side) -> &'static str {
    match side {
        Side::Left => "in the first directory",
        Side::Right => "in the second directory",
    }
}

fn to_json(name: &str, found: &Comparison) -> Value {
    let difference = found
        .difference
        .as_ref()
        .map(|difference| json!({"offset": difference.offset.0, "how": how(&difference.kind)}));
    let borders = found.boundaries.iter();
    let borders = borders.map(|(at, side)| json!({"offset": at.0, "only": place(*side)}));
    json!({
        "partition": name,
        "start": found.start.0,
        "end": found.end.0,
        "difference": difference,
        "borders": borders.collect::<Vec<_>>(),
    })
}

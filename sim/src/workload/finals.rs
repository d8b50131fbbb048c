//! Reads the final state of the cluster with new clients after the faults, for the checkers.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_testbed::ClientError;
use kafka_protocol::messages::{MetadataRequest, TopicName};

use super::records::decode;
use super::route::Router;
use super::{KeyedFinals, Workload};
use crate::exec;
use crate::groups::clients::commits::committed;
use crate::groups::clients::{commits, group};
use crate::history::{Failure, ReadRecord, TopicPartition};
use crate::log::clients::consumer::{FetchPosition, fetch_request};
use crate::log::clients::delete_records::log_start;

/// Timeout for reading the final state.
const LIMIT: Duration = Duration::from_secs(60);

/// The final content of one partition.
#[derive(Clone, Debug, Default)]
pub struct FinalLog {
    /// The log start offset.
    pub log_start: i64,
    /// Every record below the high watermark, in order of reading.
    pub records: Vec<ReadRecord>,
    /// The high watermark.
    pub high_watermark: i64,
    /// The start and end of each range that [`Workload::skip_tier_gap`] has skipped.
    pub gaps: BTreeMap<i64, i64>,
}

/// The final state of the cluster, as clients see it.
#[derive(Clone, Debug, Default)]
pub struct FinalState {
    /// Every partition of the plan, except those of the keyed workload.
    pub logs: BTreeMap<TopicPartition, FinalLog>,
    /// Committed offsets of each group; -1 when there is none.
    pub commits: BTreeMap<(String, TopicPartition), i64>,
    /// The names of all topics.
    pub topics: BTreeSet<String>,
    /// The keyed workload's replicas and group offsets.
    pub keyed: KeyedFinals,
    /// The highest log start offset of each partition that DeleteRecords and retention justify.
    pub starts_max: BTreeMap<TopicPartition, i64>,
}

/// Reads the final state, retrying until the timeout.
///
/// # Errors
/// A liveness failure with the last error.
pub(crate) async fn read(workload: &Rc<Workload>) -> Result<FinalState, Failure> {
    let began = exec::now();
    let mut finals = FinalState::default();
    let mut route = Router::new(workload, "reader");
    loop {
        let done = attempt(workload, &mut route, &mut finals).await;
        let Err(error) = done else {
            let start_max = |place| (place, workload.start_max(place));
            finals.starts_max = workload.plan.partitions().map(start_max).collect();
            return Ok(finals);
        };
        workload.log_error("reader", &error);
        if exec::now() - began > LIMIT {
            let what = format!("after {LIMIT:?} without faults: {error}");
            return Err(Failure::liveness(
                "availability: all data is readable after the faults end",
                what,
            ));
        }
        exec::sleep(Duration::from_millis(200)).await;
    }
}

async fn attempt(
    workload: &Workload,
    route: &mut Router,
    finals: &mut FinalState,
) -> Result<(), ClientError> {
    if !workload.cluster.is_metadata_propagated() {
        return Err(ClientError::TimedOut);
    }
    let metadata = MetadataRequest::default().with_topics(None);
    let response = route.call_any(9, &metadata).await?;
    let name = |topic: Option<TopicName>| topic.map(|name| name.as_str().to_owned());
    finals.topics = response
        .topics
        .into_iter()
        .filter_map(|topic| name(topic.name))
        .collect();
    for place in workload.plain_partitions() {
        read_log(
            workload,
            route,
            place,
            finals.logs.entry(place).or_default(),
        )
        .await?;
        if workload.plan.commits {
            let committed = committed(route, commits::GROUP, place).await?;
            let committed = committed.ok_or(ClientError::TimedOut)?;
            finals
                .commits
                .insert((commits::GROUP.to_owned(), place), committed);
        }
        if workload.plan.members > 0 {
            let looked = group::fetch_offset(workload, route, place).await?;
            looked.ok_or(ClientError::TimedOut)?;
        }
    }
    Ok(())
}

async fn read_log(
    workload: &Workload,
    route: &mut Router,
    place: TopicPartition,
    log: &mut FinalLog,
) -> Result<(), ClientError> {
    if log.records.is_empty() {
        let start = log_start(route, place).await?;
        log.log_start = start.ok_or(ClientError::TimedOut)?;
    }
    loop {
        let next = log
            .records
            .last()
            .map_or(log.log_start, |record| record.offset + 1);
        let (gap_start, next) = (next, workload.skip_tier_gap(place, next));
        log.gaps
            .extend((gap_start < next).then_some((gap_start, next)));
        let requested = FetchPosition {
            topic_partition: place,
            offset: next,
            epoch: -1,
        };
        let request = fetch_request(&[requested], 1 << 20, 100);
        let version = workload.plan.fetch_version;
        let request = workload.with_topic_ids(version, request);
        let (_, response) = route.call_leader(place, version, &request).await?;
        let part = response
            .responses
            .first()
            .and_then(|topic| topic.partitions.first());
        let part =
            part.ok_or_else(|| ClientError::Malformed(format!("Fetch response omits {place}")))?;
        if part.error_code != 0 {
            let code = part.error_code;
            route.on_partition_error(place, code);
            if code == 1 && workload.may_advance_log_start(place) {
                // The log start offset advanced meanwhile: start over.
                *log = FinalLog::default();
            }
            workload.log("reader", format!("{place} at offset {next}: error {code}"));
            return Err(ClientError::TimedOut);
        }
        log.high_watermark = part.high_watermark;
        let reads = decode(part.records.clone().unwrap_or_default())
            .map_err(|why| ClientError::Malformed(format!("{place} at offset {next}: {why}")))?;
        let before = log.records.len();
        log.records
            .extend(reads.into_iter().filter(|read| read.offset >= next));
        let end = log
            .records
            .last()
            .map_or(log.log_start, |record| record.offset + 1);
        if end.max(next) >= log.high_watermark {
            return Ok(());
        }
        if log.records.len() == before {
            workload.log("reader", format!("{place}: no records at offset {next}"));
            return Err(ClientError::TimedOut);
        }
    }
}

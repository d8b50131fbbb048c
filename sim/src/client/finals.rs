//! Reads the final state of the cluster with new clients after the faults, for the checkers.

use std::rc::Rc;
use std::time::Duration;

use highwater_testbed::ClientError;
use kafka_protocol::messages::{MetadataRequest, TopicName};

use super::offsets::log_start;
use super::records::decode;
use super::request::{FetchPosition, fetch_request, fetched_partition};
use super::retry::retry_requests;
use super::route::Router;
use crate::history::{Failure, TopicPartition};
use crate::run::{FinalLog, FinalState, Run};

/// Timeout for reading the final state.
const LIMIT: Duration = Duration::from_secs(60);

/// Reads the final state, retrying until the timeout.
///
/// # Errors
/// A liveness failure with the last error.
pub(crate) async fn read(run: &Rc<Run>) -> Result<FinalState, Failure> {
    let mut finals = FinalState::default();
    retry(run, async |route| attempt(run, route, &mut finals).await).await?;
    let start_max = |partition| (partition, run.start_max(partition));
    finals.starts_max = run.plan.partitions().map(start_max).collect();
    Ok(finals)
}

/// Repeats `read` with a new client until it succeeds on current metadata.
///
/// # Errors
/// A liveness failure with the last error.
pub(crate) async fn retry(
    run: &Rc<Run>,
    mut read: impl AsyncFnMut(&mut Router) -> Result<(), ClientError>,
) -> Result<(), Failure> {
    let mut route = Router::new(run, "reader");
    let property = "availability: all data is readable after the faults end";
    retry_requests(run, LIMIT, property, "reader", async || {
        if !run.cluster.is_metadata_propagated() {
            return Err(ClientError::TimedOut);
        }
        read(&mut route).await
    })
    .await
}

async fn attempt(
    run: &Run,
    route: &mut Router,
    finals: &mut FinalState,
) -> Result<(), ClientError> {
    let metadata = MetadataRequest::default().with_topics(None);
    let response = route.call_any(9, &metadata).await?;
    let name = |topic: Option<TopicName>| topic.map(|name| name.as_str().to_owned());
    finals.topics = response
        .topics
        .into_iter()
        .filter_map(|topic| name(topic.name))
        .collect();
    for partition in run.plain_partitions() {
        read_log(
            run,
            route,
            partition,
            finals.logs.entry(partition).or_default(),
        )
        .await?;
    }
    Ok(())
}

async fn read_log(
    run: &Run,
    route: &mut Router,
    partition: TopicPartition,
    log: &mut FinalLog,
) -> Result<(), ClientError> {
    if log.records.is_empty() {
        let start = log_start(route, partition).await?;
        log.log_start = start.ok_or(ClientError::TimedOut)?;
    }
    loop {
        let next = log
            .records
            .last()
            .map_or(log.log_start, |record| record.offset + 1);
        let (gap_start, next) = (next, run.skip_tier_gap(partition, next));
        log.gaps
            .extend((gap_start < next).then_some((gap_start, next)));
        let requested = FetchPosition {
            topic_partition: partition,
            offset: next,
            epoch: -1,
        };
        let request = fetch_request(&[requested], 1 << 20, 100);
        let version = run.plan.fetch_version;
        let request = run.with_topic_ids(version, request);
        let (_, response) = route.call_leader(partition, version, &request).await?;
        let part = fetched_partition(&response)
            .ok_or_else(|| ClientError::Malformed(format!("Fetch response omits {partition}")))?;
        if part.error_code != 0 {
            let code = part.error_code;
            route.on_partition_error(partition, code);
            if code == 1 && run.may_advance_log_start(partition) {
                // The log start offset advanced meanwhile: start over.
                *log = FinalLog::default();
            }
            run.log(
                "reader",
                format!("{partition} at offset {next}: error {code}"),
            );
            return Err(ClientError::TimedOut);
        }
        log.high_watermark = part.high_watermark;
        let reads = decode(part.records.clone().unwrap_or_default()).map_err(|why| {
            ClientError::Malformed(format!("{partition} at offset {next}: {why}"))
        })?;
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
            run.log(
                "reader",
                format!("{partition}: no records at offset {next}"),
            );
            return Err(ClientError::TimedOut);
        }
    }
}

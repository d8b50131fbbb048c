//! A client that looks up offsets by timestamp (ListOffsets) and checks them against the consumed
//! records.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, stream};
use highwater_testbed::ClientError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::RngCore;

use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::workload::route::Router;
use crate::workload::{Phase, Workload, deposed, is_retriable};

const CORRUPT_MESSAGE: i16 = 2;

/// The special ListOffsets timestamp that selects the log start offset.
pub(super) const EARLIEST: i64 = -2;

/// Performs lookups until the faults end.
pub(crate) async fn run(workload: Rc<Workload>) {
    let mut rng = stream(workload.plan.seed, "lookup");
    let mut route = Router::new(&workload, "lookup");
    while workload.phase.get() == Phase::Faults {
        exec::sleep(Duration::from_millis(50 + rng.next_u64() % 700)).await;
        if let Err(error) = round(&workload, &mut route, &mut rng).await {
            workload.log_error("lookup", &error);
            exec::sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Looks up the timestamp of a random consumed record and checks the result.
async fn round(
    workload: &Workload,
    route: &mut Router,
    rng: &mut SimRng,
) -> Result<(), ClientError> {
    let places = workload.plain_partitions();
    let place = places[(rng.next_u64() % places.len() as u64) as usize];
    let known = {
        let history = workload.history.borrow();
        let read = history.read.get(&place);
        let mut nth = |len: usize| (rng.next_u64() % len as u64) as usize;
        read.filter(|read| !read.is_empty())
            .and_then(|read| read.values().nth(nth(read.len())).cloned())
    };
    let Some(known) = known else { return Ok(()) };
    let (broker, code, offset) = list_offset(route, place, known.timestamp).await?;
    if code != 0 {
        // That is outside the fault model (docs/users/guarantees.md), and ends with a restart.
        let cluster = &workload.cluster;
        let is_excused = || {
            let applies = code == CORRUPT_MESSAGE
                && cluster.is_single_node()
                && cluster.node(broker).has_given_up_on_segment();
            workload
                .exemptions
                .excuses(Exemption::RestartAfterReadErrors, applies)
        };
        if !is_retriable(code) && !is_excused() {
            let what = format!("{place} at {}: error {code}", known.timestamp);
            workload.fail(
                Failure::safety(
                    "error codes: ListOffsets returns only expected errors",
                    what,
                )
                .about(place),
            );
        }
        return Ok(());
    }
    if workload.may_lose(place) {
        return Ok(());
    }
    // Ignore records that have been deleted since.
    let Some(start) = workload.cluster.log_start(broker, place) else {
        return Ok(());
    };
    let history = workload.history.borrow();
    let read = &history.read[&place];
    let time = known.timestamp;
    let what = format!("{place}, time {time}: offset {offset}");
    let wrong = if offset < 0 {
        // No record has this or a later timestamp, so the known record must have been deleted.
        (known.offset >= start)
            .then(|| format!("{what}, but offset {} has that timestamp", known.offset))
    } else if read.get(&offset).is_some_and(|at| at.timestamp < time) {
        Some(format!("{what} has an earlier timestamp"))
    } else {
        let mut there = read.range(start.min(offset)..offset);
        let earlier = there.find(|(_, at)| at.timestamp >= time);
        earlier.map(|(earlier, _)| format!("{what}, but offset {earlier} already matches"))
    };
    drop(history);
    // A deposed leader does not know the newest records.
    let (_, sent) = route.last_answered();
    if let Some(wrong) = wrong.filter(|_| !deposed::excuses(workload, broker, place, sent)) {
        let property = "timestamp lookup: ListOffsets finds the first record at or after the time";
        workload.fail(Failure::safety(property, wrong).about(place));
    }
    Ok(())
}

/// Sends ListOffsets for `timestamp`. Returns the responding broker, the error code and the offset.
///
/// # Errors
/// See [`ClientError`].
pub(crate) async fn list_offset(
    route: &mut Router,
    place: TopicPartition,
    timestamp: i64,
) -> Result<(u8, i16, i64), ClientError> {
    let part = ListOffsetsPartition::default()
        .with_partition_index(place.partition)
        .with_current_leader_epoch(-1)
        .with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default()
        .with_name(TopicName(StrBytes::from_string(place.topic_name())))
        .with_partitions(vec![part]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![topic]);
    let version = route.version::<ListOffsetsRequest>(5);
    let (broker, response) = route.call_leader(place, version, &request).await?;
    let part = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let left_out = || ClientError::Malformed(format!("ListOffsets response omits {place}"));
    let part = part.ok_or_else(left_out)?;
    route.on_partition_error(place, part.error_code);
    Ok((broker, part.error_code, part.offset))
}

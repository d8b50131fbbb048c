//! A client that calls DeleteRecords, and a helper that looks up log start offsets.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{chance, stream};
use highwater_testbed::ClientError;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{ApiKey, DeleteRecordsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::RngCore;

use super::lookup::{EARLIEST, list_offset};
use crate::exec;
use crate::history::{Failure, Outcome, TopicPartition};
use crate::workload::route::Router;
use crate::workload::{Phase, Workload, is_retriable};

/// Deletes records until the faults are over.
pub(crate) async fn run(workload: Rc<Workload>) {
    let mut rng = stream(workload.plan.seed, "trim");
    let mut places = workload.partitions();
    places.retain(|place| workload.plan.topic(*place).deletes_records);
    let mut route = Router::new(&workload, "trim");
    while workload.phase.get() == Phase::Faults {
        exec::sleep(Duration::from_millis(rng.next_u64() % 1_500)).await;
        let place = places[(rng.next_u64() % places.len() as u64) as usize];
        let end = acknowledged_end(&workload, place);
        let to = if chance(&mut rng, 100) {
            -1
        } else {
            (rng.next_u64() % (end as u64 + 1)) as i64
        };
        if let Err(error) = delete_records(&workload, &mut route, place, to).await {
            workload.log_error("trim", &error);
            exec::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// The offset after the last acknowledged record, a lower bound of the high watermark.
pub(super) fn acknowledged_end(workload: &Workload, place: TopicPartition) -> i64 {
    let history = workload.history.borrow();
    let sent = history.sent.get(&place).into_iter().flatten();
    // An acks=1 record may never be committed.
    let is_single_node = workload.cluster.is_single_node();
    let acked =
        sent.filter(|sent| sent.outcome != Outcome::Unknown && (sent.acks_all || is_single_node));
    let last = acked.filter_map(|sent| sent.offset).max();
    // A PUBACK has no offset.
    let published = history.mqtt.logs.get(&place).map_or(0, |log| log.end);
    let keyed = history.keyed.acked_ends.get(&place).copied().unwrap_or(0);
    last.map_or(0, |last| last + 1).max(published).max(keyed)
}

async fn delete_records(
    workload: &Workload,
    route: &mut Router,
    place: TopicPartition,
    to: i64,
) -> Result<(), ClientError> {
    // Without a leader nothing is sent, and nothing may be deleted.
    route.leader(place).await?;
    workload.retention.borrow_mut().on_request(place, to);
    let part = DeleteRecordsPartition::default()
        .with_partition_index(place.partition)
        .with_offset(to);
    let topic = DeleteRecordsTopic::default()
        .with_name(TopicName(StrBytes::from_string(place.topic_name())))
        .with_partitions(vec![part]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(5_000);
    let called = route.call_leader(place, 2, &request).await;
    if to < 0 {
        workload.observe_logs();
        let may_repeat = workload.plan.duplicates_requests(ApiKey::DeleteRecords);
        let late_count = u32::from(called.is_err()) + u32::from(may_repeat);
        (workload.retention.borrow_mut()).on_request_end(place, late_count);
    }
    let (broker, response) = called?;
    let part = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let left_out = || ClientError::Malformed(format!("DeleteRecords response omits {place}"));
    let part = part.ok_or_else(left_out)?;
    let (code, low) = (part.error_code, part.low_watermark);
    workload.log(
        "trim",
        format!("{place} to {to}: low watermark {low}, error {code}"),
    );
    route.on_partition_error(place, code);
    if code == kafka_protocol::ResponseError::KafkaStorageError.code() {
        let mut history = workload.history.borrow_mut();
        history.failed_deletions.entry(place).or_default().push(to);
    }
    // A deposed leader, or one that lost data, may lack acknowledged records.
    let (_, sent) = route.last_answered();
    let may_be_behind = || {
        workload.may_lose(place) || crate::workload::deposed::excuses(workload, broker, place, sent)
    };
    if code == 0 {
        if low < to {
            workload.fail(
                Failure::safety(
                    "DeleteRecords: the low watermark is at least the requested offset",
                    format!("{place}: {low} after deleting to {to}"),
                )
                .about(place),
            );
        }
        workload.history.borrow_mut().record_log_start(place, low);
    } else if !(is_retriable(code) || code == 1 && may_be_behind()) {
        workload.fail(
            Failure::safety(
                "error codes: DeleteRecords returns only expected errors",
                format!("{place} to {to}, error {code}"),
            )
            .about(place),
        );
    }
    Ok(())
}

/// Looks up the log start offset of `place`. Returns `None` if the response has an error code.
///
/// # Errors
/// See [`ClientError`].
pub(crate) async fn log_start(
    route: &mut Router,
    place: TopicPartition,
) -> Result<Option<i64>, ClientError> {
    let (_, code, start) = list_offset(route, place, EARLIEST).await?;
    if code != 0 {
        route.log(format!("ListOffsets (earliest) for {place}: error {code}"));
    }
    Ok((code == 0).then_some(start))
}

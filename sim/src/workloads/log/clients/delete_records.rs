//! A client that calls DeleteRecords, and a helper that looks up log start offsets.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{chance, stream};
use highwater_testbed::ClientError;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{ApiKey, DeleteRecordsRequest};
use rand_chacha::rand_core::Rng;

use crate::client::route::Router;
use crate::client::{is_retriable, wire};
use crate::exec;
use crate::history::{Failure, Outcome, TopicPartition};
use crate::run::{Phase, Run};
use crate::workloads::keyed::history::KeyedHistory;
use crate::workloads::mqtt::history::MqttHistory;

/// Deletes records until the faults are over.
pub(crate) async fn run(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, "trim");
    let mut partitions = run.partitions();
    partitions.retain(|partition| run.plan.topic(*partition).deletes_records);
    let mut route = Router::new(&run, "trim");
    while run.phase.get() == Phase::Faults {
        exec::sleep(Duration::from_millis(rng.next_u64() % 1_500)).await;
        let partition = partitions[(rng.next_u64() % partitions.len() as u64) as usize];
        let end = acknowledged_end(&run, partition);
        let to = if chance(&mut rng, 100) {
            -1
        } else {
            (rng.next_u64() % (end as u64 + 1)) as i64
        };
        if let Err(error) = delete_records(&run, &mut route, partition, to).await {
            run.log_error("trim", &error);
            exec::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// The offset after the last acknowledged record, a lower bound of the high watermark.
pub(super) fn acknowledged_end(run: &Run, partition: TopicPartition) -> i64 {
    let history = run.history.borrow();
    let sent = history.sent.get(&partition).into_iter().flatten();
    // An acks=1 record may never be committed.
    let is_single_node = run.cluster.is_single_node();
    let acked =
        sent.filter(|sent| sent.outcome != Outcome::Unknown && (sent.acks_all || is_single_node));
    let last = acked.filter_map(|sent| sent.offset).max();
    // A PUBACK has no offset.
    let published = history
        .of::<MqttHistory>()
        .logs
        .get(&partition)
        .map_or(0, |log| log.end);
    let keyed = history
        .of::<KeyedHistory>()
        .acked_ends
        .get(&partition)
        .copied()
        .unwrap_or(0);
    last.map_or(0, |last| last + 1).max(published).max(keyed)
}

async fn delete_records(
    run: &Run,
    route: &mut Router,
    partition: TopicPartition,
    to: i64,
) -> Result<(), ClientError> {
    // Without a leader nothing is sent, and nothing may be deleted.
    route.leader(partition).await?;
    run.retention.borrow_mut().on_request(partition, to);
    let part = DeleteRecordsPartition::default()
        .with_partition_index(partition.partition)
        .with_offset(to);
    let topic = DeleteRecordsTopic::default()
        .with_name(wire::topic(&partition.topic_name()))
        .with_partitions(vec![part]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(5_000);
    let called = route.call_leader(partition, 2, &request).await;
    if to < 0 {
        run.observe_logs();
        let may_repeat = run.plan.duplicates_requests(ApiKey::DeleteRecords);
        let late_count = u32::from(called.is_err()) + u32::from(may_repeat);
        (run.retention.borrow_mut()).on_request_end(partition, late_count);
    }
    let (broker, response) = called?;
    let part = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let left_out = || ClientError::Malformed(format!("DeleteRecords response omits {partition}"));
    let part = part.ok_or_else(left_out)?;
    let (code, low) = (part.error_code, part.low_watermark);
    run.log(
        "trim",
        format!("{partition} to {to}: low watermark {low}, error {code}"),
    );
    route.on_partition_error(partition, code);
    if code == ResponseError::KafkaStorageError.code() {
        let mut history = run.history.borrow_mut();
        history
            .failed_deletions
            .entry(partition)
            .or_default()
            .push(to);
    }
    // A deposed leader, or one that lost data, may lack acknowledged records.
    let (_, sent) = route.last_answered();
    let is_cut =
        || to > run.durable_end(partition) && run.excuses_cut(partition, to - 1, Duration::ZERO);
    let may_be_behind =
        || is_cut() || crate::client::deposed::excuses(run, broker, partition, sent);
    if code == 0 {
        if low < to {
            run.fail(
                Failure::safety(
                    "DeleteRecords: the low watermark is at least the requested offset",
                    format!("{partition}: {low} after deleting to {to}"),
                )
                .about(partition),
            );
        }
        let starts = &mut run.history.borrow_mut().acked_log_starts;
        starts.entry(partition).or_default().push((low, sent));
    } else if !(is_retriable(code)
        || code == ResponseError::OffsetOutOfRange.code() && may_be_behind())
    {
        run.fail(
            Failure::safety(
                "error codes: DeleteRecords returns only expected errors",
                format!("{partition} to {to}, error {code}"),
            )
            .about(partition),
        );
    }
    Ok(())
}

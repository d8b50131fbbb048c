//! The topics that links copy.

use std::rc::Rc;
use std::sync::Arc;

use highwater_partition::Partition;
use highwater_testbed::ClientError;
use highwater_types::TopicIdPartition;

use super::pair::{Pair, metadata_of, persist};
use super::plan::LinkStep;
use crate::client::admin::{self, TOPIC_ALREADY_EXISTS};
use crate::client::direct::DirectClient;
use crate::client::records::decode_batches;
use crate::history::{Failure, MQTT_TOPIC_NAME, ReadRecord};
use crate::run::Run;

/// Keeps all its records, and gets more partitions.
pub(super) const ORDERS: &str = "orders";
/// Loses records to retention and DeleteRecords.
pub(super) const SHORT: &str = "short";
/// Compacted. Only a pull link has it.
pub(super) const TABLE: &str = "table";
/// Is created, and perhaps deleted, during the run.
pub(super) const LATE: &str = "late";

/// The setting of [`ORDERS`] that changes, and its first value. No log reaches that size.
pub(super) const CHANGED_SETTING: (&str, u64) = ("retention.bytes", 100_000_000);

/// The records of a partition as a consumer gets them.
pub(super) struct Consumed {
    pub start: i64,
    pub records: Vec<ReadRecord>,
    pub end: i64,
}

/// Creates the topics that exist before the links.
pub(super) async fn create_initial(pair: &Pair) -> Result<(), Failure> {
    let plan = &pair.plan;
    for run in pair.linking() {
        let source = pair.source_of(run);
        let mut names = vec![ORDERS, SHORT];
        names.extend(plan.is_pull().then_some(TABLE));
        names.extend(plan.mqtt.then_some(MQTT_TOPIC_NAME));
        for name in names {
            create(pair, source, name).await?;
        }
    }
    // A topic that the link creates would accept the oversized records.
    if (plan.topics_exist || plan.has_step(LinkStep::Oversized)) && !plan.is_pull() {
        let name = format!("{}{ORDERS}", prefix_of(pair, &pair.here));
        create_with(&pair.other, &name, 1 + i32::from(plan.partitions) % 3, &[]).await?;
    }
    Ok(())
}

/// The prefix of the push link of `run`.
pub(super) fn prefix_of(pair: &Pair, run: &Rc<Run>) -> &'static str {
    match (pair.plan.prefix, Rc::ptr_eq(run, &pair.here)) {
        (false, _) => "",
        (true, true) => "edge.",
        (true, false) => "center.",
    }
}

/// Creates the source topic `name` in the cluster of `run`.
pub(super) async fn create(pair: &Pair, run: &Rc<Run>, name: &str) -> Result<(), Failure> {
    let mut settings = vec![("segment.bytes", "2048".to_owned())];
    let partition_count = match name {
        ORDERS => {
            settings = vec![
                ("segment.bytes", "16384".to_owned()),
                (CHANGED_SETTING.0, CHANGED_SETTING.1.to_string()),
                (
                    "min.insync.replicas",
                    run.setup.default_min_in_sync.to_string(),
                ),
            ];
            pair.plan.partitions.into()
        }
        // In a loop, its deletions would also hit the records of the other cluster's link.
        SHORT => {
            let retention = pair.plan.retention.filter(|_| !shares_topics(pair));
            settings.extend(retention.map(|time| ("retention.ms", time.as_millis().to_string())));
            1
        }
        TABLE => {
            let compaction = [
                ("cleanup.policy", "compact"),
                ("min.cleanable.dirty.ratio", "0"),
                ("min.compaction.lag.ms", "200"),
                ("delete.retention.ms", "2000"),
            ];
            settings.extend(compaction.map(|(key, value)| (key, value.to_owned())));
            1
        }
        LATE => {
            settings.push(("message.timestamp.type", "LogAppendTime".to_owned()));
            settings.retain(|_| pair.plan.is_pull());
            1
        }
        _ => {
            settings.clear();
            2
        }
    };
    create_with(run, name, partition_count, &settings).await
}

/// Whether two push links write to the topics that they read.
pub(super) fn shares_topics(pair: &Pair) -> bool {
    pair.linking().count() > 1 && !pair.plan.prefix
}

async fn create_with(
    run: &Rc<Run>,
    name: &str,
    partition_count: i32,
    settings: &[(&'static str, String)],
) -> Result<(), Failure> {
    let mut client = DirectClient::new(run, "admin");
    persist(run, "admin", async || {
        let shape = (partition_count, run.replication());
        match admin::create(&mut client.route, name, shape, settings).await? {
            TOPIC_ALREADY_EXISTS => Ok(()),
            code => client.succeeded(code),
        }
    })
    .await
}

/// The number of partitions of `topic`; 0 if it does not exist.
pub(super) fn partition_count(run: &Run, topic: &str) -> i32 {
    metadata_of(run)
        .topic(topic)
        .map_or(0, |topic| topic.partitions.len() as i32)
}

pub(super) fn key_of(run: &Run, (topic, index): (&str, i32)) -> Option<TopicIdPartition> {
    Some(TopicIdPartition::new(
        metadata_of(run).topic(topic)?.id,
        index as u32,
    ))
}

/// The replica that leads `partition`, if its broker is up.
pub(super) fn leader_of(run: &Run, partition: (&str, i32)) -> Option<Arc<Partition>> {
    let leader = run.cluster.partition(partition.0, partition.1)?.leader?;
    let catalog = run.cluster.node(leader.0 as u8).broker()?.catalog();
    catalog
        .with_key(key_of(run, partition)?)
        .filter(|replica| replica.is_leader())
        .cloned()
}

/// Fetches all records of `partition`, without isolation.
pub(super) async fn consume(run: &Rc<Run>, partition: (&str, i32)) -> Result<Consumed, Failure> {
    let mut client = DirectClient::new(run, "reader");
    persist(run, "reader", async || {
        let offsets = leader_of(run, partition)
            .ok_or(ClientError::NoLeader)?
            .offsets();
        let (start, end) = (offsets.start.wire(), offsets.end.wire());
        let (mut records, mut next) = (Vec::new(), start);
        while next < end {
            let part = client.fetch(partition, next).await?;
            client.succeeded(part.error_code)?;
            let batches =
                decode_batches(part.records.unwrap_or_default()).map_err(ClientError::Malformed)?;
            let last_end = batches
                .last()
                .map(|batch| batch.end)
                .filter(|end| *end > next);
            let fetched = batches.into_iter().filter(|batch| !batch.is_control);
            records.extend(
                fetched
                    .flat_map(|batch| batch.records)
                    .filter(|record| record.offset >= next),
            );
            next = last_end.ok_or(ClientError::TimedOut)?;
        }
        Ok(Consumed {
            start,
            records,
            end,
        })
    })
    .await
}

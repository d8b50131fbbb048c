//! Asks the source's partition leaders for offsets. Each request names the leader epoch, so that a former
//! leader does not respond (KIP-320).

use std::collections::BTreeMap;

use futures_util::future::join_all;
use highwater_kafka_client::{Client, ClientError, Cluster, Topic};
use highwater_types::{EpochEnd, LeaderEpoch, Offset, TopicId, TopicIdPartition};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    BrokerId, ListOffsetsRequest, OffsetForLeaderEpochRequest, TopicName,
};

use super::mirrored_topics::{MirroredTopics, keys_of};
use super::source::{OMITTED, call, error_text, wire};

/// The replica id of a consumer.
const CONSUMER: BrokerId = BrokerId(-1);

/// A partition of the source that is mirrored.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourcePartition<'a> {
    /// The local partition.
    pub(super) key: TopicIdPartition,
    topic: &'a str,
    index: i32,
    leader: i32,
    leader_epoch: i32,
}

/// The offsets that ListOffsets can return.
#[derive(Clone, Copy, Debug)]
pub(super) enum Watermark {
    LogStart,
    LastStable,
    High,
}

/// For each local partition, the source's response or why there is none.
pub(super) type ByPartition<T> = BTreeMap<TopicIdPartition, Result<T, String>>;

type ByTopic<'a> = BTreeMap<&'a str, Vec<SourcePartition<'a>>>;
type Entries<T> = Vec<(TopicName, i32, Result<T, String>)>;

/// The partitions of those `mirrored` topics that `cluster` still has.
pub(super) fn source_partitions<'a>(
    mirrored: &MirroredTopics,
    cluster: &'a Cluster,
) -> Vec<SourcePartition<'a>> {
    let mut all = Vec::new();
    for topic in mirrored.iter() {
        let Ok(source) = topic.source(cluster) else {
            continue;
        };
        all.extend(partitions_of(source, keys_of(&topic.local)));
    }
    all
}

/// Whether `source`, which need not be mirrored, has ever had a record.
pub(super) async fn has_records(client: &Client, source: &Topic) -> Result<bool, String> {
    let keys = (0..).map(|index| TopicIdPartition::new(TopicId::NONE, index));
    let partitions = Vec::from_iter(partitions_of(source, keys));
    let mut ends = watermarks(client, &partitions, Watermark::High)
        .await
        .into_values();
    ends.try_fold(false, |found, end| Ok(found || end? > Offset::ZERO))
}

fn partitions_of(
    source: &Topic,
    keys: impl Iterator<Item = TopicIdPartition>,
) -> impl Iterator<Item = SourcePartition<'_>> {
    keys.zip(&source.partitions)
        .map(|(key, partition)| SourcePartition {
            key,
            topic: &source.name,
            index: partition.index,
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
        })
}

pub(super) async fn watermarks(
    client: &Client,
    partitions: &[SourcePartition<'_>],
    watermark: Watermark,
) -> ByPartition<Offset> {
    let (timestamp, isolation_level) = match watermark {
        Watermark::LogStart => (-2, 0),
        Watermark::LastStable => (-1, 1),
        Watermark::High => (-1, 0),
    };
    let entry = |partition: &SourcePartition<'_>| {
        ListOffsetsPartition::default()
            .with_partition_index(partition.index)
            .with_current_leader_epoch(partition.leader_epoch)
            .with_timestamp(timestamp)
    };
    ask_leaders(partitions, async |leader, topics: &ByTopic<'_>| {
        let topics = topics.iter().map(|(name, partitions)| {
            ListOffsetsTopic::default()
                .with_name(wire(name))
                .with_partitions(partitions.iter().map(entry).collect())
        });
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER)
            .with_isolation_level(isolation_level)
            .with_topics(topics.collect());
        let mut entries = Vec::new();
        for topic in call(client, leader, &request, 4..=7).await?.topics {
            entries.extend(topic.partitions.iter().map(|entry| {
                let offset = Offset::from_wire(entry.offset).filter(|_| entry.error_code == 0);
                let offset = offset.ok_or_else(|| error_text(entry.error_code));
                (topic.name.clone(), entry.partition_index, offset)
            }));
        }
        Ok(entries)
    })
    .await
}

/// For each partition in `epochs`: where the source's latest epoch up to that one ends, or `None` if the
/// source has not reached that epoch.
pub(super) async fn epoch_ends(
    client: &Client,
    partitions: &[SourcePartition<'_>],
    epochs: &BTreeMap<TopicIdPartition, LeaderEpoch>,
) -> ByPartition<Option<EpochEnd>> {
    let mut asked = partitions.to_vec();
    asked.retain(|partition| epochs.contains_key(&partition.key));
    let entry = |partition: &SourcePartition<'_>| {
        OffsetForLeaderPartition::default()
            .with_partition(partition.index)
            .with_current_leader_epoch(partition.leader_epoch)
            .with_leader_epoch(epochs[&partition.key].wire())
    };
    ask_leaders(&asked, async |leader, topics: &ByTopic<'_>| {
        let topics = topics.iter().map(|(name, partitions)| {
            OffsetForLeaderTopic::default()
                .with_topic(wire(name))
                .with_partitions(partitions.iter().map(entry).collect())
        });
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id(CONSUMER)
            .with_topics(topics.collect());
        let mut entries = Vec::new();
        for topic in call(client, leader, &request, 3..=4).await?.topics {
            entries.extend(topic.partitions.iter().map(|entry| {
                let epoch = LeaderEpoch::from_wire(entry.leader_epoch);
                let end = epoch.zip(Offset::from_wire(entry.end_offset));
                let end = match entry.error_code {
                    0 => Ok(end.map(|(epoch, end_offset)| EpochEnd { epoch, end_offset })),
                    code => Err(error_text(code)),
                };
                (topic.topic.clone(), entry.partition, end)
            }));
        }
        Ok(entries)
    })
    .await
}

/// Calls `ask` for all leaders at once. The result has exactly the keys of `partitions`.
async fn ask_leaders<'a, T>(
    partitions: &[SourcePartition<'a>],
    ask: impl AsyncFn(i32, &ByTopic<'a>) -> Result<Entries<T>, ClientError>,
) -> ByPartition<T> {
    let mut leaders = BTreeMap::<i32, ByTopic<'a>>::new();
    for partition in partitions {
        let topics = leaders.entry(partition.leader).or_default();
        topics.entry(partition.topic).or_default().push(*partition);
    }
    let of_leader = async |leader: i32, topics: &ByTopic<'a>| {
        let (entries, absent) = match leader {
            ..0 => (Vec::new(), "it has no leader at the source".to_owned()),
            _ => match ask(leader, topics).await {
                Ok(entries) => (entries, OMITTED.to_owned()),
                Err(error) => (Vec::new(), error.to_string()),
            },
        };
        let entries = entries.into_iter();
        let mut entries =
            BTreeMap::from_iter(entries.map(|(name, index, entry)| ((name, index), entry)));
        Vec::from_iter(topics.values().flatten().map(|partition| {
            let entry = entries.remove(&(wire(partition.topic), partition.index));
            (partition.key, entry.unwrap_or_else(|| Err(absent.clone())))
        }))
    };
    let calls = leaders
        .iter()
        .map(|(leader, topics)| of_leader(*leader, topics));
    join_all(calls).await.into_iter().flatten().collect()
}

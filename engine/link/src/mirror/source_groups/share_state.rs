//! Moves the start offsets of Kafka's share groups past the records that are acknowledged.
//!
//! Kafka stores, and so describes, the start offset that it had before the last acknowledgement. Only the
//! share coordinator shows the rest, and only to a user with CLUSTER_ACTION.

use std::collections::BTreeMap;

use futures_util::future::{join_all, try_join_all};
use highwater_kafka_client::Connection;
use highwater_types::{Offset, TopicId, TopicIdPartition};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::read_share_group_state_request::{PartitionData, ReadStateData};
use kafka_protocol::messages::read_share_group_state_response::{PartitionResult, StateBatch};
use kafka_protocol::messages::{FindCoordinatorRequest, ReadShareGroupStateRequest};

use super::{GroupFault, OffsetReader, SourceGroup};
use crate::mirror::mirrored_topics::keys_of;
use crate::mirror::source::{call, error_text, wire};

const SHARE_KEY_TYPE: i8 = 2;
/// The delivery states `Acknowledged` and `Archived`.
const DONE: [i8; 2] = [2, 4];

/// The source's partition for each mirrored one, with its leader epoch.
type Sources = BTreeMap<TopicIdPartition, (TopicIdPartition, i32)>;

impl OffsetReader<'_> {
    /// Advances the share groups among `read`, whose ids are `names`.
    pub(super) async fn pass_acknowledged(
        &self,
        connection: &Connection,
        names: &[&str],
        read: &mut [Result<SourceGroup, GroupFault>],
    ) {
        if connection
            .version::<ReadShareGroupStateRequest>(0..=0)
            .is_err()
        {
            return;
        }
        let mut sources = Sources::new();
        for topic in self.mirrored.iter() {
            let partitions = topic
                .source(self.cluster)
                .into_iter()
                .flat_map(|it| &it.partitions);
            sources.extend(keys_of(&topic.local).zip(partitions).map(|(key, source)| {
                let source_key = TopicIdPartition::new(topic.source_id, key.partition);
                (key, (source_key, source.leader_epoch))
            }));
        }
        let sources = &sources;
        let calls = names.iter().zip(read).map(async |(name, read)| {
            if let Ok(group) = read
                && group.is_share
                && let Err(fault) = self.advance(connection, name, group, sources).await
            {
                *read = Err(fault);
            }
        });
        join_all(calls).await;
    }

    async fn advance(
        &self,
        connection: &Connection,
        name: &str,
        group: &mut SourceGroup,
        sources: &Sources,
    ) -> Result<(), GroupFault> {
        let by_source = group
            .offsets
            .keys()
            .filter_map(|key| Some((sources.get(key)?.0, *key)));
        let by_source = BTreeMap::from_iter(by_source);
        let text =
            |key: &TopicIdPartition| format!("{name}:{}:{}", key.topic.kafka_text(), key.partition);
        let by_text = BTreeMap::from_iter(by_source.keys().map(|key| (text(key), *key)));
        let request = FindCoordinatorRequest::default()
            .with_key_type(SHARE_KEY_TYPE)
            .with_coordinator_keys(by_text.keys().map(|text| wire(text)).collect());
        let mut topics = BTreeMap::<i32, BTreeMap<TopicId, Vec<PartitionData>>>::new();
        for found in connection.call(&request, 6..=6).await?.coordinators {
            if is_shown(found.error_code)?
                && let Some(key) = by_text.get(found.key.as_str())
            {
                // The coordinator stores a newer epoch than it knows, so it must be the leader's.
                let partition = PartitionData::default()
                    .with_partition(key.partition.cast_signed())
                    .with_leader_epoch(sources[&by_source[key]].1);
                let of_broker = topics.entry(found.node_id.0).or_default();
                of_broker.entry(key.topic).or_default().push(partition);
            }
        }
        let calls = topics.into_iter().map(async |(broker, topics)| {
            let topics = topics.into_iter().map(|(id, partitions)| {
                let topic = ReadStateData::default().with_topic_id(id.uuid());
                topic.with_partitions(partitions)
            });
            let request = ReadShareGroupStateRequest::default()
                .with_group_id(wire(name))
                .with_topics(topics.collect());
            call(self.client, broker, &request, 0..=0).await
        });
        for topic in try_join_all(calls)
            .await?
            .into_iter()
            .flat_map(|it| it.results)
        {
            for state in topic.partitions {
                let id = TopicId::from_uuid(topic.topic_id);
                let key =
                    by_source.get(&TopicIdPartition::new(id, state.partition.cast_unsigned()));
                if is_shown(state.error_code)?
                    && let Some((start, _)) = key.and_then(|key| group.offsets.get_mut(key))
                {
                    *start = first_open(*start, state);
                }
            }
        }
        Ok(())
    }
}

/// Whether the error `code` is none. Fails unless the described start offset is all that can be known.
fn is_shown(code: i16) -> Result<bool, GroupFault> {
    match ResponseError::try_from_code(code) {
        Some(error) if error.is_retriable() => Err(GroupFault::Unavailable(error_text(code))),
        error => Ok(error.is_none()),
    }
}

/// The first offset from `start` on whose record may still be delivered.
fn first_open(start: Offset, mut state: PartitionResult) -> Offset {
    state.state_batches.sort_by_key(|batch| batch.first_offset);
    let passed = |next: i64, batch: &StateBatch| {
        if DONE.contains(&batch.delivery_state) && batch.first_offset <= next {
            next.max(batch.last_offset.saturating_add(1))
        } else {
            next
        }
    };
    Offset::from_wire(state.state_batches.iter().fold(start.wire(), passed)).unwrap_or(start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_passes_only_what_is_done_without_a_gap() {
        let start_after = |batches: &[(i64, i64, i8)]| {
            let batches = batches.iter().map(|(first, last, state)| {
                let batch = StateBatch::default().with_first_offset(*first);
                batch.with_last_offset(*last).with_delivery_state(*state)
            });
            first_open(
                Offset(5),
                PartitionResult::default().with_state_batches(batches.collect()),
            )
            .0
        };
        assert_eq!(start_after(&[]), 5);
        assert_eq!(start_after(&[(8, 9, 4), (0, 7, 2), (11, 12, 2)]), 10);
        assert_eq!(start_after(&[(5, 5, 0), (6, 9, 2)]), 5);
    }
}

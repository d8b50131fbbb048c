//! Asks a source broker where epochs end and where logs start, for many partitions at once.

use std::ops::RangeInclusive;
use std::rc::Rc;

use highwater_kafka_client::{ClientError, Connection};
use highwater_protocol_kafka::batch::mirror::OFFSET_MAX;
use highwater_types::{EpochEnd, LeaderEpoch, Offset};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, OffsetForLeaderEpochRequest};

use super::cursor::Query;
use super::fetch_session::Requested;
use super::fetcher::Fetcher;
use super::partition::PulledPartition;
use super::problems;

/// The replica id of a client.
const CONSUMER: BrokerId = BrokerId(-1);
/// The timestamp in ListOffsets that stands for the log start offset.
const EARLIEST: i64 = -2;

const EPOCH_VERSIONS: RangeInclusive<i16> = 3..=4;
const LIST_OFFSETS_VERSIONS: RangeInclusive<i16> = 4..=7;

/// Checks that the broker of `connection` has the requests without which nothing can be mirrored.
pub(crate) fn check_versions(connection: &Connection) -> Result<(), ClientError> {
    Fetcher::fetch_version::<()>(connection, &[])?;
    connection.version::<ListOffsetsRequest>(LIST_OFFSETS_VERSIONS)?;
    connection.version::<OffsetForLeaderEpochRequest>(EPOCH_VERSIONS)?;
    Ok(())
}

/// Lookups. Each is fenced by the leader epoch (KIP-320).
impl Fetcher<'_> {
    /// Sends [`Query::EpochEnd`] for `partitions`.
    pub(super) async fn find_epoch_ends(
        &self,
        connection: &Connection,
        partitions: &[Requested<LeaderEpoch>],
    ) -> Result<(), ClientError> {
        let topics = partitions
            .chunk_by(Requested::has_same_topic)
            .map(|partitions| {
                let topic = OffsetForLeaderTopic::default().with_topic(partitions[0].topic_name());
                let partitions = partitions.iter().map(|partition| {
                    OffsetForLeaderPartition::default()
                        .with_partition(partition.index())
                        .with_current_leader_epoch(partition.current_leader_epoch())
                        .with_leader_epoch(partition.value.wire())
                });
                topic.with_partitions(partitions.collect())
            });
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id(CONSUMER)
            .with_topics(topics.collect());
        for topic in connection.call(&request, EPOCH_VERSIONS).await?.topics {
            for found in topic.partitions {
                let is_asked = |query| matches!(query, Query::EpochEnd(_));
                let place = (&**topic.topic, found.partition);
                let Some(partition) = self.answered(place, found.error_code, is_asked) else {
                    continue;
                };
                let end = LeaderEpoch::from_wire(found.leader_epoch)
                    .zip(Offset::from_wire(found.end_offset));
                let end = end.map(|(epoch, end_offset)| EpochEnd { epoch, end_offset });
                self.pull.runtime().mark("link.pull-validated");
                partition.state.borrow_mut().cursor.on_epoch_end(end);
                self.after_response(&partition);
            }
        }
        Ok(())
    }

    /// Sends [`Query::LogStart`] for `partitions`.
    pub(super) async fn find_log_starts(
        &self,
        connection: &Connection,
        partitions: &[Requested<()>],
    ) -> Result<(), ClientError> {
        let topics = partitions
            .chunk_by(Requested::has_same_topic)
            .map(|partitions| {
                let topic = ListOffsetsTopic::default().with_name(partitions[0].topic_name());
                let partitions = partitions.iter().map(|partition| {
                    ListOffsetsPartition::default()
                        .with_partition_index(partition.index())
                        .with_current_leader_epoch(partition.current_leader_epoch())
                        .with_timestamp(EARLIEST)
                });
                topic.with_partitions(partitions.collect())
            });
        let request = ListOffsetsRequest::default()
            .with_replica_id(CONSUMER)
            .with_topics(topics.collect());
        for topic in connection
            .call(&request, LIST_OFFSETS_VERSIONS)
            .await?
            .topics
        {
            for found in topic.partitions {
                let is_asked = |query| query == Query::LogStart;
                let place = (&**topic.name, found.partition_index);
                let Some(partition) = self.answered(place, found.error_code, is_asked) else {
                    continue;
                };
                let (mut state, now) = (partition.state.borrow_mut(), self.pull.runtime().mono());
                match Offset::from_wire(found.offset).filter(|start| *start <= OFFSET_MAX) {
                    Some(start) if state.cursor.on_log_start(start, now) => {}
                    Some(_) => {
                        self.pull.runtime().mark("link.pull-above-source-end");
                        self.fail(
                            &mut state,
                            problems::rejected(ResponseError::OffsetOutOfRange),
                        );
                    }
                    None => self.fail(&mut state, problems::invalid_offsets()),
                }
                drop(state);
                self.after_response(&partition);
            }
        }
        Ok(())
    }

    /// The partition with this topic name and index, if it waits for this response and that is no error.
    fn answered(
        &self,
        (topic, index): (&str, i32),
        error_code: i16,
        is_asked: fn(Query) -> bool,
    ) -> Option<Rc<PulledPartition>> {
        let topic = self.pull.context.broker.catalog().named(topic)?.id;
        let partition = self.waiting(topic, index, is_asked)?;
        let Some(error) = ResponseError::try_from_code(error_code) else {
            return Some(partition);
        };
        self.fail(&mut partition.state.borrow_mut(), problems::rejected(error));
        None
    }
}

//! ShareFetch, ShareAcknowledge and DescribeShareGroupOffsets, whose latest versions
//! `kafka-protocol` lacks. Nested structs that need no change are those of that crate.
//!
//! Source: KIP-932; KIP-1206 (acquire mode), KIP-1222 (renewal) and KIP-1226 (lag).

mod field;
#[cfg(test)]
mod tests;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::share_acknowledge_request::AcknowledgeTopic;
use kafka_protocol::messages::share_acknowledge_response::{self, ShareAcknowledgeTopicResponse};
use kafka_protocol::messages::share_fetch_request::{FetchTopic, ForgottenTopic};
use kafka_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint,
};
use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::VersionRange;
use uuid::Uuid;

use self::field::{Field, Output, api, structs, unchanged};
use super::protocol::{CodecError, Decodable, Encodable, HeaderVersion, Message, Request};
use super::response::put_header;
use super::{ApiKey, FRAME_LEN_BYTES, MessageError, Response, StrBytes};

api!(ShareFetch, 1..=2, ShareFetchRequest -> ShareFetchResponse);
api!(ShareAcknowledge, 1..=2, ShareAcknowledgeRequest -> ShareAcknowledgeResponse);
api!(DescribeShareGroupOffsets, 0..=1, DescribeShareGroupOffsetsRequest -> DescribeShareGroupOffsetsResponse);

unchanged! {
    FetchTopic, ForgottenTopic, AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, AcknowledgeTopic,
    ShareAcknowledgeTopicResponse, share_acknowledge_response::NodeEndpoint,
    DescribeShareGroupOffsetsRequestGroup,
}

structs! {
    /// Acknowledges records, and acquires more.
    ShareFetchRequest {
        /// The share group.
        group_id: Option<GroupId>,
        /// The member.
        member_id: Option<StrBytes>,
        /// 0 opens a share session, and -1 closes it. Otherwise it counts the session's requests.
        share_session_epoch: i32,
        /// How long the broker may wait for records.
        max_wait_ms: i32,
        /// The size of records to wait for.
        min_bytes: i32,
        /// The limit on the size of the records.
        max_bytes: i32,
        /// The limit on acquired records.
        max_records: i32,
        /// The preferred number of records in an acquired range.
        batch_size: i32,
        /// 0 if `max_records` may be exceeded to complete a batch, 1 if it is strict.
        share_acquire_mode: i8 [since 2, else 0],
        /// Whether any acknowledgement renews a lock.
        is_renew_ack: bool [since 2, else false],
        /// The partitions to add to the session, and the acknowledgements.
        topics: Vec<FetchTopic>,
        /// The partitions to remove from the session.
        forgotten_topics_data: Vec<ForgottenTopic>,
    }

    /// The response to a [`ShareFetchRequest`].
    ShareFetchResponse {
        /// The delay that a quota imposes.
        throttle_time_ms: i32,
        /// The error of the whole request, or 0.
        error_code: i16,
        /// The description of that error.
        error_message: Option<StrBytes>,
        /// How long the acquired records are locked.
        acquisition_lock_timeout_ms: i32,
        /// The results by topic.
        responses: Vec<ShareFetchableTopicResponse>,
        /// The addresses of the leaders that the results name.
        node_endpoints: Vec<NodeEndpoint>,
    }

    /// One topic of a [`ShareFetchResponse`].
    ShareFetchableTopicResponse {
        /// The topic.
        topic_id: Uuid,
        /// The results by partition.
        partitions: Vec<PartitionData>,
    }

    /// One partition of a [`ShareFetchResponse`].
    PartitionData {
        /// The partition.
        partition_index: i32,
        /// The error of the fetch, or 0.
        error_code: i16,
        /// The description of that error.
        error_message: Option<StrBytes>,
        /// The error of the acknowledgements, or 0.
        acknowledge_error_code: i16,
        /// The description of that error.
        acknowledge_error_message: Option<StrBytes>,
        /// The leader, if the error says that it is another broker.
        current_leader: LeaderIdAndEpoch,
        /// Whole batches, which may contain records that were not acquired.
        records: Records,
        /// The acquired ranges in ascending order.
        acquired_records: Vec<AcquiredRecords>,
    }

    /// Acknowledges records.
    ShareAcknowledgeRequest {
        /// The share group.
        group_id: Option<GroupId>,
        /// The member.
        member_id: Option<StrBytes>,
        /// As in [`ShareFetchRequest`], but not 0.
        share_session_epoch: i32,
        /// Whether any acknowledgement renews a lock.
        is_renew_ack: bool [since 2, else false],
        /// The acknowledgements.
        topics: Vec<AcknowledgeTopic>,
    }

    /// The response to a [`ShareAcknowledgeRequest`].
    ShareAcknowledgeResponse {
        /// The delay that a quota imposes.
        throttle_time_ms: i32,
        /// The error of the whole request, or 0.
        error_code: i16,
        /// The description of that error.
        error_message: Option<StrBytes>,
        /// How long the renewed records are locked.
        acquisition_lock_timeout_ms: i32 [since 2, else 0],
        /// The results by topic.
        responses: Vec<ShareAcknowledgeTopicResponse>,
        /// The addresses of the leaders that the results name.
        node_endpoints: Vec<share_acknowledge_response::NodeEndpoint>,
    }

    /// Asks for the start offsets and the lag of share groups.
    DescribeShareGroupOffsetsRequest {
        /// The groups and their partitions.
        groups: Vec<DescribeShareGroupOffsetsRequestGroup>,
    }

    /// The response to a [`DescribeShareGroupOffsetsRequest`].
    DescribeShareGroupOffsetsResponse {
        /// The delay that a quota imposes.
        throttle_time_ms: i32,
        /// The results by group.
        groups: Vec<DescribeShareGroupOffsetsResponseGroup>,
    }

    /// One group of a [`DescribeShareGroupOffsetsResponse`].
    DescribeShareGroupOffsetsResponseGroup {
        /// The share group.
        group_id: GroupId,
        /// The results by topic.
        topics: Vec<DescribeShareGroupOffsetsResponseTopic>,
        /// The error of the whole group, or 0.
        error_code: i16,
        /// The description of that error.
        error_message: Option<StrBytes>,
    }

    /// One topic of a [`DescribeShareGroupOffsetsResponse`].
    DescribeShareGroupOffsetsResponseTopic {
        /// The topic's name.
        topic_name: TopicName,
        /// The topic's id.
        topic_id: Uuid,
        /// The results by partition.
        partitions: Vec<DescribeShareGroupOffsetsResponsePartition>,
    }

    /// One partition of a [`DescribeShareGroupOffsetsResponse`].
    DescribeShareGroupOffsetsResponsePartition {
        /// The partition.
        partition_index: i32,
        /// The start offset of the share partition, or -1.
        start_offset: i64,
        /// The partition's leader epoch.
        leader_epoch: i32,
        /// The number of records whose delivery is not complete, or -1 if unknown.
        lag: i64 [since 1, else -1],
        /// The error, or 0.
        error_code: i16,
        /// The description of that error.
        error_message: Option<StrBytes>,
    }
}

/// Record batches, as the concatenation of these buffers. Decoding yields exactly one buffer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records(pub Vec<Bytes>);

impl ShareFetchResponse {
    /// Encodes the response frame for request `correlation_id` as a list of parts, so that record
    /// bytes reach the socket writer without a copy. No part is empty.
    ///
    /// # Errors
    /// [`MessageError::Unencodable`] if the frame would exceed 2 GiB.
    pub fn encode_parts(
        &self,
        correlation_id: i32,
        version: i16,
    ) -> Result<Vec<Bytes>, MessageError> {
        const HEADER_LEN: usize = 5;
        let key = ApiKey::ShareFetch;
        let unencodable = |why| MessageError::Unencodable { key, version, why };
        let body = Output::of(self, version).map_err(|why| unencodable(why.to_string()))?;
        let len = HEADER_LEN + body.len();
        let mut head = BytesMut::with_capacity(FRAME_LEN_BYTES + HEADER_LEN);
        head.put_i32(i32::try_from(len).map_err(|_| unencodable(format!("{len} bytes")))?);
        put_header(correlation_id, true, &mut head);
        let parts = [head.freeze()].into_iter().chain(body.parts);
        Ok(parts.chain([body.tail.freeze()]).collect())
    }
}

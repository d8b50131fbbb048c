//! Request decoding: one frame becomes a [`Request`], which has one variant per API.

use bytes::Bytes;

use super::api::ApiKey;
use super::error::{Malformed, MalformedReason, MessageError};
use super::protocol::Decodable;
use super::{RequestHeader, guard, markers, offsets, produce};

/// The request bodies. Those of this crate take precedence.
mod m {
    pub(super) use kafka_protocol::messages::*;

    pub(super) use crate::message::share::{
        DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    };
}

macro_rules! requests {
    ($($name:ident($body:ident)),* $(,)?) => {
        /// The body of a client request.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Request {
            $(
                #[doc = concat!("The body of a ", stringify!($name), " request.")]
                $name(m::$body),
            )*
        }

        impl Request {
            /// Returns the request's API key.
            #[must_use]
            pub fn key(&self) -> ApiKey {
                match self {
                    $(Self::$name(_) => ApiKey::$name,)*
                }
            }

            /// Decodes with `kafka-protocol`. The guard must have validated `body`.
            pub(super) fn decode_guarded(key: ApiKey, version: i16, body: &mut Bytes) -> Option<Self> {
                Some(match key {
                    $(ApiKey::$name => Self::$name(m::$body::decode(body, version).ok()?),)*
                    _ => return None,
                })
            }
        }
    };
}

requests! {
    Produce(ProduceRequest),
    Fetch(FetchRequest),
    ListOffsets(ListOffsetsRequest),
    Metadata(MetadataRequest),
    OffsetCommit(OffsetCommitRequest),
    OffsetFetch(OffsetFetchRequest),
    FindCoordinator(FindCoordinatorRequest),
    JoinGroup(JoinGroupRequest),
    Heartbeat(HeartbeatRequest),
    LeaveGroup(LeaveGroupRequest),
    SyncGroup(SyncGroupRequest),
    DescribeGroups(DescribeGroupsRequest),
    ListGroups(ListGroupsRequest),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    ConsumerGroupDescribe(ConsumerGroupDescribeRequest),
    ShareGroupHeartbeat(ShareGroupHeartbeatRequest),
    ShareGroupDescribe(ShareGroupDescribeRequest),
    ShareFetch(ShareFetchRequest),
    ShareAcknowledge(ShareAcknowledgeRequest),
    DescribeShareGroupOffsets(DescribeShareGroupOffsetsRequest),
    AlterShareGroupOffsets(AlterShareGroupOffsetsRequest),
    DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest),
    ApiVersions(ApiVersionsRequest),
    CreateTopics(CreateTopicsRequest),
    DeleteTopics(DeleteTopicsRequest),
    DeleteRecords(DeleteRecordsRequest),
    InitProducerId(InitProducerIdRequest),
    AddPartitionsToTxn(AddPartitionsToTxnRequest),
    AddOffsetsToTxn(AddOffsetsToTxnRequest),
    EndTxn(EndTxnRequest),
    WriteTxnMarkers(WriteTxnMarkersRequest),
    TxnOffsetCommit(TxnOffsetCommitRequest),
    DescribeProducers(DescribeProducersRequest),
    DescribeTransactions(DescribeTransactionsRequest),
    ListTransactions(ListTransactionsRequest),
    OffsetForLeaderEpoch(OffsetForLeaderEpochRequest),
    DescribeConfigs(DescribeConfigsRequest),
    AlterConfigs(AlterConfigsRequest),
    ListConfigResources(ListConfigResourcesRequest),
    AlterReplicaLogDirs(AlterReplicaLogDirsRequest),
    DescribeLogDirs(DescribeLogDirsRequest),
    CreatePartitions(CreatePartitionsRequest),
    DeleteGroups(DeleteGroupsRequest),
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest),
    ListPartitionReassignments(ListPartitionReassignmentsRequest),
    OffsetDelete(OffsetDeleteRequest),
    DescribeClientQuotas(DescribeClientQuotasRequest),
    AlterClientQuotas(AlterClientQuotasRequest),
    DescribeCluster(DescribeClusterRequest),
    DescribeTopicPartitions(DescribeTopicPartitionsRequest),
    ElectLeaders(ElectLeadersRequest),
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest),
    DescribeQuorum(DescribeQuorumRequest),
    UpdateFeatures(UpdateFeaturesRequest),
    UnregisterBroker(UnregisterBrokerRequest),
    AddRaftVoter(AddRaftVoterRequest),
    RemoveRaftVoter(RemoveRaftVoterRequest),
    SaslHandshake(SaslHandshakeRequest),
    DescribeAcls(DescribeAclsRequest),
    CreateAcls(CreateAclsRequest),
    DeleteAcls(DeleteAclsRequest),
    SaslAuthenticate(SaslAuthenticateRequest),
    CreateDelegationToken(CreateDelegationTokenRequest),
    RenewDelegationToken(RenewDelegationTokenRequest),
    ExpireDelegationToken(ExpireDelegationTokenRequest),
    DescribeDelegationToken(DescribeDelegationTokenRequest),
    DescribeUserScramCredentials(DescribeUserScramCredentialsRequest),
    AlterUserScramCredentials(AlterUserScramCredentialsRequest),
}

/// Decodes one request frame, without its length prefix.
///
/// Strings and records in the result share the frame's memory: copy anything that outlives the
/// request. Bytes after the body are ignored.
///
/// # Errors
/// [`MessageError`]; each variant documents how to handle it.
pub fn decode_request(frame: &Bytes) -> Result<(RequestHeader, Request), MessageError> {
    let (header, header_len) = RequestHeader::decode(frame)?;
    let body = frame.slice(header_len..);
    let (key, version) = (header.key, header.version);
    let request = decode_body(key, version, body).map_err(|malformed| MessageError::Body {
        key,
        version,
        malformed,
    })?;
    Ok((header, request))
}

fn decode_body(key: ApiKey, version: i16, body: Bytes) -> Result<Request, Malformed> {
    match (key, version) {
        (ApiKey::Produce, _) => return produce::decode(version, &body).map(Request::Produce),
        (ApiKey::OffsetCommit, 10) => {
            return offsets::decode_commit_v10(&body).map(Request::OffsetCommit);
        }
        (ApiKey::OffsetFetch, 10) => {
            return offsets::decode_fetch_v10(&body).map(Request::OffsetFetch);
        }
        (ApiKey::WriteTxnMarkers, 2) => {
            return markers::decode_v2(&body).map(Request::WriteTxnMarkers);
        }
        _ => {}
    }
    guard::check(key, version, &body)?;
    let layout = layout_version(key, version);
    Request::decode_guarded(key, layout, &mut body.clone()).ok_or(Malformed {
        at: 0,
        reason: MalformedReason::InvalidField,
    })
}

/// Returns the version as which `kafka-protocol` decodes a request. It lacks some versions whose
/// request has the layout of the one before.
pub(super) fn layout_version(key: ApiKey, version: i16) -> i16 {
    match key {
        ApiKey::ListOffsets => version.min(10),
        ApiKey::DescribeLogDirs => version.min(4),
        _ => version,
    }
}

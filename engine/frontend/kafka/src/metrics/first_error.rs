//! Finds the error code under which a response is counted.

use highwater_protocol_kafka::message::{Response, messages, share};

/// A response with one or more error codes.
pub(crate) trait FirstError: Response + 'static {
    /// The first error code that is not 0, or 0.
    fn first_error(&self) -> i16;
}

/// The first error code among the elements of the nested arrays of `$it`.
macro_rules! first_in {
    ($it:expr,) => { Some($it.error_code).filter(|code| *code != 0) };
    ($it:expr, $array:ident $($rest:ident)*) => {
        $it.$array.iter().find_map(|it| first_in!(it, $($rest)*))
    };
}

/// Each `[a.b]` is a path of arrays whose elements have an error code; `[]` is the top level.
macro_rules! error_codes {
    ($($response:ident: $([$($array:ident).*])+;)*) => {$(
        impl FirstError for messages::$response {
            fn first_error(&self) -> i16 {
                $(if let Some(code) = first_in!(self, $($array)*) {
                    return code;
                })+
                0
            }
        }
    )*};
}

error_codes! {
    AddOffsetsToTxnResponse: [];
    AddRaftVoterResponse: [];
    AlterClientQuotasResponse: [entries];
    AlterConfigsResponse: [responses];
    AlterPartitionReassignmentsResponse: [] [responses.partitions];
    AlterReplicaLogDirsResponse: [results.partitions];
    AlterShareGroupOffsetsResponse: [] [responses.partitions];
    AlterUserScramCredentialsResponse: [results];
    ApiVersionsResponse: [];
    ConsumerGroupDescribeResponse: [groups];
    ConsumerGroupHeartbeatResponse: [];
    CreateAclsResponse: [results];
    CreateDelegationTokenResponse: [];
    CreatePartitionsResponse: [results];
    CreateTopicsResponse: [topics];
    DeleteAclsResponse: [filter_results] [filter_results.matching_acls];
    DeleteGroupsResponse: [results];
    DeleteRecordsResponse: [topics.partitions];
    DeleteShareGroupOffsetsResponse: [] [responses];
    DeleteTopicsResponse: [responses];
    DescribeAclsResponse: [];
    DescribeClientQuotasResponse: [];
    DescribeClusterResponse: [];
    DescribeConfigsResponse: [results];
    DescribeDelegationTokenResponse: [];
    DescribeGroupsResponse: [groups];
    DescribeLogDirsResponse: [] [results];
    DescribeProducersResponse: [topics.partitions];
    DescribeQuorumResponse: [] [topics.partitions];
    DescribeTopicPartitionsResponse: [topics] [topics.partitions];
    DescribeTransactionsResponse: [transaction_states];
    DescribeUserScramCredentialsResponse: [] [results];
    ElectLeadersResponse: [] [replica_election_results.partition_result];
    EndTxnResponse: [];
    ExpireDelegationTokenResponse: [];
    FetchResponse: [] [responses.partitions];
    FindCoordinatorResponse: [] [coordinators];
    HeartbeatResponse: [];
    IncrementalAlterConfigsResponse: [responses];
    InitProducerIdResponse: [];
    JoinGroupResponse: [];
    LeaveGroupResponse: [] [members];
    ListConfigResourcesResponse: [];
    ListGroupsResponse: [];
    ListOffsetsResponse: [topics.partitions];
    ListPartitionReassignmentsResponse: [];
    ListTransactionsResponse: [];
    MetadataResponse: [] [topics] [topics.partitions];
    OffsetCommitResponse: [topics.partitions];
    OffsetDeleteResponse: [] [topics.partitions];
    OffsetFetchResponse: [] [topics.partitions] [groups] [groups.topics.partitions];
    OffsetForLeaderEpochResponse: [topics.partitions];
    ProduceResponse: [responses.partition_responses];
    RemoveRaftVoterResponse: [];
    RenewDelegationTokenResponse: [];
    SaslAuthenticateResponse: [];
    SaslHandshakeResponse: [];
    ShareGroupDescribeResponse: [groups];
    ShareGroupHeartbeatResponse: [];
    SyncGroupResponse: [];
    TxnOffsetCommitResponse: [topics.partitions];
    UnregisterBrokerResponse: [];
    UpdateFeaturesResponse: [];
    WriteTxnMarkersResponse: [markers.topics.partitions];
}

impl FirstError for share::DescribeShareGroupOffsetsResponse {
    fn first_error(&self) -> i16 {
        first_in!(self, groups)
            .or_else(|| first_in!(self, groups topics partitions))
            .unwrap_or(0)
    }
}

impl FirstError for share::ShareAcknowledgeResponse {
    fn first_error(&self) -> i16 {
        first_in!(self,)
            .or_else(|| first_in!(self, responses partitions))
            .unwrap_or(0)
    }
}

/// Its partitions have a second error code, for their acknowledgements.
impl FirstError for share::ShareFetchResponse {
    fn first_error(&self) -> i16 {
        let partitions = self.responses.iter().flat_map(|it| &it.partitions);
        let codes = partitions.flat_map(|it| [it.error_code, it.acknowledge_error_code]);
        let mut codes = std::iter::once(self.error_code).chain(codes);
        codes.find(|code| *code != 0).unwrap_or(0)
    }
}

/// Its partitions call the field `partition_error_code`.
impl FirstError for messages::AddPartitionsToTxnResponse {
    fn first_error(&self) -> i16 {
        let transactions = self.results_by_transaction.iter();
        let topics = transactions.flat_map(|it| &it.topic_results);
        let topics = topics.chain(&self.results_by_topic_v3_and_below);
        let partitions = topics.flat_map(|it| &it.results_by_partition);
        let codes = partitions.map(|it| it.partition_error_code);
        let mut codes = std::iter::once(self.error_code).chain(codes);
        codes.find(|code| *code != 0).unwrap_or(0)
    }
}

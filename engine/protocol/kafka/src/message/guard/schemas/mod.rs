//! The layout of every supported request, derived from the decoders of `kafka-protocol`.
//!
//! A test encodes random bodies from these tables and decodes them with the crate: both must end at
//! the same byte.

mod admin;
mod cluster;
mod data;
mod groups;
mod quotas;
mod security;
mod share;
mod transactions;

use super::schema::Struct;
use crate::message::api::ApiKey;

/// The layout of API `key`, over all its versions.
///
/// # Panics
/// If `key` is not supported. Header decoding rejects such requests first.
pub(super) fn of(key: ApiKey) -> &'static Struct {
    match key {
        ApiKey::Produce => &data::PRODUCE,
        ApiKey::Fetch => &data::FETCH,
        ApiKey::ListOffsets => &data::LIST_OFFSETS,
        ApiKey::Metadata => &data::METADATA,
        ApiKey::DeleteRecords => &data::DELETE_RECORDS,
        ApiKey::InitProducerId => &data::INIT_PRODUCER_ID,
        ApiKey::OffsetForLeaderEpoch => &data::OFFSET_FOR_LEADER_EPOCH,
        ApiKey::ApiVersions => &data::API_VERSIONS,
        ApiKey::OffsetCommit => &groups::OFFSET_COMMIT,
        ApiKey::OffsetFetch => &groups::OFFSET_FETCH,
        ApiKey::OffsetDelete => &groups::OFFSET_DELETE,
        ApiKey::FindCoordinator => &groups::FIND_COORDINATOR,
        ApiKey::JoinGroup => &groups::JOIN_GROUP,
        ApiKey::SyncGroup => &groups::SYNC_GROUP,
        ApiKey::Heartbeat => &groups::HEARTBEAT,
        ApiKey::LeaveGroup => &groups::LEAVE_GROUP,
        ApiKey::DescribeGroups => &groups::DESCRIBE_GROUPS,
        ApiKey::ListGroups => &groups::LIST_GROUPS,
        ApiKey::DeleteGroups => &groups::DELETE_GROUPS,
        ApiKey::ConsumerGroupHeartbeat => &groups::CONSUMER_GROUP_HEARTBEAT,
        ApiKey::ConsumerGroupDescribe => &groups::CONSUMER_GROUP_DESCRIBE,
        ApiKey::ShareGroupHeartbeat => &share::HEARTBEAT,
        ApiKey::ShareGroupDescribe => &share::DESCRIBE,
        ApiKey::ShareFetch => &share::FETCH,
        ApiKey::ShareAcknowledge => &share::ACKNOWLEDGE,
        ApiKey::DescribeShareGroupOffsets => &share::DESCRIBE_OFFSETS,
        ApiKey::AlterShareGroupOffsets => &share::ALTER_OFFSETS,
        ApiKey::DeleteShareGroupOffsets => &share::DELETE_OFFSETS,
        ApiKey::AddPartitionsToTxn => &transactions::ADD_PARTITIONS_TO_TXN,
        ApiKey::AddOffsetsToTxn => &transactions::ADD_OFFSETS_TO_TXN,
        ApiKey::EndTxn => &transactions::END_TXN,
        ApiKey::WriteTxnMarkers => &transactions::WRITE_TXN_MARKERS,
        ApiKey::TxnOffsetCommit => &transactions::TXN_OFFSET_COMMIT,
        ApiKey::DescribeProducers => &transactions::DESCRIBE_PRODUCERS,
        ApiKey::DescribeTransactions => &transactions::DESCRIBE_TRANSACTIONS,
        ApiKey::ListTransactions => &transactions::LIST_TRANSACTIONS,
        ApiKey::CreateTopics => &admin::CREATE_TOPICS,
        ApiKey::DeleteTopics => &admin::DELETE_TOPICS,
        ApiKey::CreatePartitions => &admin::CREATE_PARTITIONS,
        ApiKey::DescribeConfigs => &admin::DESCRIBE_CONFIGS,
        ApiKey::AlterConfigs => &admin::ALTER_CONFIGS,
        ApiKey::IncrementalAlterConfigs => &admin::INCREMENTAL_ALTER_CONFIGS,
        ApiKey::ListConfigResources => &admin::LIST_CONFIG_RESOURCES,
        ApiKey::AlterReplicaLogDirs => &admin::ALTER_REPLICA_LOG_DIRS,
        ApiKey::DescribeLogDirs => &admin::DESCRIBE_LOG_DIRS,
        ApiKey::DescribeCluster => &admin::DESCRIBE_CLUSTER,
        ApiKey::DescribeTopicPartitions => &admin::DESCRIBE_TOPIC_PARTITIONS,
        ApiKey::ListPartitionReassignments => &admin::LIST_PARTITION_REASSIGNMENTS,
        ApiKey::DescribeClientQuotas => &quotas::DESCRIBE_CLIENT_QUOTAS,
        ApiKey::AlterClientQuotas => &quotas::ALTER_CLIENT_QUOTAS,
        ApiKey::ElectLeaders => &cluster::ELECT_LEADERS,
        ApiKey::AlterPartitionReassignments => &cluster::ALTER_PARTITION_REASSIGNMENTS,
        ApiKey::DescribeQuorum => &cluster::DESCRIBE_QUORUM,
        ApiKey::UpdateFeatures => &cluster::UPDATE_FEATURES,
        ApiKey::UnregisterBroker => &cluster::UNREGISTER_BROKER,
        ApiKey::AddRaftVoter => &cluster::ADD_RAFT_VOTER,
        ApiKey::RemoveRaftVoter => &cluster::REMOVE_RAFT_VOTER,
        ApiKey::SaslHandshake => &security::SASL_HANDSHAKE,
        ApiKey::DescribeAcls => &security::DESCRIBE_ACLS,
        ApiKey::CreateAcls => &security::CREATE_ACLS,
        ApiKey::DeleteAcls => &security::DELETE_ACLS,
        ApiKey::SaslAuthenticate => &security::SASL_AUTHENTICATE,
        ApiKey::CreateDelegationToken => &security::CREATE_DELEGATION_TOKEN,
        ApiKey::RenewDelegationToken => &security::RENEW_DELEGATION_TOKEN,
        ApiKey::ExpireDelegationToken => &security::EXPIRE_DELEGATION_TOKEN,
        ApiKey::DescribeDelegationToken => &security::DESCRIBE_DELEGATION_TOKEN,
        ApiKey::DescribeUserScramCredentials => &security::DESCRIBE_USER_SCRAM_CREDENTIALS,
        ApiKey::AlterUserScramCredentials => &security::ALTER_USER_SCRAM_CREDENTIALS,
        other => unreachable!("{other:?} is not served"),
    }
}

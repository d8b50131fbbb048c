//! The authorization rule of every API. Source: KIP-11; `docs/operators/security-reference.md` has the table.

use highwater_broker::Broker;
use highwater_metadata::acl::Operation::{
    Alter, AlterConfigs, ClusterAction, Delete, Describe, DescribeConfigs, IdempotentWrite, Read,
    Write,
};
use highwater_metadata::acl::ResourceType;
use highwater_protocol_kafka::batch;
use highwater_protocol_kafka::message::Request;
use highwater_protocol_kafka::message::messages::{self as m, ProduceRequest};

use super::{Access, DENIED, denials, explained};
use crate::context::Context;
use crate::dispatch::{Reply, encoded};
use crate::error_code::ResponseError;
use crate::handlers::{acls, groups, produce, quotas, share, users};

/// Returns the response to `request` if the client lacks a right that the whole request needs.
///
/// The match has no wildcard arm, so a new API does not compile without a rule.
pub(crate) fn denial(broker: &Broker, context: &Context<'_>, request: &Request) -> Option<Reply> {
    let (access, version) = (context.access, context.version());
    if access.is_exempt() {
        return None;
    }
    /// `CHECK => RESPONSE` for a response that has only an error code, or
    /// `CHECK, |error| RESPONSE`.
    macro_rules! require {
        ($check:expr => $response:ident) => {
            require!($check, |error: ResponseError| m::$response::default()
                .with_error_code(error.code()))
        };
        ($check:expr, $respond:expr) => {
            $check
                .err()
                .map($respond)
                .map(|it| encoded(broker, context.header, &it))
        };
    }
    let cluster = |operation| access.cluster(operation);
    let member = |group: &str| access.group(Read, group);
    let producer = |id: &str| access.transaction(Write, id);
    match request {
        // They are part of a login, or always fail.
        Request::ApiVersions(_)
        | Request::SaslHandshake(_)
        | Request::SaslAuthenticate(_)
        | Request::CreateDelegationToken(_)
        | Request::RenewDelegationToken(_)
        | Request::ExpireDelegationToken(_)
        | Request::DescribeDelegationToken(_) => None,
        // Every client needs the brokers' addresses.
        Request::DescribeCluster(_) => None,
        // The handler omits what the client may not describe.
        Request::Metadata(_)
        | Request::DescribeTopicPartitions(_)
        | Request::ListGroups(_)
        | Request::ListTransactions(_) => None,
        // The handler checks each topic, group, transactional id or config resource.
        Request::Fetch(_)
        | Request::ListOffsets(_)
        | Request::OffsetForLeaderEpoch(_)
        | Request::DeleteRecords(_)
        | Request::DescribeProducers(_)
        | Request::CreateTopics(_)
        | Request::DeleteTopics(_)
        | Request::CreatePartitions(_)
        | Request::DescribeConfigs(_)
        | Request::AlterConfigs(_)
        | Request::IncrementalAlterConfigs(_)
        | Request::FindCoordinator(_)
        | Request::DescribeGroups(_)
        | Request::ConsumerGroupDescribe(_)
        | Request::ShareGroupDescribe(_)
        | Request::DescribeShareGroupOffsets(_)
        | Request::DeleteGroups(_)
        | Request::OffsetCommit(_)
        | Request::OffsetFetch(_)
        | Request::TxnOffsetCommit(_)
        | Request::DescribeTransactions(_) => None,
        // The handlers of these also check each topic.
        Request::Produce(it) => {
            let error = transactional_produce(access, it).err()?;
            Some(produce::reject_all(broker, context, it, (error, DENIED)))
        }
        Request::OffsetDelete(it) => {
            require!(access.group(Delete, &it.group_id) => OffsetDeleteResponse)
        }
        Request::AlterShareGroupOffsets(it) => require!(
            member(&it.group_id).map_err(explained),
            groups::share_offsets::alter_error
        ),
        Request::DeleteShareGroupOffsets(it) => require!(
            access.group(Delete, &it.group_id).map_err(explained),
            groups::share_offsets::delete_error
        ),
        Request::AddPartitionsToTxn(_) if version < 4 => None,
        Request::AddPartitionsToTxn(_) => {
            require!(cluster(ClusterAction) => AddPartitionsToTxnResponse)
        }

        Request::JoinGroup(it) => require!(member(&it.group_id), |error| denials::join_group(
            version, error
        )),
        Request::SyncGroup(it) => require!(member(&it.group_id) => SyncGroupResponse),
        Request::Heartbeat(it) => require!(member(&it.group_id) => HeartbeatResponse),
        Request::LeaveGroup(it) => require!(member(&it.group_id) => LeaveGroupResponse),
        // The coordinator omits the topics of a regular expression that the client may not describe.
        Request::ConsumerGroupHeartbeat(it) => {
            let check = subscriber(access, &it.group_id, it.subscribed_topic_names.as_deref());
            require!(check.map_err(explained), groups::consumer::heartbeat_error)
        }
        Request::ShareGroupHeartbeat(it) => {
            let check = subscriber(access, &it.group_id, it.subscribed_topic_names.as_deref());
            require!(check.map_err(explained), groups::share::heartbeat_error)
        }

        // The handlers of these two also check each topic, and reject a null group id.
        Request::ShareFetch(it) => require!(member(it.group_id.as_ref()?), share::fetch_error),
        Request::ShareAcknowledge(it) => {
            require!(member(it.group_id.as_ref()?), share::acknowledge_error)
        }

        Request::InitProducerId(it) => {
            let check = match &it.transactional_id {
                Some(id) => producer(id),
                None => idempotent_produce(access),
            };
            require!(check, denials::init_producer_id)
        }
        Request::AddOffsetsToTxn(it) => {
            let check = producer(&it.transactional_id).and_then(|()| member(&it.group_id));
            require!(check => AddOffsetsToTxnResponse)
        }
        Request::EndTxn(it) => require!(producer(&it.transactional_id) => EndTxnResponse),
        Request::WriteTxnMarkers(_) if access.allows_on_cluster(ClusterAction) => None,
        Request::WriteTxnMarkers(it) => {
            require!(cluster(Alter), |error| denials::write_markers(it, error))
        }

        Request::ListConfigResources(_) => {
            require!(cluster(DescribeConfigs) => ListConfigResourcesResponse)
        }
        Request::DescribeLogDirs(_) => {
            require!(cluster(Describe), |error| denials::describe_log_dirs(
                version, error
            ))
        }
        Request::AlterReplicaLogDirs(it) => {
            require!(cluster(Alter), |error| denials::alter_log_dirs(it, error))
        }
        Request::ElectLeaders(it) => require!(cluster(Alter), |error| denials::elect_leaders(
            it, version, error
        )),
        Request::AlterPartitionReassignments(it) => {
            require!(cluster(Alter), |error| denials::reassign(it, error))
        }
        Request::ListPartitionReassignments(_) => {
            require!(cluster(Describe) => ListPartitionReassignmentsResponse)
        }
        Request::DescribeQuorum(_) => require!(cluster(Describe) => DescribeQuorumResponse),
        Request::UpdateFeatures(_) => require!(cluster(Alter) => UpdateFeaturesResponse),
        Request::UnregisterBroker(_) => require!(cluster(Alter) => UnregisterBrokerResponse),
        Request::AddRaftVoter(_) => require!(cluster(Alter) => AddRaftVoterResponse),
        Request::RemoveRaftVoter(_) => require!(cluster(Alter) => RemoveRaftVoterResponse),

        Request::DescribeAcls(_) => {
            require!(cluster(Describe).map_err(explained), acls::describe_error)
        }
        Request::CreateAcls(it) => require!(cluster(Alter), |error| acls::create_error(
            it,
            &explained(error)
        )),
        Request::DeleteAcls(it) => require!(cluster(Alter), |error| acls::delete_error(
            it,
            &explained(error)
        )),
        Request::DescribeUserScramCredentials(it) => {
            require!(cluster(Describe), |error| users::describe_error(it, error))
        }
        Request::AlterUserScramCredentials(it) => {
            require!(cluster(Alter), |error| users::alter_error(
                it,
                &explained(error)
            ))
        }
        Request::DescribeClientQuotas(_) => require!(
            cluster(DescribeConfigs).map_err(explained),
            quotas::describe_error
        ),
        Request::AlterClientQuotas(it) => require!(cluster(AlterConfigs), |error| {
            quotas::alter_response(it.clone(), std::iter::repeat(Err(explained(error))))
        }),
    }
}

/// A heartbeat needs READ on its group, and DESCRIBE on the topics that it names.
fn subscriber(
    access: Access<'_>,
    group: &str,
    topics: Option<&[m::TopicName]>,
) -> Result<(), ResponseError> {
    access.group(Read, group)?;
    topics
        .into_iter()
        .flatten()
        .try_for_each(|name| access.topic(Describe, name))
}

/// A transactional batch needs WRITE on the request's transactional id.
fn transactional_produce(
    access: Access<'_>,
    request: &ProduceRequest,
) -> Result<(), ResponseError> {
    if let Some(id) = &request.transactional_id {
        return access.transaction(Write, id);
    }
    let partitions = request.topic_data.iter().flat_map(|it| &it.partition_data);
    let mut batches = partitions.filter_map(|it| it.records.as_deref());
    if batches.any(|it| batch::transactional_producer(it).is_some()) {
        Err(ResponseError::TransactionalIdAuthorizationFailed)
    } else {
        Ok(())
    }
}

/// A producer id needs WRITE on any topic, or IDEMPOTENT_WRITE on the cluster. Source: KIP-679.
fn idempotent_produce(access: Access<'_>) -> Result<(), ResponseError> {
    let authorizer = access.security.authorizer();
    if authorizer.allows_any(access.identity, Write, ResourceType::Topic) {
        Ok(())
    } else {
        access.cluster(IdempotentWrite)
    }
}

//! Leader election and partition reassignment: ElectLeaders, AlterPartitionReassignments,
//! ListPartitionReassignments.
//!
//! Sources: KIP-460, KIP-455.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_metadata::state::{
    ElectError, Election, ElectionRequest, PartitionState, ReassignError, Reassignment,
};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use highwater_protocol_kafka::message::messages::elect_leaders_response::{
    PartitionResult, ReplicaElectionResult,
};
use highwater_protocol_kafka::message::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use highwater_protocol_kafka::message::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
    ElectLeadersRequest, ElectLeadersResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, TopicName,
};
use highwater_types::TopicId;

use crate::KafkaFrontend;
use crate::context::Context;
use crate::deadline::await_propagation;
use crate::error_code::{ResponseError, WireCode};
use crate::handlers::topics::{ApiError, text};

/// Kafka's election types (KIP-460).
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// Handles ElectLeaders: elects the preferred replica or, in an unclean election, any live replica.
pub(crate) async fn elect(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let broker = &frontend.broker;
    let election = match request.election_type {
        UNCLEAN => Election::Unclean,
        PREFERRED => Election::Preferred,
        _ => {
            let code = ResponseError::InvalidRequest.code();
            return ElectLeadersResponse::default().with_error_code(code);
        }
    };
    let state = broker.metadata().state();
    let all = request.topic_partitions.is_none();
    let wanted: Vec<(StrBytes, i32)> = match request.topic_partitions {
        None => state
            .topics()
            .flat_map(|topic| {
                (0..)
                    .zip(&topic.partitions)
                    .map(|(at, _)| (text(&topic.name), at))
            })
            .collect(),
        Some(topics) => topics
            .into_iter()
            .flat_map(|topic| {
                let name = topic.topic.0;
                let partitions = topic.partitions.into_iter();
                partitions.map(move |partition| (name.clone(), partition))
            })
            .collect(),
    };
    // `TopicId::NONE` stands for a topic that does not exist.
    let elections: Vec<ElectionRequest> = wanted
        .iter()
        .map(|(name, partition)| {
            let id = state.topic(name).map_or(TopicId::NONE, |topic| topic.id);
            election.of(id, u32::try_from(*partition).unwrap_or(u32::MAX))
        })
        .collect();
    drop(state);
    let responses = match broker.metadata().elect(&elections).await {
        Ok(responses) => responses,
        Err(error) => {
            return ElectLeadersResponse::default().with_error_code(error.code());
        }
    };
    await_propagation(broker, request.timeout_ms).await;
    let mut topics: BTreeMap<StrBytes, Vec<PartitionResult>> = BTreeMap::new();
    for ((name, partition), response) in wanted.into_iter().zip(responses) {
        let results = topics.entry(name).or_default();
        if all && response == Err(ElectError::NotNeeded) {
            // For a request that covers all partitions, Kafka lists every topic, but only the
            // partitions that needed an election.
            continue;
        }
        let result = PartitionResult::default().with_partition_id(partition);
        results.push(match response {
            Ok(()) => result.with_error_message(None),
            Err(error) => result
                .with_error_code(error.code())
                .with_error_message(Some(StrBytes::from_string(error.to_string()))),
        });
    }
    let results = topics.into_iter().map(|(name, partitions)| {
        ReplicaElectionResult::default()
            .with_topic(TopicName(name))
            .with_partition_result(partitions)
    });
    ElectLeadersResponse::default().with_replica_election_results(results.collect())
}

/// Handles AlterPartitionReassignments: starts or cancels reassignments, and responds once they
/// have started. Source: KIP-455, KIP-860.
pub(crate) async fn reassign(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let broker = &frontend.broker;
    let response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(request.allow_replication_factor_change);
    let state = broker.metadata().state();
    // `resized` records, per partition, whether its reassignment is rejected for changing the
    // replication factor.
    let (mut moves, mut resized) = (Vec::new(), Vec::new());
    for topic in &request.topics {
        let found = state.topic(&topic.name);
        for partition in &topic.partitions {
            let id = found.map_or(TopicId::NONE, |topic| topic.id);
            let number = u32::try_from(partition.partition_index).unwrap_or(u32::MAX);
            let target = partition.replicas.as_ref();
            let target: Option<Vec<i32>> =
                target.map(|replicas| replicas.iter().map(|id| id.0).collect());
            let known = found.and_then(|topic| topic.partitions.get(number as usize));
            let has = known.map(|state| state.replicas.len() - state.removing.len());
            let wants = target.as_ref().map(Vec::len).or(has);
            let is_refused = !request.allow_replication_factor_change && wants != has;
            resized.push(is_refused && has.is_some());
            if resized.last() == Some(&false) {
                moves.push(Reassignment::new(id, number, target));
            }
        }
    }
    drop(state);
    let mut responses = match broker.metadata().reassign(&moves).await {
        Ok(responses) => responses.into_iter(),
        Err(error) => {
            return response
                .with_error_code(error.code())
                .with_error_message(Some(StrBytes::from_string(error.to_string())));
        }
    };
    await_propagation(broker, request.timeout_ms).await;
    let mut resized = resized.into_iter();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let response = ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index);
            if resized.next() == Some(true) {
                let why = "the reassignment would change the replication factor";
                return response
                    .with_error_code(ResponseError::InvalidReplicationFactor.code())
                    .with_error_message(Some(StrBytes::from_static_str(why)));
            }
            match responses.next().expect("one result per reassignment") {
                Ok(()) => response.with_error_message(None),
                Err(error) => {
                    let (code, why) = api_error(&error);
                    response
                        .with_error_code(code.code())
                        .with_error_message(Some(StrBytes::from_string(why)))
                }
            }
        });
        let partitions = partitions.collect();
        ReassignableTopicResponse::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    response
        .with_error_message(None)
        .with_responses(topics.collect())
}

fn api_error(error: &ReassignError) -> ApiError {
    (error.wire(), error.to_string())
}

/// Handles ListPartitionReassignments: lists the reassignments in progress.
pub(crate) async fn list_reassignments(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let broker = &frontend.broker;
    // A client takes an empty list to mean that its reassignment has finished.
    let metadata = broker.metadata();
    if metadata.is_controller() && !metadata.is_still_controller().await {
        let code = ResponseError::NotController.code();
        return ListPartitionReassignmentsResponse::default().with_error_code(code);
    }
    let wanted: Option<BTreeMap<String, Vec<i32>>> = request.topics.map(|topics| {
        let topics = topics.into_iter();
        topics
            .map(|topic| (topic.name.to_string(), topic.partition_indexes))
            .collect()
    });
    let state = broker.metadata().state();
    let mut topics = Vec::new();
    for topic in state.topics() {
        let requested = wanted.as_ref().map(|wanted| wanted.get(&*topic.name));
        if requested == Some(None) {
            continue;
        }
        let requested = |index| {
            requested
                .flatten()
                .is_none_or(|requested| requested.contains(&index))
        };
        let moving = (0..).zip(&topic.partitions).filter(|(index, state)| {
            requested(*index) && !(state.adding.is_empty() && state.removing.is_empty())
        });
        let moving: Vec<_> = moving.map(|(index, state)| ongoing(index, state)).collect();
        if !moving.is_empty() {
            topics.push(
                OngoingTopicReassignment::default()
                    .with_name(TopicName(text(&topic.name)))
                    .with_partitions(moving),
            );
        }
    }
    ListPartitionReassignmentsResponse::default()
        .with_error_message(None)
        .with_topics(topics)
}

fn ongoing(index: i32, state: &PartitionState) -> OngoingPartitionReassignment {
    let wire = |brokers: &[highwater_types::BrokerId]| -> Vec<BrokerId> {
        let ids = brokers.iter();
        ids.map(|id| BrokerId(id.0.cast_signed())).collect()
    };
    OngoingPartitionReassignment::default()
        .with_partition_index(index)
        .with_replicas(wire(&state.replicas))
        .with_adding_replicas(wire(&state.adding))
        .with_removing_replicas(wire(&state.removing))
}

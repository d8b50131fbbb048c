//! The metadata quorum: DescribeQuorum, AddRaftVoter, RemoveRaftVoter, UnregisterBroker.
//!
//! Source: KIP-595, KIP-853. Other brokers forward these requests to the controller. If there is no
//! controller, any broker handles DescribeQuorum itself.

use std::sync::Arc;

use highwater_broker::{Broker, QuorumChangeError, change_quorum, demote_second_voter};
use highwater_metadata::state::MetadataState;
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use highwater_protocol_kafka::message::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, BrokerId, DescribeQuorumRequest,
    DescribeQuorumResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse, TopicName,
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use highwater_quorum::{Change, ChangeError, Member};
use highwater_types::BrokerId as Id;

use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};
use crate::handlers::topics::ApiError;

/// Kafka's topic name for the metadata log.
const TOPIC: &str = "__cluster_metadata";

/// Maximum number of topics listed in an error message.
const TOPICS_NAMED_MAX: usize = 5;

/// Handles DescribeQuorum: returns the leader, the voters and observers, and their log end offsets.
pub(crate) async fn describe(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let broker = &frontend.broker;
    if !names_metadata_log(&request) {
        return unknown_partitions(request);
    }
    let mut status = broker.metadata().quorum().status();
    status.leader = broker.live_controller();
    let (version, now) = (context.version(), broker.runtime().mono());
    let wall_ms = broker.runtime().wall_ms();
    let replica = |member: &Member| {
        let end = match member.matched {
            _ if Some(member.id) == status.leader => status.last,
            matched => matched.unwrap_or(0),
        };
        let state = ReplicaState::default()
            .with_replica_id(wire(member.id))
            .with_log_end_offset(i64::try_from(end).unwrap_or(i64::MAX));
        let ago = member
            .last_contact
            .map(|received| now.saturating_sub(received).as_millis());
        let heard_ms = match ago {
            Some(ago) => wall_ms - i64::try_from(ago).unwrap_or(i64::MAX),
            None if Some(member.id) == status.leader => wall_ms,
            None => -1,
        };
        if version >= 1 {
            state
                .with_last_fetch_timestamp(heard_ms)
                .with_last_caught_up_timestamp(heard_ms)
        } else {
            state
        }
    };
    let of = |voters: bool| {
        let members = status.members.iter().filter(|one| one.is_voter == voters);
        members.map(replica).collect()
    };
    let partition = PartitionData::default()
        .with_error_message(None)
        .with_leader_id(status.leader.map_or(BrokerId(-1), wire))
        .with_leader_epoch(i32::try_from(status.term).unwrap_or(i32::MAX))
        .with_high_watermark(i64::try_from(status.commit).unwrap_or(i64::MAX))
        .with_current_voters(of(true))
        .with_observers(of(false));
    let topic = TopicData::default()
        .with_topic_name(TopicName(StrBytes::from_static_str(TOPIC)))
        .with_partitions(vec![partition]);
    let response = DescribeQuorumResponse::default()
        .with_error_message(None)
        .with_topics(vec![topic]);
    if version < 2 {
        return response;
    }
    let nodes = status.members.iter().map(|member| {
        let listener = broker
            .endpoint(member.id, context.listener)
            .map(|(host, port)| {
                Listener::default()
                    .with_name(StrBytes::from_string(context.listener.to_string()))
                    .with_host(StrBytes::from_string(host))
                    .with_port(port)
            });
        Node::default()
            .with_node_id(wire(member.id))
            .with_listeners(listener.into_iter().collect())
    });
    response.with_nodes(nodes.collect())
}

/// Whether `request` names the one partition of the metadata log and nothing else.
fn names_metadata_log(request: &DescribeQuorumRequest) -> bool {
    let [topic] = &request.topics[..] else {
        return false;
    };
    let indexes = topic.partitions.iter().map(|one| one.partition_index);
    topic.topic_name.as_str() == TOPIC && indexes.eq([0])
}

fn unknown_partitions(request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            PartitionData::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(ResponseError::UnknownTopicOrPartition.code())
        });
        TopicData::default()
            .with_partitions(partitions.collect())
            .with_topic_name(topic.topic_name)
    });
    DescribeQuorumResponse::default().with_topics(topics.collect())
}

/// Handles AddRaftVoter: promotes a learner to voter.
pub(crate) async fn add_voter(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    let broker = &frontend.broker;
    let is_controller = broker.metadata().is_still_controller().await;
    let members = broker.metadata().quorum().status().members;
    let id = node(request.voter_id);
    let member = members.iter().find(|member| Some(member.id) == id);
    let done = match (id, member) {
        _ if is_other_cluster(broker, request.cluster_id.as_deref()) => Err(other_cluster(broker)),
        _ if !is_controller => Err(not_controller()),
        (_, Some(member)) if member.is_voter => Err((
            ResponseError::DuplicateVoter,
            "the node is already a voter".to_owned(),
        )),
        (Some(id), Some(_)) => change(broker, Change::AddVoter(id)).await,
        (Some(id), None) if broker.metadata().state().broker(id).is_some() => Err((
            ResponseError::RequestTimedOut,
            format!("node {id} has not joined the quorum yet: check that it is running, and retry"),
        )),
        _ => Err((
            ResponseError::InvalidRequest,
            "no such node: start it with --cluster and it joins automatically".to_owned(),
        )),
    };
    match done {
        Ok(()) => AddRaftVoterResponse::default().with_error_message(None),
        Err((error, why)) => AddRaftVoterResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(why))),
    }
}

/// Handles RemoveRaftVoter: removes a voter from the quorum.
pub(crate) async fn remove_voter(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    let broker = &frontend.broker;
    let is_controller = broker.metadata().is_still_controller().await;
    let members = broker.metadata().quorum().status().members;
    let votes = |id: &Id| members.iter().any(|one| one.id == *id && one.is_voter);
    let done = match node(request.voter_id).filter(votes) {
        _ if is_other_cluster(broker, request.cluster_id.as_deref()) => Err(other_cluster(broker)),
        _ if !is_controller => Err(not_controller()),
        Some(id) => change(broker, Change::Remove(id)).await,
        None => Err((
            ResponseError::VoterNotFound,
            "the node is not a voter".to_owned(),
        )),
    };
    match done {
        Ok(()) => RemoveRaftVoterResponse::default().with_error_message(None),
        Err((error, why)) => RemoveRaftVoterResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(why))),
    }
}

/// The error of a node whose view of the membership may be stale.
fn not_controller() -> ApiError {
    let why = "this node is not the controller, or cannot reach a majority of the cluster's nodes";
    (ResponseError::NotController, why.to_owned())
}

/// Whether the request specifies a cluster id that differs from this cluster's.
fn is_other_cluster(broker: &Broker, named: Option<&str>) -> bool {
    let this = broker.metadata().state().cluster_id().to_string();
    named.is_some_and(|named| !named.is_empty() && named != this)
}

fn other_cluster(broker: &Broker) -> ApiError {
    let this = broker.metadata().state().cluster_id().to_owned();
    let why = format!("cluster id mismatch: this is cluster {this}; check the broker address");
    (ResponseError::InconsistentClusterId, why)
}

async fn change(broker: &Broker, change: Change) -> Result<(), ApiError> {
    let changed = change_quorum(broker.runtime(), broker.metadata(), change).await;
    changed.map_err(|error| (error.wire(), error.to_string()))
}

/// Handles UnregisterBroker: removes a permanently stopped broker from the cluster.
pub(crate) async fn unregister(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let broker = &frontend.broker;
    let rejected = |error: ResponseError, why: String| {
        UnregisterBrokerResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(why)))
    };
    if !broker.metadata().is_still_controller().await {
        let (error, why) = not_controller();
        return rejected(error, why);
    }
    let id = node(request.broker_id.0);
    let members = broker.metadata().quorum().status().members;
    let is_member = |id: &Id| members.iter().any(|member| member.id == *id);
    let state = broker.metadata().state();
    let Some(id) = id.filter(|id| state.broker(*id).is_some() || is_member(id)) else {
        let why = format!("no broker {} is registered", request.broker_id.0);
        return rejected(ResponseError::BrokerIdNotRegistered, why);
    };
    // A node that joined the quorum but never registered also counts as gone.
    let known = state.broker(id).map(|broker| broker.fenced);
    let is_gone = known.unwrap_or(true) && !state.holds_replicas(id);
    drop(state);
    if is_gone && is_member(&id) {
        // Remove it from the quorum: a stopped voter still raises the size of the majority.
        if let Err((error, why)) = change(broker, Change::Remove(id)).await {
            return rejected(error, why);
        }
    }
    if is_gone && let Err(error) = demote_second_voter(broker.runtime(), broker.metadata()).await {
        return rejected(error.wire(), error.to_string());
    }
    if known.is_none() {
        return UnregisterBrokerResponse::default().with_error_message(None);
    }
    match broker.metadata().remove_broker(id).await {
        Ok(true) => UnregisterBrokerResponse::default().with_error_message(None),
        Ok(false) => rejected(
            ResponseError::InvalidRequest,
            unregister_error_message(&broker.metadata().state(), id),
        ),
        Err(error) => rejected(error.wire(), error.to_string()),
    }
}

/// Explains why broker `id` cannot be unregistered yet.
fn unregister_error_message(state: &MetadataState, id: Id) -> String {
    let topics = state.topics().filter(|topic| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|partition| partition.replicas.contains(&id))
    });
    let topics: Vec<&str> = topics.map(|topic| &*topic.name).collect();
    let named = topics[..topics.len().min(TOPICS_NAMED_MAX)].join(", ");
    match topics.len() {
        0 => format!("broker {id} is running: stop it first"),
        1..=TOPICS_NAMED_MAX => {
            format!("broker {id} holds replicas of {named}: reassign them first")
        }
        count => format!(
            "broker {id} holds replicas of {count} topics ({named}, ...): reassign them first"
        ),
    }
}

fn node(id: i32) -> Option<Id> {
    u32::try_from(id).ok().map(Id)
}

fn wire(id: Id) -> BrokerId {
    BrokerId(id.0.cast_signed())
}

impl WireCode for ChangeError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::NotLeader { .. } | Self::Undecided | Self::Stopped => {
                ResponseError::NotController
            }
            // A leader cannot remove itself. It transfers leadership, and the client retries on the
            // new leader.
            Self::Transfer => ResponseError::NotController,
            Self::Busy | Self::Behind { .. } => ResponseError::RequestTimedOut,
            Self::LastVoter => ResponseError::InvalidRequest,
        }
    }
}

impl WireCode for QuorumChangeError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::NoLiveMajority(_) => ResponseError::InvalidRequest,
            Self::Quorum(error) => error.wire(),
        }
    }
}

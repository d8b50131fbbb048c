//! DescribeCluster, DescribeLogDirs and AlterReplicaLogDirs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_broker::PartitionLookupError;
use highwater_metadata::acl::Operation;
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use highwater_protocol_kafka::message::messages::describe_cluster_response::DescribeClusterBroker;
use highwater_protocol_kafka::message::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use highwater_protocol_kafka::message::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, BrokerId, DescribeClusterRequest,
    DescribeClusterResponse, DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName,
};

use crate::KafkaFrontend;
use crate::authorization::OPERATIONS_OMITTED;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};
use crate::forward::http;
use crate::handlers::metadata::{cluster_id, live_brokers};
use crate::handlers::topics::text;

/// Kafka's endpoint types. Source: KIP-919.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Handles DescribeCluster: returns the cluster id and the brokers, including fenced brokers on
/// request. Source: KIP-700, KIP-1073.
pub(crate) async fn describe(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let broker = &frontend.broker;
    let rejected = |error: ResponseError, message: String| {
        DescribeClusterResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(message)))
            .with_endpoint_type(BROKERS)
    };
    match request.endpoint_type {
        BROKERS => {}
        CONTROLLERS => {
            let message = "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER";
            return rejected(ResponseError::MismatchedEndpointType, message.to_owned());
        }
        other => {
            let message = format!("Unsupported endpoint type {other}");
            return rejected(ResponseError::UnsupportedEndpointType, message);
        }
    }
    let live = live_brokers(broker, context.listener)
        .into_iter()
        .map(|node| {
            DescribeClusterBroker::default()
                .with_broker_id(node.id)
                .with_host(StrBytes::from_string(node.host))
                .with_port(node.port)
                .with_rack(node.rack.map(StrBytes::from_string))
        });
    let mut nodes: Vec<DescribeClusterBroker> = live.collect();
    if request.include_fenced_brokers {
        let state = broker.metadata().state();
        let fenced = state.brokers().filter(|one| one.fenced);
        let fenced = fenced.filter_map(|one| {
            let (host, port) = http::endpoint(broker, one.id, context.listener)?;
            let described = DescribeClusterBroker::default()
                .with_broker_id(BrokerId(one.id.0.cast_signed()))
                .with_host(StrBytes::from_string(host))
                .with_port(i32::from(port))
                .with_rack(one.rack.clone().map(StrBytes::from_string));
            Some(described.with_is_fenced(true))
        });
        // This broker is already listed as live even if it is fenced, since it is responding.
        let fenced = fenced.filter(|one| nodes.iter().all(|live| live.broker_id != one.broker_id));
        let fenced: Vec<DescribeClusterBroker> = fenced.collect();
        nodes.extend(fenced);
    }
    let controller = broker.metadata().controller();
    let operations = if request.include_cluster_authorized_operations {
        context.access.cluster_operations()
    } else {
        OPERATIONS_OMITTED
    };
    DescribeClusterResponse::default()
        .with_endpoint_type(BROKERS)
        .with_cluster_id(cluster_id(&broker.metadata().state()))
        .with_controller_id(BrokerId(controller.map_or(-1, |id| id.0.cast_signed())))
        .with_brokers(nodes)
        .with_cluster_authorized_operations(operations)
}

/// Handles DescribeLogDirs: returns the data directory's disk space and the size of each partition.
/// Source: KIP-113.
pub(crate) async fn describe_log_dirs(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let broker = &frontend.broker;
    let wanted = request.topics.map(|topics| {
        let mut wanted: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
        for topic in topics {
            wanted
                .entry(topic.topic.to_string())
                .or_default()
                .extend(topic.partitions);
        }
        wanted
    });
    let catalog = broker.catalog();
    let mut used: u64 = 0;
    let mut topics = Vec::new();
    for topic in catalog.topics() {
        let chosen = wanted
            .as_ref()
            .map(|wanted| wanted.get(topic.name.as_ref()));
        let mut partitions = Vec::new();
        for (partition, index) in topic.partitions.iter().zip(0..) {
            let Some(partition) = partition.online() else {
                continue;
            };
            let size = partition.with_log(|log| log.size());
            used += size;
            if chosen.is_none_or(|chosen| chosen.is_some_and(|chosen| chosen.contains(&index))) {
                partitions.push(
                    DescribeLogDirsPartition::default()
                        .with_partition_index(index)
                        .with_partition_size(wire_bytes(size)),
                );
            }
        }
        if !partitions.is_empty() {
            topics.push(
                DescribeLogDirsTopic::default()
                    .with_name(TopicName(text(&topic.name)))
                    .with_partitions(partitions),
            );
        }
    }
    let result = DescribeLogDirsResult::default()
        .with_log_dir(StrBytes::from_string(broker.settings().data_dir.clone()))
        .with_topics(topics);
    let result = match broker.runtime().disk().measure().map(|it| it.free_bytes) {
        // Responses before version 4 have neither field.
        Ok(free) if context.version() >= 4 => result
            .with_total_bytes(wire_bytes(used + free))
            .with_usable_bytes(wire_bytes(free)),
        Ok(_) => result,
        Err(_) => result.with_error_code(ResponseError::KafkaStorageError.code()),
    };
    DescribeLogDirsResponse::default().with_results(vec![result])
}

/// Handles AlterReplicaLogDirs. A broker has one data directory, so a request succeeds only for
/// replicas that are already in the requested directory. Source: KIP-113.
pub(crate) async fn alter_log_dirs(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let allowed = context.access.cluster(Operation::Alter);
    let broker = &frontend.broker;
    let settings = broker.settings();
    let mut results = Vec::new();
    for directory in request.dirs {
        for topic in directory.topics {
            let partitions = topic.partitions.iter().map(|&index| {
                let code = match broker.partition_by_name(&topic.name, index) {
                    _ if let Err(error) = allowed => error.code(),
                    _ if *directory.path != *settings.data_dir => {
                        ResponseError::LogDirNotFound.code()
                    }
                    Ok(_) => 0,
                    // Kafka's reassignment tool retries on this code until the replica exists.
                    Err(PartitionLookupError::NotAReplica) => {
                        ResponseError::ReplicaNotAvailable.code()
                    }
                    Err(error) => error.code(),
                };
                AlterReplicaLogDirPartitionResult::default()
                    .with_partition_index(index)
                    .with_error_code(code)
            });
            let result =
                AlterReplicaLogDirTopicResult::default().with_partitions(partitions.collect());
            results.push(result.with_topic_name(topic.name));
        }
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}

fn wire_bytes(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

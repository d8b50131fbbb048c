//! Metadata and DescribeTopicPartitions: topics, partitions and their leaders.
//!
//! Sources: KIP-516 (topic ids), KIP-966 (pagination).

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_broker::Broker;
use highwater_broker::access::message_topics;
use highwater_metadata::MetadataState;
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_metadata::state::AUDIT_TOPIC;
use highwater_metadata::state::{NewTopic, PartitionState, Topic, check_topic_name};
use highwater_protocol_kafka::message::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use highwater_protocol_kafka::message::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use highwater_protocol_kafka::message::messages::{
    BrokerId, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, MetadataRequest,
    MetadataResponse, TopicName,
};
use highwater_protocol_kafka::message::{ApiKey, StrBytes};
use highwater_types::TopicId;

use crate::KafkaFrontend;
use crate::audit;
use crate::authorization::{Access, OPERATIONS_OMITTED};
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};
use crate::forward::http;
use crate::handlers::topics::text;

/// Maximum number of topics that one Metadata request auto-creates. The remaining topics are
/// created when the client retries.
const AUTO_CREATED_MAX: usize = 100;
/// Maximum number of partitions per page. Kafka: `max.request.partition.size.limit`.
const PAGE_PARTITIONS_MAX: usize = 2_000;

/// Handles Metadata, for all topics or for topics selected by name or id.
pub(crate) async fn handle(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: MetadataRequest,
) -> MetadataResponse {
    let broker = &frontend.broker;
    let version = context.version();
    let with_topic_operations = request.include_topic_authorized_operations;
    let topics = match TopicSelection::of(&request, version) {
        Err(error) => error_topics(&request, error),
        Ok(wanted) => {
            let mut not_creatable = BTreeSet::new();
            if let TopicSelection::Names(names) = &wanted {
                let allowed = request.allow_auto_topic_creation;
                not_creatable = auto_create_missing(broker, context.access, names, allowed).await;
            }
            let view = View::of(broker, context, with_topic_operations);
            wanted.describe(&view, &not_creatable)
        }
    };
    let nodes = live_brokers(broker, context.listener)
        .into_iter()
        .map(|node| {
            let answer = MetadataResponseBroker::default()
                .with_node_id(node.id)
                .with_host(StrBytes::from_string(node.host))
                .with_port(node.port);
            match node.rack {
                Some(rack) if version >= 1 => answer.with_rack(Some(StrBytes::from_string(rack))),
                _ => answer,
            }
        });
    let mut response = MetadataResponse::default()
        .with_brokers(nodes.collect())
        // Clients may send admin requests to any broker, which forwards them to the controller.
        .with_controller_id(BrokerId(broker.node_id()))
        .with_cluster_id(Some(cluster_id(&broker.metadata().state())))
        .with_topics(topics);
    if (8..=10).contains(&version) && request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = context.access.cluster_operations();
    }
    response
}

/// A broker that clients can reach.
pub(crate) struct LiveBroker {
    pub(crate) id: BrokerId,
    pub(crate) host: String,
    pub(crate) port: i32,
    pub(crate) rack: Option<String>,
}

/// Returns the ids of this broker and of every unfenced broker.
pub(crate) fn live_broker_ids(broker: &Broker) -> BTreeSet<highwater_types::BrokerId> {
    let state = broker.metadata().state();
    let unfenced = state.brokers().filter(|broker| !broker.fenced);
    let ids = unfenced.map(|broker| broker.id);
    ids.chain([broker.metadata().broker()]).collect()
}

/// Returns the live brokers that have `listener`, with its advertised addresses.
pub(crate) fn live_brokers(broker: &Broker, listener: &str) -> Vec<LiveBroker> {
    let state = broker.metadata().state();
    live_broker_ids(broker)
        .into_iter()
        .filter_map(|id| {
            let (host, port) = http::endpoint(broker, id, listener)?;
            Some(LiveBroker {
                id: BrokerId(id.0.cast_signed()),
                host,
                port: i32::from(port),
                rack: state.broker(id).and_then(|broker| broker.rack.clone()),
            })
        })
        .collect()
}

pub(crate) fn cluster_id(state: &MetadataState) -> StrBytes {
    StrBytes::from_string(state.cluster_id().to_string())
}

/// The topics that a Metadata request selects.
enum TopicSelection {
    All,
    /// Deduplicated, in request order.
    Names(Vec<StrBytes>),
    Ids(BTreeSet<TopicId>),
}

impl TopicSelection {
    fn of(request: &MetadataRequest, version: i16) -> Result<Self, ResponseError> {
        let Some(topics) = &request.topics else {
            return Ok(Self::All);
        };
        if version == 0 && topics.is_empty() {
            return Ok(Self::All);
        }
        let ids: BTreeSet<TopicId> = topics
            .iter()
            .map(|topic| TopicId::from_uuid(topic.topic_id))
            .filter(|id| *id != TopicId::NONE)
            .collect();
        if !ids.is_empty() {
            // Versions 10 and 11 have the field, but clients may not use it.
            return if version < 12 {
                Err(ResponseError::InvalidRequest)
            } else {
                Ok(Self::Ids(ids))
            };
        }
        let mut seen = BTreeSet::new();
        let mut names = Vec::with_capacity(topics.len());
        for topic in topics {
            let name = topic.name.as_ref().ok_or(ResponseError::InvalidRequest)?;
            if seen.insert(name.as_str()) {
                names.push(name.0.clone());
            }
        }
        Ok(Self::Names(names))
    }

    fn describe(
        &self,
        view: &View<'_>,
        not_creatable: &BTreeSet<String>,
    ) -> Vec<MetadataResponseTopic> {
        match self {
            Self::All => view.all().map(|topic| view.topic(topic)).collect(),
            Self::Names(names) => names
                .iter()
                .map(|name| match view.by_name(name) {
                    Ok(topic) => view.topic(topic),
                    Err(error) => {
                        let denied = ResponseError::TopicAuthorizationFailed;
                        let failed = MetadataResponseTopic::default()
                            .with_name(Some(TopicName(name.clone())));
                        if error == denied || not_creatable.contains(name.as_str()) {
                            failed.with_error_code(denied.code())
                        } else if message_topics::includes(view.broker, name) {
                            // The cluster may still be starting. Clients retry this error at once.
                            failed.with_error_code(ResponseError::LeaderNotAvailable.code())
                        } else {
                            failed
                                .with_error_code(error.code())
                                .with_topic_authorized_operations(view.topic_operations(name))
                        }
                    }
                })
                .collect(),
            Self::Ids(ids) => ids
                .iter()
                .map(|id| match view.by_id(*id) {
                    Ok(topic) => view.topic(topic),
                    Err(error) => MetadataResponseTopic::default()
                        .with_error_code(error.code())
                        .with_name(None)
                        .with_topic_id(id.uuid())
                        .with_topic_authorized_operations(view.topic_operations("")),
                })
                .collect(),
        }
    }
}

/// Builds the response entries for an invalid request: every requested topic gets `error`.
fn error_topics(request: &MetadataRequest, error: ResponseError) -> Vec<MetadataResponseTopic> {
    let topics = request.topics.iter().flatten();
    topics
        .map(|topic| {
            MetadataResponseTopic::default()
                .with_error_code(error.code())
                .with_name(Some(topic.name.clone().unwrap_or_default()))
                .with_topic_id(topic.topic_id)
        })
        .collect()
}

/// Auto-creates the named topics that do not exist, if both the client and the broker allow it, and
/// waits until they are served. Returns those that the client may describe but not create.
///
/// A topic for MQTT messages belongs to the broker, which creates it for any client that may describe it.
async fn auto_create_missing(
    broker: &Arc<Broker>,
    access: Access<'_>,
    names: &[StrBytes],
    allowed: bool,
) -> BTreeSet<String> {
    let state = broker.metadata().state();
    let catalog = broker.catalog();
    let (mut missing, mut coming) = (Vec::new(), false);
    let mut for_mqtt = Vec::new();
    for name in names.iter().filter(|name| catalog.named(name).is_none()) {
        match state.topic(name) {
            Some(_) => coming = true,
            None if name.as_str() == AUDIT_TOPIC => {}
            None if message_topics::includes(broker, name) => for_mqtt.push(name.as_str()),
            None if state.is_reserved_for_link(name) => {}
            None if check_topic_name(name).is_ok() => missing.push(NewTopic {
                creator: Some(access.identity.owner().clone()),
                ..NewTopic::named(name)
            }),
            None => {}
        }
    }
    drop(state);
    for_mqtt.retain(|name| access.sees(ResourceType::Topic, name));
    coming |= !for_mqtt.is_empty();
    message_topics::create_missing(broker, for_mqtt).await;
    let is_enabled = allowed && broker.settings().auto_create_topics;
    missing.retain(|topic| is_enabled && access.sees(ResourceType::Topic, &topic.name));
    let is_denied = |topic: &mut NewTopic| {
        access
            .cluster_or_topic(Operation::Create, &topic.name)
            .is_err()
    };
    let denied = missing
        .extract_if(.., is_denied)
        .map(|topic| topic.name)
        .collect();
    if !missing.is_empty() {
        missing.truncate(AUTO_CREATED_MAX);
        // If creation is rejected, the topic is reported as unknown and the client retries.
        let create = highwater_broker::access::create_topics(broker, &missing);
        audit::record_auto_creation(broker, access, &missing, create).await;
        coming = true;
    }
    if coming {
        broker.publish_metadata().await;
    }
    denied
}

/// A point-in-time view of the topic metadata for clients. Includes only topics that are in the
/// catalog.
struct View<'a> {
    broker: &'a Broker,
    access: Access<'a>,
    state: Arc<MetadataState>,
    catalog: Arc<highwater_broker::Catalog>,
    operations: bool,
    /// This broker's lease has expired, and other replicas are about to take over its leaderships.
    awaits_successors: bool,
    /// The other brokers that lack the client's listener.
    unreachable: Vec<highwater_types::BrokerId>,
    /// The error of a partition whose leader is one of those.
    unreachable_error: ResponseError,
}

impl<'a> View<'a> {
    fn of(broker: &'a Broker, context: &Context<'a>, operations: bool) -> Self {
        let (catalog, state) = (broker.catalog(), broker.metadata().state());
        let others = state
            .brokers()
            .filter(|it| it.id != broker.metadata().broker());
        let unreachable = others.filter(|other| {
            let mut endpoints = other.endpoints.iter();
            !http::is_http(context.listener)
                && !endpoints.any(|endpoint| endpoint.listener == **context.listener)
        });
        Self {
            broker,
            access: context.access,
            unreachable: unreachable.map(|other| other.id).collect(),
            unreachable_error: match context.header.key {
                ApiKey::Metadata if context.version() >= 6 => ResponseError::ListenerNotFound,
                _ => ResponseError::LeaderNotAvailable,
            },
            state,
            catalog,
            operations,
            awaits_successors: broker.in_failover_window(),
        }
    }

    fn serves(&self, topic: &Topic) -> bool {
        self.catalog.with_id(topic.id).is_some()
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Topic>> {
        let served = self.state.topics().filter(|topic| self.serves(topic));
        served.filter(|topic| self.access.sees(ResourceType::Topic, &topic.name))
    }

    fn by_name(&self, name: &str) -> Result<&Arc<Topic>, ResponseError> {
        self.access.topic(Operation::Describe, name)?;
        let found = self.state.topic(name).filter(|topic| self.serves(topic));
        found.ok_or_else(|| match check_topic_name(name) {
            Ok(()) => ResponseError::UnknownTopicOrPartition,
            Err(error) => error.wire(),
        })
    }

    fn by_id(&self, id: TopicId) -> Result<&Arc<Topic>, ResponseError> {
        let found = self
            .state
            .topic_by_id(id)
            .filter(|topic| self.serves(topic));
        let topic = found.ok_or(ResponseError::UnknownTopicId)?;
        self.access.topic(Operation::Describe, &topic.name)?;
        Ok(topic)
    }

    /// Returns the partitions of `topic` that are in the catalog.
    fn partitions<'t>(&self, topic: &'t Topic) -> &'t [PartitionState] {
        let serving = self
            .catalog
            .with_id(topic.id)
            .map_or(0, |entry| entry.partitions.len());
        &topic.partitions[..serving.min(topic.partitions.len())]
    }

    fn topic_operations(&self, name: &str) -> i32 {
        if self.operations {
            self.access.topic_operations(name)
        } else {
            OPERATIONS_OMITTED
        }
    }

    /// Returns the state to report to clients for partition `index` of `topic`.
    fn partition_info(&self, topic: &Topic, state: &PartitionState, index: u32) -> PartitionInfo {
        let wire = |brokers: &[highwater_types::BrokerId]| -> Vec<BrokerId> {
            let ids = brokers.iter().map(|id| BrokerId(id.0.cast_signed()));
            ids.collect()
        };
        let me = self.broker.metadata().broker();
        let is_gone = |id: &&highwater_types::BrokerId| {
            **id != me && self.state.broker(**id).is_none_or(|broker| broker.fenced)
        };
        let offline: Vec<_> = state.replicas.iter().filter(is_gone).copied().collect();
        let gave_away = || {
            self.broker
                .has_resigned(topic.id, index, state.leader_epoch)
        };
        let leader = match state.leader {
            Some(leader) if leader == me && self.awaits_successors => {
                let mut complete = state.in_sync.iter().chain(&state.eligible);
                let others_may = complete.any(|id| *id != me);
                self.broker
                    .likely_successor(state)
                    .or((!others_may).then_some(me))
            }
            leader => leader.filter(|leader| *leader != me || !gave_away()),
        };
        // The controller keeps the last ISR members of a partition without a leader in the ISR.
        // Kafka moves them to the ELR (KIP-966), and monitoring relies on the empty ISR.
        let is_down =
            |id: &_| state.leader.is_none() && (offline.contains(id) || !state.is_verified(*id));
        let (mut eligible, in_sync): (Vec<_>, Vec<_>) =
            state.in_sync.iter().copied().partition(is_down);
        eligible.extend(&state.eligible);
        let (leader, error) = match leader {
            Some(leader) if self.unreachable.contains(&leader) => {
                (None, self.unreachable_error.code())
            }
            Some(leader) => (Some(leader), 0),
            None => (None, ResponseError::LeaderNotAvailable.code()),
        };
        let is_offline = |id: &&_| offline.contains(*id) || self.unreachable.contains(*id);
        let offline: Vec<_> = state.replicas.iter().filter(is_offline).copied().collect();
        PartitionInfo {
            error,
            leader: BrokerId(leader.map_or(-1, |leader| leader.0.cast_signed())),
            offline: wire(&offline),
            elr: wire(&eligible),
            in_sync: wire(&in_sync),
            replicas: wire(&state.replicas),
        }
    }

    fn topic(&self, topic: &Topic) -> MetadataResponseTopic {
        let partitions = self
            .partitions(topic)
            .iter()
            .zip(0..)
            .map(|(state, index)| {
                let facts = self.partition_info(topic, state, index);
                MetadataResponsePartition::default()
                    .with_error_code(facts.error)
                    .with_partition_index(index.cast_signed())
                    .with_leader_id(facts.leader)
                    .with_leader_epoch(state.leader_epoch.wire())
                    .with_replica_nodes(facts.replicas)
                    .with_isr_nodes(facts.in_sync)
                    .with_offline_replicas(facts.offline)
            });
        MetadataResponseTopic::default()
            .with_name(Some(TopicName(text(&topic.name))))
            .with_topic_id(topic.id.uuid())
            .with_is_internal(topic.internal)
            .with_partitions(partitions.collect())
            .with_topic_authorized_operations(self.topic_operations(&topic.name))
    }
}

/// A partition's state as reported to clients.
struct PartitionInfo {
    error: i16,
    leader: BrokerId,
    replicas: Vec<BrokerId>,
    in_sync: Vec<BrokerId>,
    elr: Vec<BrokerId>,
    offline: Vec<BrokerId>,
}

/// Handles DescribeTopicPartitions: returns one page of partitions, with topics sorted by name.
/// Source: KIP-966.
pub(crate) async fn describe_partitions(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let broker = &frontend.broker;
    if !has_valid_cursor(&request) {
        let topics = request.topics.into_iter();
        let topics = topics.map(|topic| failed_page(topic.name, ResponseError::InvalidRequest));
        return DescribeTopicPartitionsResponse::default().with_topics(topics.collect());
    }
    let view = View::of(broker, context, true);
    let cursor = request.cursor.as_ref();
    let from = cursor.map_or("", |cursor| cursor.topic_name.as_str());
    let first = cursor.map_or(0, |cursor| {
        usize::try_from(cursor.partition_index).unwrap_or(0)
    });
    let requested: BTreeSet<StrBytes> = if request.topics.is_empty() {
        view.all().map(|topic| text(&topic.name)).collect()
    } else {
        request
            .topics
            .into_iter()
            .map(|topic| topic.name.0)
            .collect()
    };
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let mut room = limit.clamp(1, PAGE_PARTITIONS_MAX);
    let mut response = DescribeTopicPartitionsResponse::default();
    for name in requested.into_iter().filter(|name| name.as_str() >= from) {
        let first = if name.as_str() == from { first } else { 0 };
        let topic = match view.by_name(&name) {
            Ok(topic) => topic,
            Err(error) => {
                let mut failed = failed_page(TopicName(name.clone()), error);
                if error != ResponseError::TopicAuthorizationFailed && !context.access.is_exempt() {
                    failed.topic_authorized_operations = view.topic_operations(&name);
                }
                response.topics.push(failed);
                continue;
            }
        };
        let next = |index: usize| {
            let index = i32::try_from(index).expect("a topic has few partitions");
            Some(
                Cursor::default()
                    .with_topic_name(TopicName(name.clone()))
                    .with_partition_index(index),
            )
        };
        if room == 0 {
            response.next_cursor = next(first);
            break;
        }
        let page = page_of(&view, topic, first, room);
        let end = first + page.partitions.len();
        room -= page.partitions.len();
        response.topics.push(page);
        if end < view.partitions(topic).len() {
            response.next_cursor = next(end);
            break;
        }
    }
    response
}

/// Whether the cursor, if any, names a possible partition of one of the requested topics.
fn has_valid_cursor(request: &DescribeTopicPartitionsRequest) -> bool {
    request.cursor.as_ref().is_none_or(|cursor| {
        let topics = &request.topics;
        let is_requested = topics.iter().any(|topic| topic.name == cursor.topic_name);
        cursor.partition_index >= 0 && (topics.is_empty() || is_requested)
    })
}

fn failed_page(name: TopicName, error: ResponseError) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_error_code(error.code())
        .with_name(Some(name))
        .with_topic_authorized_operations(OPERATIONS_OMITTED)
}

/// Describes at most `room` partitions of `topic`, starting at index `first`.
fn page_of(
    view: &View<'_>,
    topic: &Topic,
    first: usize,
    room: usize,
) -> DescribeTopicPartitionsResponseTopic {
    let partitions = view
        .partitions(topic)
        .iter()
        .zip(0..)
        .skip(first)
        .take(room);
    let partitions = partitions.map(|(state, index)| {
        let facts = view.partition_info(topic, state, index);
        // As in KIP-966: members that are back after a crash, and may not lead.
        let crashed = state.reported_log_ends();
        let crashed = crashed.map(|(id, _)| BrokerId(id.0.cast_signed()));
        DescribeTopicPartitionsResponsePartition::default()
            .with_error_code(facts.error)
            .with_partition_index(index.cast_signed())
            .with_leader_id(facts.leader)
            .with_leader_epoch(state.leader_epoch.wire())
            .with_replica_nodes(facts.replicas)
            .with_isr_nodes(facts.in_sync)
            .with_eligible_leader_replicas(Some(facts.elr))
            .with_last_known_elr(Some(crashed.collect()))
            .with_offline_replicas(facts.offline)
    });
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(text(&topic.name))))
        .with_topic_id(topic.id.uuid())
        .with_is_internal(topic.internal)
        .with_partitions(partitions.collect())
        .with_topic_authorized_operations(view.topic_operations(&topic.name))
}

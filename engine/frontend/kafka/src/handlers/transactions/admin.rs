//! ListTransactions and DescribeTransactions (KIP-664, KIP-994, KIP-1152).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_coordinator::pattern::{Budget, Pattern, TooComplex};
use highwater_coordinator::transactions::{
    TransactionCoordinator, TransactionMetadata, TransactionState,
};
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_metadata::state::MetadataState;
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::describe_transactions_response::{
    TopicData, TransactionState as Described,
};
use highwater_protocol_kafka::message::messages::list_transactions_response::TransactionState as Listed;
use highwater_protocol_kafka::message::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse, ProducerId,
};
use highwater_types::TopicIdPartition;

use crate::KafkaFrontend;
use crate::authorization::Access;
use crate::context::Context;
use crate::error_code::ResponseError;
use crate::handlers::groups::to_str_bytes;

/// States that Kafka has only in memory. They are valid filters, and match nothing.
const TRANSIENT_STATES: [&str; 2] = ["PrepareEpochFence", "Dead"];

/// The number of ids that one job matches, after which other users get their turn.
const IDS_PER_JOB: usize = 256;

/// Handles ListTransactions: lists the transactional ids that this broker coordinates.
pub(crate) async fn list(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let is_state = |name: &str| {
        TRANSIENT_STATES.contains(&name) || TransactionState::ALL.iter().any(|it| it.name() == name)
    };
    let unknown = request.state_filters.iter().filter(|name| !is_state(name));
    let response = ListTransactionsResponse::default();
    match matching(frontend, context.access, &request).await {
        Ok(listed) => response
            .with_unknown_state_filters(unknown.cloned().collect())
            .with_transaction_states(listed),
        Err(error) => response.with_error_code(error.code()),
    }
}

async fn matching(
    frontend: &KafkaFrontend,
    access: Access<'_>,
    request: &ListTransactionsRequest,
) -> Result<Vec<Listed>, ResponseError> {
    let pattern = request
        .transactional_id_pattern
        .as_deref()
        .filter(|it| !it.is_empty());
    let invalid = ResponseError::InvalidRegularExpression;
    let pattern = pattern
        .map(|it| Pattern::compile(it).ok_or(invalid))
        .transpose()?;
    let states: BTreeSet<&str> = request.state_filters.iter().map(StrBytes::as_str).collect();
    let producers: BTreeSet<i64> = request.producer_id_filters.iter().map(|id| id.0).collect();
    let now_ms = frontend.broker.runtime().wall_ms();
    let passes = |it: &TransactionMetadata| {
        (states.is_empty() || states.contains(it.state.name()))
            && (producers.is_empty() || producers.contains(&it.producer.id.0))
            && (request.duration_filter < 0
                || now_ms.saturating_sub(it.started_ms) > request.duration_filter)
    };
    let filtered = |coordinator: &TransactionCoordinator| {
        let found = coordinator.iter().filter(|(_, it)| passes(it));
        let found = found.map(|(id, it)| (id.clone(), it.producer.id, it.state));
        found.collect::<Vec<_>>()
    };
    let mut listed = Vec::new();
    for shard in frontend.transactions.shards()? {
        for (id, producer, state) in shard.read(filtered)? {
            if !access.sees(ResourceType::TransactionalId, &id) {
                continue;
            }
            listed.push(
                Listed::default()
                    .with_transactional_id(to_str_bytes(&id).into())
                    .with_producer_id(ProducerId(producer.0))
                    .with_transaction_state(StrBytes::from_static_str(state.name())),
            );
        }
    }
    let Some(pattern) = pattern else {
        return Ok(listed);
    };
    let mut matched = Vec::new();
    for chunk in listed.chunks(IDS_PER_JOB) {
        let pattern = pattern.clone();
        let chunk = chunk.to_vec();
        let job = frontend.compute(access.identity.owner(), move || filter(&pattern, chunk));
        matched.extend(job.await.map_err(|TooComplex| invalid)?);
    }
    Ok(matched)
}

fn filter(pattern: &Pattern, all: Vec<Listed>) -> Result<Vec<Listed>, TooComplex> {
    let mut budget = Budget::for_names(all.iter().map(|it| it.transactional_id.len()).sum());
    let mut matcher = pattern.matcher(&mut budget);
    let mut found = Vec::new();
    for listed in all {
        if matcher.is_match(&listed.transactional_id)? {
            found.push(listed);
        }
    }
    Ok(found)
}

/// Handles DescribeTransactions.
pub(crate) async fn describe(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let state = frontend.broker.metadata().state();
    let find = |id: &str| {
        context.access.transaction(Operation::Describe, id)?;
        if id.is_empty() {
            return Err(ResponseError::InvalidRequest);
        }
        let shard = frontend.transactions.shard(id)?;
        let found = shard
            .map(|shard| shard.read(|it| it.get(id).cloned()))
            .transpose()?;
        found
            .flatten()
            .ok_or(ResponseError::TransactionalIdNotFound)
    };
    // Deduplicate ids, so that a small request cannot produce a large response.
    let mut seen = BTreeSet::new();
    let ids = request
        .transactional_ids
        .iter()
        .filter(|id| seen.insert(*id));
    let states = ids.map(|id| {
        let described = match find(id) {
            Ok(metadata) => described(&state, context.access, &metadata),
            Err(error) => Described::default().with_error_code(error.code()),
        };
        described.with_transactional_id(id.clone())
    });
    DescribeTransactionsResponse::default().with_transaction_states(states.collect())
}

fn described(
    state: &MetadataState,
    access: Access<'_>,
    metadata: &TransactionMetadata,
) -> Described {
    let mut topics: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for TopicIdPartition {
        topic: id,
        partition: index,
    } in &metadata.partitions
    {
        if let Some(topic) = state.topic_by_id(*id)
            && access.sees(ResourceType::Topic, &topic.name)
        {
            topics
                .entry(&topic.name)
                .or_default()
                .push(index.cast_signed());
        }
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        TopicData::default()
            .with_topic(to_str_bytes(name).into())
            .with_partitions(partitions)
    });
    Described::default()
        .with_transaction_state(StrBytes::from_static_str(metadata.state.name()))
        .with_transaction_timeout_ms(metadata.timeout_ms.cast_signed())
        .with_transaction_start_time_ms(metadata.started_ms)
        .with_producer_id(ProducerId(metadata.producer.id.0))
        .with_producer_epoch(metadata.producer.epoch.0)
        .with_topics(topics.collect())
}

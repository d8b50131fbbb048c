//! AddPartitionsToTxn and AddOffsetsToTxn (KIP-98).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_coordinator::transactions::Request;
use highwater_metadata::acl::Operation;
use highwater_protocol_kafka::message::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use highwater_protocol_kafka::message::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use highwater_protocol_kafka::message::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
};

use super::{fenced_since, partition_key, producer, submit};
use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::ResponseError;

/// Handles AddPartitionsToTxn. From version 4, a request has several transactions and may only
/// verify their partitions.
pub(crate) async fn partitions(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if context.version() < 4 {
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        response.results_by_topic_v3_and_below = add(frontend, context, &transaction).await;
    }
    for transaction in request.transactions {
        let result = AddPartitionsToTxnResult::default()
            .with_topic_results(add(frontend, context, &transaction).await)
            .with_transactional_id(transaction.transactional_id);
        response.results_by_transaction.push(result);
    }
    response
}

/// Adds all partitions of `transaction`, or none.
async fn add(
    frontend: &KafkaFrontend,
    context: &Context<'_>,
    transaction: &AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let state = frontend.broker.metadata().state();
    // From version 4 the request is a broker's, and needs CLUSTER_ACTION instead.
    let (access, is_client) = (context.access, context.version() < 4);
    let id_denied = is_client
        .then(|| {
            access
                .transaction(Operation::Write, &transaction.transactional_id)
                .err()
        })
        .flatten();
    let denied: BTreeMap<&str, ResponseError> = (transaction.topics.iter().filter(|_| is_client))
        .filter_map(|topic| {
            let error = id_denied.or_else(|| access.topic(Operation::Write, &topic.name).err());
            Some((topic.name.as_str(), error?))
        })
        .collect();
    // Clients cannot write to internal topics, so they cannot have markers written there either.
    let key = |name: &str, index| match partition_key(&state, name, index) {
        _ if denied.contains_key(name) => Err(denied[name]),
        Some(_) if frontend.broker.is_internal(name) => Err(ResponseError::InvalidTopicException),
        key => key.ok_or(ResponseError::UnknownTopicOrPartition),
    };
    let topics = || transaction.topics.iter();
    let keys = topics().flat_map(|topic| topic.partitions.iter().map(|it| key(&topic.name, *it)));
    let producer = producer(transaction.producer_id, transaction.producer_epoch);
    let missing = match keys.collect::<Result<BTreeSet<_>, _>>() {
        Ok(keys) if id_denied.is_none() => {
            let admitted = {
                let (broker, catalog) = (&frontend.broker, frontend.broker.catalog());
                let mut local = keys
                    .iter()
                    .filter(|_| is_client)
                    .filter_map(|key| catalog.with_key(*key));
                local.try_for_each(|it| access.producer_state(broker, it, producer.id))
            };
            let request = if transaction.verify_only {
                Request::Verify(producer, keys.into_iter().collect())
            } else {
                Request::Add(producer, keys.into_iter().collect())
            };
            let granted = match admitted {
                Ok(()) => submit(frontend, context, &transaction.transactional_id, request).await,
                Err(error) => Err(error),
            };
            granted.map(|granted| BTreeSet::from_iter(granted.missing))
        }
        _ => Err(ResponseError::OperationNotAttempted),
    };
    let code = |name: &str, index| match (key(name, index), &missing) {
        (Err(error), _) => error.code(),
        (_, Err(error)) => fenced_since(2, context, *error).code(),
        (Ok(key), Ok(missing)) if missing.contains(&key) => {
            ResponseError::TransactionAbortable.code()
        }
        _ => 0,
    };
    let results = topics().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(code(&topic.name, *index))
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(partitions.collect())
    });
    results.collect()
}

/// Handles AddOffsetsToTxn: adds the group's partition of `__consumer_offsets`.
pub(crate) async fn offsets(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let added = async {
        let partition = frontend.groups.create_partition(&request.group_id).await?;
        let producer = producer(request.producer_id, request.producer_epoch);
        submit(
            frontend,
            context,
            &request.transactional_id,
            Request::Add(producer, vec![partition]),
        )
        .await
    };
    let error = added
        .await
        .err()
        .map(|error| fenced_since(2, context, error));
    AddOffsetsToTxnResponse::default().with_error_code(error.map_or(0, |error| error.code()))
}

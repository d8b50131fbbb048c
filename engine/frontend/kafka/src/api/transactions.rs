//! The APIs for producer ids and transactions.

use highwater_metadata::acl::Operation::{ClusterAction, IdempotentWrite, Read, Write};
use highwater_metadata::acl::ResourceType;
use highwater_protocol_kafka::message::messages as m;

use super::in_handler;
use crate::audit::recorder::Recorder;
use crate::authorization::Access;
use crate::error_code::ResponseError;
use crate::handlers::producers;
use crate::handlers::transactions::{self, add, admin, offsets, partitions};

apis! {
    // The handler audits the abort of an open transaction, which the response does not show.
    InitProducerIdRequest -> InitProducerIdResponse {
        handler: producers::init, error_codes: [], audit: none,
        right: |it, context| match &it.transactional_id {
            Some(id) => context.access.transaction(Write, id),
            None if context.is_link() && context.access.could_publish() => Ok(()),
            None => idempotent_produce(context.access),
        },
        failed: |_, (error, _), _| producers::rejected(error),
    }
    AddPartitionsToTxnRequest -> AddPartitionsToTxnResponse {
        handler: add::partitions,
        error_codes: []
            [results_by_transaction.topic_results.results_by_partition: partition_error_code]
            [results_by_topic_v3_and_below.results_by_partition: partition_error_code],
        audit: none,
        right: |it, context| match context.version() {
            ..4 => in_handler(it, context),
            _ => context.access.cluster(ClusterAction),
        },
        failed: with_code!(),
    }
    AddOffsetsToTxnRequest -> AddOffsetsToTxnResponse {
        handler: add::offsets, error_codes: [], audit: none,
        right: |it, context| {
            context.access.transaction(Write, &it.transactional_id)?;
            context.access.group(Read, &it.group_id)
        },
        failed: with_code!(),
    }
    TxnOffsetCommitRequest -> TxnOffsetCommitResponse {
        handler: offsets::commit, error_codes: [topics.partitions], audit: none, right: in_handler,
    }
    EndTxnRequest -> EndTxnResponse {
        handler: transactions::end, error_codes: [], audit: none,
        right: |it, context| context.access.transaction(Write, &it.transactional_id),
        failed: with_code!(),
    }
    WriteTxnMarkersRequest -> WriteTxnMarkersResponse {
        handler: partitions::write_markers, throttle_time: none,
        error_codes: [markers.topics.partitions], audit: audit_write_markers, right: in_handler,
    }
    DescribeProducersRequest -> DescribeProducersResponse {
        handler: partitions::describe_producers, error_codes: [topics.partitions], audit: none,
        right: in_handler,
    }
    DescribeTransactionsRequest -> DescribeTransactionsResponse {
        handler: admin::describe, error_codes: [transaction_states], audit: none,
        right: in_handler,
    }
    ListTransactionsRequest -> ListTransactionsResponse {
        handler: admin::list, error_codes: [], audit: none, right: in_handler,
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

fn audit_write_markers(
    out: &mut Recorder<'_>,
    request: &m::WriteTxnMarkersRequest,
    response: &m::WriteTxnMarkersResponse,
) {
    let topics = response.markers.iter().flat_map(|it| &it.topics);
    let mut codes = topics.flat_map(|it| &it.partitions).map(|it| it.error_code);
    for marker in &request.markers {
        let (id, commit) = (marker.producer_id.0, marker.transaction_result);
        for topic in &marker.topics {
            for index in &topic.partition_indexes {
                out.add(("topic", &topic.name), codes.next(), || {
                    format!("partition={index}, producer_id={id}, commit={commit}")
                });
            }
        }
    }
}

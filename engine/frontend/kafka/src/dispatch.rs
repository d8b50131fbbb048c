//! Decodes a request, runs its handler and encodes the response. Kafka: KafkaApis.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_protocol_kafka::message::{
    MessageError, Request, RequestHeader, decode_request, encode_api_versions_too_new,
    encode_response,
};
use highwater_runtime::error;
use highwater_runtime::task::timeout;

use crate::authorization::denial;
use crate::client::Caller;
use crate::context::Context;
use crate::error_code::ResponseError;
use crate::metrics::FirstError;
use crate::response_stream::ResponseStream;
use crate::throttles::with_throttle_time;
use crate::{KafkaFrontend, admin, deadline, handlers, sasl};

/// The action that the connection takes after a request has been handled.
pub(crate) enum Reply {
    /// Send these parts. The number is the first error code in them, for metrics; 0 if there is
    /// none, or another broker has counted it.
    Now(Vec<Bytes>, i16),
    /// Send this Fetch response, whose records are encoded meanwhile. The number is as in `Now`.
    Streamed(Box<dyn ResponseStream>, i16),
    /// Send the result of this future, in request order. The connection may read the next request
    /// meanwhile.
    Later(Pin<Box<dyn Future<Output = Reply>>>),
    /// Send nothing (acks=0).
    NoResponse,
    /// Close the connection: there is no response that the client could parse.
    Close,
}

/// Decodes `frame` and runs its handler. Handler futures are boxed; otherwise every idle connection
/// would hold memory for the largest handler's state.
pub(crate) async fn dispatch(
    frontend: &Arc<KafkaFrontend>,
    caller: &mut Caller,
    frame: Bytes,
) -> Reply {
    let (header, request) = match decode_request(&frame) {
        Ok(decoded) => decoded,
        Err(MessageError::ApiVersionsTooNew { correlation_id, .. }) => {
            let response = encode_api_versions_too_new(correlation_id);
            return Reply::Now(vec![response], ResponseError::UnsupportedVersion.code());
        }
        Err(error) => {
            let response = Box::pin(admin::handle(frontend, caller, &frame)).await;
            return response.map_or_else(
                || {
                    frontend.log_rejected(caller.peer, &caller.software, &frame, &error);
                    Reply::Close
                },
                |parts| Reply::Now(parts, 0),
            );
        }
    };
    if let Request::ApiVersions(body) = &request {
        caller.software.update(body);
    }
    if let Some(reply) = denial(
        &frontend.broker,
        &frontend.context(caller, &header),
        &request,
    ) {
        return reply;
    }
    let produce_len = matches!(request, Request::Produce(_)).then_some(frame.len());
    if let Some(limit) = deadline::controller_time_limit(&request) {
        let handled = handle_on_controller(frontend, caller, (&header, request), frame, limit);
        return Box::pin(handled).await;
    }
    let context = frontend.context(caller, &header);
    let muted_until = produce_len.and_then(|len| {
        let throttles = context.throttles;
        let time = throttles.record_produce(&frontend.quotas, context.quota_client(), len);
        (!time.is_zero()).then(|| frontend.broker.runtime().mono() + time)
    });
    let reply = handle_request(frontend, context, request).await;
    match muted_until {
        Some(until) => with_throttle_time(&frontend.broker, &header, reply, until),
        None => reply,
    }
}

/// Has the controller, which may be this node, handle `request` within `limit`. A change that was
/// proposed by then is not cancelled.
async fn handle_on_controller(
    frontend: &Arc<KafkaFrontend>,
    caller: &Caller,
    (header, request): (&RequestHeader, Request),
    frame: Bytes,
    limit: Duration,
) -> Reply {
    let handled = async {
        while frontend.forwards(&request) {
            if let Some(reply) = frontend.forward(caller, header.key, frame.clone()).await {
                return reply;
            }
        }
        handle_request(frontend, frontend.context(caller, header), request).await
    };
    let reply = timeout(frontend.broker.runtime(), limit, handled).await;
    reply.unwrap_or_else(|| {
        let (_, request) = decode_request(&frame).expect("it was decoded before");
        deadline::timed_out(&frontend.broker, header, request)
    })
}

/// Runs `$handler` and encodes its response.
macro_rules! run_handler {
    ($broker:ident, $context:ident, $handler:expr) => {{
        let response = Box::pin($handler).await;
        encoded($broker, $context.header, &response)
    }};
}

async fn handle_request(
    frontend: &Arc<KafkaFrontend>,
    context: Context<'_>,
    mut request: Request,
) -> Reply {
    let (broker, header) = (&frontend.broker, context.header);
    use handlers as h;
    if let Request::Produce(body) = &mut request {
        // As in Kafka, a topic without partitions gets no entry in the response.
        body.topic_data
            .retain(|topic| !topic.partition_data.is_empty());
    }
    match request {
        Request::Produce(body) if h::produce::has_repeated_partition(&body) => {
            let why = "the request has two batches for one partition";
            h::produce::reject_all(
                broker,
                &context,
                &body,
                (ResponseError::InvalidRequest, why),
            )
        }
        Request::Produce(body) if frontend.may_forward_produce(&body) => {
            Box::pin(frontend.write(&context, body)).await
        }
        Request::Produce(body) => {
            h::produce::handle(frontend, &context, body)
                .appended()
                .await
        }
        Request::Fetch(body) => Box::pin(h::fetch::handle(frontend, &context, body)).await,
        Request::ListOffsets(body) => {
            run_handler!(broker, context, h::offsets::list(broker, &context, body))
        }
        Request::OffsetForLeaderEpoch(body) => {
            run_handler!(
                broker,
                context,
                h::offsets::for_leader_epoch(broker, &context, body)
            )
        }
        Request::DeleteRecords(body) => {
            run_handler!(broker, context, h::records::delete(broker, &context, body))
        }
        Request::Metadata(body) => {
            run_handler!(broker, context, h::metadata::handle(broker, &context, body))
        }
        Request::DescribeTopicPartitions(body) => {
            run_handler!(
                broker,
                context,
                h::metadata::describe_partitions(broker, &context, body)
            )
        }
        Request::CreateTopics(body) => {
            run_handler!(broker, context, h::topics::create(broker, &context, body))
        }
        Request::DeleteTopics(body) => {
            run_handler!(broker, context, h::topics::delete(broker, &context, body))
        }
        Request::CreatePartitions(body) => {
            run_handler!(
                broker,
                context,
                h::topics::create_partitions(broker, &context, body)
            )
        }
        Request::DescribeConfigs(body) => run_handler!(
            broker,
            context,
            h::configs::describe(broker, &context, body)
        ),
        Request::IncrementalAlterConfigs(body) => {
            run_handler!(
                broker,
                context,
                h::configs::alter_incrementally(broker, &context, body)
            )
        }
        Request::AlterConfigs(body) => {
            run_handler!(broker, context, h::configs::alter(broker, &context, body))
        }
        Request::DescribeClientQuotas(body) => {
            encoded(broker, header, &h::quotas::describe(broker, &body))
        }
        Request::AlterClientQuotas(body) => {
            run_handler!(broker, context, h::quotas::alter(broker, body))
        }
        Request::DescribeCluster(body) => run_handler!(
            broker,
            context,
            h::cluster::describe(broker, &context, body)
        ),
        Request::ListConfigResources(body) => encoded(
            broker,
            header,
            &h::config_resources::list(broker, &context, &body),
        ),
        Request::AlterReplicaLogDirs(body) => {
            encoded(broker, header, &h::cluster::alter_log_dirs(broker, body))
        }
        Request::DescribeLogDirs(body) => {
            run_handler!(
                broker,
                context,
                h::cluster::describe_log_dirs(broker, &context, body)
            )
        }
        Request::ListPartitionReassignments(body) => {
            run_handler!(
                broker,
                context,
                h::replicas::list_reassignments(broker, &context, body)
            )
        }
        Request::ElectLeaders(body) => {
            run_handler!(broker, context, h::replicas::elect(broker, &context, body))
        }
        Request::AlterPartitionReassignments(body) => {
            run_handler!(
                broker,
                context,
                h::replicas::reassign(broker, &context, body)
            )
        }
        Request::DescribeQuorum(body) => {
            run_handler!(broker, context, h::quorum::describe(broker, &context, body))
        }
        Request::AddRaftVoter(body) => run_handler!(
            broker,
            context,
            h::quorum::add_voter(broker, &context, body)
        ),
        Request::RemoveRaftVoter(body) => {
            run_handler!(
                broker,
                context,
                h::quorum::remove_voter(broker, &context, body)
            )
        }
        Request::UnregisterBroker(body) => run_handler!(
            broker,
            context,
            h::quorum::unregister(broker, &context, body)
        ),
        Request::ApiVersions(body) => {
            run_handler!(broker, context, h::versions::handle(broker, &context, body))
        }
        Request::InitProducerId(body) => {
            run_handler!(
                broker,
                context,
                h::producers::init(frontend, &context, body)
            )
        }
        Request::AddPartitionsToTxn(body) => run_handler!(
            broker,
            context,
            h::transactions::add::partitions(frontend, &context, body)
        ),
        Request::AddOffsetsToTxn(body) => run_handler!(
            broker,
            context,
            h::transactions::add::offsets(frontend, &context, body)
        ),
        Request::EndTxn(body) => run_handler!(
            broker,
            context,
            h::transactions::end(frontend, &context, body)
        ),
        Request::WriteTxnMarkers(body) => run_handler!(
            broker,
            context,
            h::transactions::partitions::write_markers(frontend, body)
        ),
        Request::DescribeProducers(body) => run_handler!(
            broker,
            context,
            h::transactions::partitions::describe_producers(broker, &context, body)
        ),
        Request::DescribeTransactions(body) => run_handler!(
            broker,
            context,
            h::transactions::admin::describe(frontend, &context, body)
        ),
        Request::ListTransactions(body) => run_handler!(
            broker,
            context,
            h::transactions::admin::list(frontend, &context, body)
        ),
        Request::TxnOffsetCommit(body) => run_handler!(
            broker,
            context,
            h::transactions::offsets::commit(frontend, &context, body)
        ),
        Request::FindCoordinator(body) => {
            run_handler!(broker, context, h::groups::find(frontend, &context, body))
        }
        Request::JoinGroup(body) => run_handler!(
            broker,
            context,
            h::groups::members::join(frontend, &context, body)
        ),
        Request::SyncGroup(body) => run_handler!(
            broker,
            context,
            h::groups::members::sync(frontend, &context, body)
        ),
        Request::Heartbeat(body) => {
            run_handler!(
                broker,
                context,
                h::groups::members::heartbeat(frontend, &context, body)
            )
        }
        Request::LeaveGroup(body) => run_handler!(
            broker,
            context,
            h::groups::members::leave(frontend, &context, body)
        ),
        Request::ConsumerGroupHeartbeat(body) => run_handler!(
            broker,
            context,
            h::groups::consumer::heartbeat(frontend, &context, body)
        ),
        Request::ConsumerGroupDescribe(body) => run_handler!(
            broker,
            context,
            h::groups::consumer::describe(frontend, &context, body)
        ),
        Request::OffsetCommit(body) => {
            run_handler!(
                broker,
                context,
                h::groups::offsets::commit(frontend, &context, body)
            )
        }
        Request::OffsetFetch(body) => run_handler!(
            broker,
            context,
            h::groups::fetch::fetch(frontend, &context, body)
        ),
        Request::OffsetDelete(body) => {
            run_handler!(
                broker,
                context,
                h::groups::offsets::delete(frontend, &context, body)
            )
        }
        Request::ListGroups(body) => run_handler!(
            broker,
            context,
            h::groups::admin::list(frontend, &context, body)
        ),
        Request::DescribeGroups(body) => {
            run_handler!(
                broker,
                context,
                h::groups::admin::describe(frontend, &context, body)
            )
        }
        Request::SaslHandshake(_) => encoded(broker, header, &sasl::handshake_error()),
        Request::SaslAuthenticate(_) => encoded(broker, header, &sasl::unexpected_authenticate()),
        Request::DescribeAcls(body) => encoded(broker, header, &h::acls::describe(frontend, body)),
        Request::CreateAcls(body) => run_handler!(broker, context, h::acls::create(frontend, body)),
        Request::DeleteAcls(body) => run_handler!(broker, context, h::acls::delete(frontend, body)),
        Request::DescribeUserScramCredentials(body) => encoded(
            broker,
            header,
            &h::users::describe(&frontend.security.users(), body),
        ),
        Request::AlterUserScramCredentials(body) => {
            run_handler!(broker, context, h::users::alter(broker, body))
        }
        Request::CreateDelegationToken(_)
        | Request::RenewDelegationToken(_)
        | Request::ExpireDelegationToken(_)
        | Request::DescribeDelegationToken(_) => h::users::reject_token_request(broker, &context),
        Request::DeleteGroups(body) => run_handler!(
            broker,
            context,
            h::groups::admin::delete(frontend, &context, body)
        ),
    }
}

/// Encodes `response`. Closes the connection if encoding fails.
pub(crate) fn encoded(
    broker: &Broker,
    header: &RequestHeader,
    response: &impl FirstError,
) -> Reply {
    match encode_response(header.correlation_id, header.key, header.version, response) {
        Ok(frame) => Reply::Now(vec![frame], response.first_error()),
        Err(error) => {
            crate::dispatch::log_bug(broker, &error);
            Reply::Close
        }
    }
}

/// Logs that a handler built a response that cannot be encoded.
pub(crate) fn log_bug(broker: &Broker, error: &MessageError) {
    error!(broker.runtime(), "bug, please report: {error}");
}

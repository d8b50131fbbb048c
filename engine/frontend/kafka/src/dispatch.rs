//! Decodes a request, runs its handler and encodes the response. Kafka: KafkaApis.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_protocol_kafka::message::{
    ApiKey, MessageError, Request, RequestHeader, api, decode_request, encode_api_versions_too_new,
    encode_response,
};
use highwater_runtime::task::timeout;
use highwater_runtime::{Observation, error};
use highwater_types::ClusterLevel;

use crate::audit;
use crate::authorization::denial;
use crate::client::Caller;
use crate::context::Context;
use crate::error_code::ResponseError;
use crate::metrics::FirstError;
use crate::response_stream::ResponseStream;
use crate::throttles::with_throttle_time;
use crate::unsupported::Feature;
use crate::{KafkaFrontend, admin, admin_errors, admin_limits, deadline, handlers};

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

/// Where a request comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client, which may use only the versions that this broker advertises.
    Client,
    /// Another broker, which may have applied a higher cluster level than this one.
    Broker,
}

/// Decodes `frame` and runs its handler. Handler futures are boxed; otherwise every idle connection
/// would hold memory for the largest handler's state.
pub(crate) async fn dispatch(
    frontend: &Arc<KafkaFrontend>,
    caller: &mut Caller,
    origin: Origin,
    frame: Bytes,
) -> Reply {
    let (mut header, mut request) = match decode_request(&frame) {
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
    if origin == Origin::Client && !is_enabled(frontend, caller, &header) {
        return Reply::Close;
    }
    frontend
        .broker
        .runtime()
        .observe(|| Observation::KafkaRequest(&header, &request));
    caller.memory.add_request(&mut header, &mut request, &frame);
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
    if audit::is_change(&request, &caller.listener) {
        return Box::pin(handle_change(frontend, caller, (&header, request), frame)).await;
    }
    let produce_len = matches!(request, Request::Produce(_)).then_some(frame.len());
    if let Some(limit) = deadline::controller_time_limit(&request) {
        let handled = handle_on_controller(frontend, caller, (&header, request), frame, limit);
        return Box::pin(handled).await;
    }
    let context = frontend.context(caller, &header);
    let (throttles, quotas) = (context.throttles, &*frontend.quotas);
    if let Some(len) = produce_len {
        throttles.record_produce(quotas, context.quota_client(), len);
    }
    let reply = handle_request(frontend, context, request).await;
    if produce_len.is_none() || quotas.is_empty() {
        return reply;
    }
    throttles.time.record(frontend);
    match throttles.mute_time(quotas) {
        Duration::ZERO => reply,
        time => {
            let until = frontend.broker.runtime().mono() + time;
            with_throttle_time(&frontend.broker, &header, reply, until)
        }
    }
}

/// Whether the cluster level lets clients use the request's version. If not, logs the remedy.
pub(crate) fn is_enabled(
    frontend: &KafkaFrontend,
    caller: &Caller,
    header: &RequestHeader,
) -> bool {
    let (key, version, broker) = (header.key, header.version, &frontend.broker);
    let level = api::of(key).level_of(version);
    // The first comparison spares most requests the lock on the metadata.
    if level == ClusterLevel::FIRST || level <= broker.level() {
        return true;
    }
    frontend.unsupported.log(
        broker.runtime(),
        frontend.context(caller, header).client(),
        Feature::Version(key as i16),
        format_args!(
            "closed a connection: {key:?} version {version} needs cluster level {level}. Upgrade \
             all nodes, then run `highwater cluster upgrade finalize`"
        ),
    );
    false
}

/// Handles an administrative change on the client's broker, and audits it before the response is
/// sent.
async fn handle_change(
    frontend: &Arc<KafkaFrontend>,
    caller: &Caller,
    (header, request): (&RequestHeader, Request),
    frame: Bytes,
) -> Reply {
    let handled = async {
        match deadline::controller_time_limit(&request) {
            Some(limit) => {
                handle_on_controller(frontend, caller, (header, request), frame.clone(), limit)
                    .await
            }
            None => handle_request(frontend, frontend.context(caller, header), request).await,
        }
    };
    audit::observe(handled, |reply| {
        audit::record(frontend, &caller.identity, &frame, reply)
    })
    .await
}

/// Has the controller, which may be this node, handle `request` within `limit`. A change that was
/// proposed by then is not cancelled.
pub(crate) async fn handle_on_controller(
    frontend: &Arc<KafkaFrontend>,
    caller: &Caller,
    (header, request): (&RequestHeader, Request),
    frame: Bytes,
    limit: Duration,
) -> Reply {
    if let Err(error) = admin_limits::check(&request, &frame) {
        return admin_errors::fail_all(&frontend.broker, header, request, error);
    }
    let handled = async {
        // An operator sends the read-only requests to find out why the others do not complete.
        let _permit = match header.key {
            ApiKey::DescribeQuorum | ApiKey::ListPartitionReassignments => None,
            _ => Some(
                frontend
                    .controller_requests
                    .acquire_for(caller.identity.owner())
                    .await,
            ),
        };
        while frontend.forwards(&request) {
            if let Some(reply) = frontend.forward(caller, header.key, frame.clone()).await {
                return reply;
            }
        }
        // The client's broker may not have applied the revocation yet.
        if frontend.security.is_revoked(&caller.identity) {
            return Reply::Close;
        }
        handle_request(frontend, frontend.context(caller, header), request).await
    };
    let reply = timeout(frontend.broker.runtime(), limit, handled).await;
    reply.unwrap_or_else(|| {
        let (_, request) = decode_request(&frame).expect("it was decoded before");
        deadline::timed_out(&frontend.broker, header, request)
    })
}

async fn handle_request(
    frontend: &Arc<KafkaFrontend>,
    context: Context<'_>,
    mut request: Request,
) -> Reply {
    let broker = &frontend.broker;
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
        Request::ShareFetch(body) => Box::pin(h::share::fetch(frontend, &context, body)).await,
        _ => h::table::handle(frontend, &context, request).await,
    }
}

/// Encodes `response`. Closes the connection if encoding fails.
pub(crate) fn encoded(
    broker: &Broker,
    header: &RequestHeader,
    response: &impl FirstError,
) -> Reply {
    broker
        .runtime()
        .observe(|| Observation::KafkaResponse(header, response));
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

//! Decodes a request, runs its handler and encodes the response. Kafka: KafkaApis.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_protocol_kafka::message::messages::ProduceRequest;
use highwater_protocol_kafka::message::{
    MessageError, Request, RequestHeader, decode_request, encode_api_versions_too_new,
    encode_response,
};
use highwater_runtime::{Observation, error};

use crate::api::{self, Api, Response};
use crate::authorization::denial;
use crate::client::Caller;
use crate::context::Context;
use crate::error_code::ResponseError;
use crate::handlers::{fetch, produce, share};
use crate::response_stream::ResponseStream;
use crate::throttles::with_throttle_time;
use crate::{KafkaFrontend, admin, audit};

const RESPONSE_SIZE: highwater_types::Resource = highwater_types::Resource {
    name: "response_size",
    limit: "memory.limit",
};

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

/// The result of an administrative request.
pub(crate) enum Handled {
    /// This broker's response.
    Local(Box<dyn Response>),
    /// The controller's response frame, which the client gets unchanged.
    Forwarded(Bytes),
    /// As [`Reply::Close`].
    Close,
}

impl Handled {
    pub(crate) fn into_reply(self, broker: &Broker, header: &RequestHeader) -> Reply {
        match self {
            Self::Local(response) => encoded(broker, header, &*response),
            Self::Forwarded(frame) => Reply::Now(vec![frame], 0),
            Self::Close => Reply::Close,
        }
    }
}

/// Decodes `frame` and runs its handler. Handler futures are boxed; otherwise every idle connection
/// would hold memory for the largest handler's state.
pub(crate) async fn dispatch(
    frontend: &Arc<KafkaFrontend>,
    caller: &mut Caller,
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
    frontend
        .broker
        .runtime()
        .observe(|| Observation::KafkaRequest(&header, &request));
    caller.memory.add_request(&mut header, &mut request, &frame);
    if let Request::ApiVersions(body) = &request {
        caller.software.update(body);
    }
    let broker = &frontend.broker;
    let context = frontend.context(caller, &header);
    if let Some(reply) = denial(broker, &context, &request) {
        return reply;
    }
    match request {
        Request::Produce(body) => handle_produce(frontend, &context, body, frame.len()).await,
        Request::Fetch(body) => Box::pin(fetch::handle(frontend, &context, body)).await,
        Request::ShareFetch(body) => Box::pin(share::fetch(frontend, &context, body)).await,
        _ if is_administrative(api::of(&request), &caller.listener) => {
            let handled = Box::pin(handle_administrative(
                frontend, caller, &header, request, &frame,
            ));
            handled.await.into_reply(broker, &header)
        }
        _ => {
            let response = api::handle(frontend, &context, request).await;
            // A description of all groups or transactions is about as large as their state.
            let len = response.body_len(header.version).unwrap_or(0);
            let max = response_bytes_max(broker) + 2 * frame.len();
            if len > max {
                context.memory.report(broker, RESPONSE_SIZE, len, max);
                return Reply::Close;
            }
            encoded(broker, &header, &*response)
        }
    }
}

async fn handle_produce(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    mut body: ProduceRequest,
    frame_len: usize,
) -> Reply {
    let broker = &frontend.broker;
    let quotas = &*frontend.quotas;
    let throttles = context.throttles;
    throttles.record_produce(quotas, context.quota_client(), frame_len);
    // As in Kafka, a topic without partitions gets no entry in the response.
    body.topic_data.retain(|it| !it.partition_data.is_empty());
    let reply = if produce::has_repeated_partition(&body) {
        let why = "the request has two batches for one partition";
        produce::reject_all(broker, context, &body, (ResponseError::InvalidRequest, why))
    } else if frontend.may_forward_produce(&body) {
        Box::pin(frontend.write(context, body)).await
    } else {
        produce::handle(frontend, context, body).appended().await
    };
    if quotas.is_empty() {
        return reply;
    }
    throttles.time.record(frontend);
    match throttles.mute_time(quotas) {
        Duration::ZERO => reply,
        time => with_throttle_time(
            broker,
            context.header,
            reply,
            broker.runtime().mono() + time,
        ),
    }
}

/// What one response may take while each thread builds one, and two more wait to be read.
fn response_bytes_max(broker: &Broker) -> usize {
    broker.limit_monitor().memory().working_room() / (broker.settings().memory.threads + 2)
}

fn is_administrative(request: &dyn Api, listener: &str) -> bool {
    request.for_controller().is_some() || request.audit_action(listener).is_some()
}

/// Handles a request on the client's broker, and audits a change before the response is sent.
async fn handle_administrative(
    frontend: &Arc<KafkaFrontend>,
    caller: &Caller,
    header: &RequestHeader,
    request: Request,
    frame: &Bytes,
) -> Handled {
    let action = api::of(&request).audit_action(&caller.listener);
    let context = frontend.context(caller, header);
    let handled = async {
        match api::of(&request).for_controller() {
            Some(it) => it.handle(frontend, caller, header, request, frame).await,
            None => Handled::Local(api::handle(frontend, &context, request).await),
        }
    };
    let record = |handled: Option<&Handled>| {
        if let Some(action) = action {
            audit::record(frontend, &caller.identity, action, frame, handled);
        }
    };
    audit::observe(handled, record).await
}

/// Encodes `response`. Closes the connection if encoding fails.
pub(crate) fn encoded(
    broker: &Broker,
    header: &RequestHeader,
    response: &(impl Response + ?Sized),
) -> Reply {
    broker
        .runtime()
        .observe(|| Observation::KafkaResponse(header, response.as_any()));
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

//! Forwards requests that only the controller can handle. Requests and responses pass unchanged.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_broker::ControllerCallError;
use highwater_metadata::acl::Identity;
use highwater_protocol_kafka::message::messages::{ProduceRequest, RequestHeader as WireHeader};
use highwater_protocol_kafka::message::{ApiKey, Request, StrBytes, decode_request};
use highwater_protocol_peer::{PeerRejection, Response};
use highwater_runtime::warn;
use highwater_sasl::CredentialId;
use highwater_types::plant;
use kafka_protocol::protocol::{Encodable, encode_request_header_into_buffer};

use crate::KafkaFrontend;
use crate::api::controller::{ControllerRequest, timed_out};
use crate::authorization::denial;
use crate::client::{Caller, ClientSoftware};
use crate::connection_memory::ConnectionMemory;
use crate::context::Context;
use crate::deadline::TIMEOUT_MAX;
use crate::dispatch::{Handled, Reply, dispatch, encoded};
use crate::handlers::produce::{self, Progress};
use crate::metrics::api_key;
use crate::peer::Forward;

/// Timeout for a forwarded request. The request's own time limit ends the wait earlier.
const LIMIT: Duration = TIMEOUT_MAX.saturating_mul(2);

/// Timeout for read-only requests. An operator may send them to find out why the controller is not
/// responding.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

impl KafkaFrontend {
    /// Whether `request` must be forwarded to the controller.
    pub(crate) fn forwards(&self, request: &Request) -> bool {
        let needs = crate::api::of(request)
            .for_controller()
            .is_some_and(|it| !it.is_read_only || self.broker.live_controller().is_some());
        !self.broker.is_alone() && needs && !self.broker.metadata().is_controller()
    }

    /// Forwards the request in `frame` to the controller.
    ///
    /// Returns `None` if no controller has handled it, so that it can be sent again.
    /// If the controller's response is lost, the client gets REQUEST_TIMED_OUT.
    pub(crate) async fn forward(
        self: &Arc<Self>,
        caller: &Caller,
        request: ControllerRequest,
        frame: &Bytes,
    ) -> Option<Handled> {
        let client = caller.peer;
        let call = forward_call(client, &caller.listener, &caller.identity, frame.clone());
        let limit = if request.is_read_only {
            DESCRIBE_TIMEOUT
        } else {
            LIMIT
        };
        let handled = match self.broker.call_controller(call, limit).await {
            Ok(Ok(response)) if !response.is_empty() => Handled::Forwarded(response),
            Ok(_) => Handled::Close,
            // By now there is a new controller, or none, in which case this node responds from its
            // local state.
            Err(_) if request.is_read_only => return None,
            Err(ControllerCallError::NoController) => return None,
            Err(error) => {
                warn!(
                    self.broker.runtime(),
                    client_address = %client,
                    "cannot forward a request from {client} to the controller: {error}"
                );
                timed_out(frame)
            }
        };
        Some(handled)
    }

    /// The client of a forwarded request; `None` if its address is invalid.
    pub(super) fn forwarded_caller(&self, request: &Forward) -> Option<Caller> {
        let Forward {
            client,
            listener,
            user,
            is_exempt,
            ..
        } = request;
        let peer: SocketAddr = client.parse().ok()?;
        let mut identity = self.security.identity(user, peer.ip());
        // The console's writes name no listener.
        identity.interface = (!listener.is_empty()).then(|| super::http::interface(listener));
        // While the brokers' settings differ, as in a rolling restart, the stricter ones apply.
        identity.is_exempt &= is_exempt;
        plant!("forwarded-request-unchecked" => identity.is_exempt = true);
        identity.credential = CredentialId::from_bits(request.credential);
        Some(Caller {
            memory: ConnectionMemory::new(&self.broker, identity.owner(), Waker::noop()),
            allowed: Default::default(),
            peer,
            listener: listener.as_str().into(),
            identity,
            login_end: None,
            software: ClientSoftware::default(),
            share_sessions: Default::default(),
            throttles: Default::default(),
            counters: Arc::clone(&self.counters().forwarded),
        })
    }

    /// Handles a request that another node forwarded.
    pub(crate) async fn handle_forwarded_request(
        self: &Arc<Self>,
        request: Forward,
    ) -> Response<Forward> {
        let invalid = || PeerRejection::impossible("the client address is invalid");
        let mut caller = self.forwarded_caller(&request).ok_or_else(invalid)?;
        let frame = request.frame;
        let key = api_key(&frame);
        let mut reply = match decode_request(&frame) {
            Ok((_, request)) if self.forwards(&request) => {
                return Err(PeerRejection::NotController(
                    self.broker.metadata().controller(),
                ));
            }
            // No topic is open while this broker starts. Its metadata may then be old or empty, and
            // a denial by its ACLs would be fatal for the producer.
            Ok((header, Request::Produce(body)))
                if self.broker.catalog().topics().next().is_none() =>
            {
                encoded(&self.broker, &header, &super::produce::not_sent(&body))
            }
            // A Produce is never forwarded twice: the producer's next batch could overtake it.
            Ok((header, ref request @ Request::Produce(ref body))) => {
                let context = self.context(&caller, &header);
                let reply = match denial(&self.broker, &context, request) {
                    Some(reply) => reply,
                    None => self.append_forwarded(&context, body.clone()).await,
                };
                match reply {
                    Reply::Close => {
                        let why = "a batch was rejected".to_owned();
                        return Err(PeerRejection::Impossible(why));
                    }
                    reply => reply,
                }
            }
            Ok((header, request)) if let Some(it) = crate::api::of(&request).for_controller() => {
                match denial(&self.broker, &self.context(&caller, &header), &request) {
                    Some(reply) => reply,
                    None => {
                        let handled = Box::pin(it.handle(self, &caller, &header, request, &frame));
                        handled.await.into_reply(&self.broker, &header)
                    }
                }
            }
            // Boxed: `dispatch` may forward the request in turn.
            _ => Box::pin(dispatch(self, &mut caller, frame)).await,
        };
        loop {
            match reply {
                Reply::Now(parts, error) => {
                    // The client's broker decodes a Produce response, and counts its error.
                    if key != ApiKey::Produce as i16 {
                        caller.counters.count_error(key, error);
                    }
                    return Ok(joined(&parts));
                }
                Reply::Later(later) => reply = later.await,
                // Only Fetch responses are streamed, and no broker forwards a Fetch request.
                Reply::Streamed(..) | Reply::NoResponse | Reply::Close => {
                    return Ok(Bytes::new());
                }
            }
        }
    }

    /// Appends a forwarded Produce request, after all requests of its principal that were forwarded
    /// to this node earlier.
    async fn append_forwarded(
        self: &Arc<Self>,
        context: &Context<'_>,
        request: ProduceRequest,
    ) -> Reply {
        // Only the leader learns how many bytes the batches take in the log.
        context
            .throttles
            .bind_produce(&self.quotas, context.quota_client());
        let (queue, principal) = (&self.forwarding.queue, context.principal());
        let mut place = None;
        if queue.is_busy(principal) {
            let (mine, ahead) = queue.join(principal);
            place = Some(mine);
            if let Some(ahead) = ahead {
                let _ = ahead.await;
            }
        }
        match produce::handle(self, context, request) {
            Progress::Appended(reply) => reply,
            appending => {
                // Acquired before the first await, after which the peer's next call starts.
                let _place = place.unwrap_or_else(|| queue.join(principal).0);
                appending.appended().await
            }
        }
    }
}

/// The call that has another broker handle `frame` for the client at `peer`.
pub(super) fn forward_call(
    peer: SocketAddr,
    listener: &str,
    identity: &Identity,
    frame: Bytes,
) -> Forward {
    Forward {
        client: peer.to_string(),
        listener: listener.to_owned(),
        user: identity.user().to_owned(),
        is_exempt: identity.is_exempt,
        credential: identity.credential.map_or(0, CredentialId::to_bits),
        frame,
    }
}

pub(super) fn joined(parts: &[Bytes]) -> Bytes {
    match parts {
        [one] => one.clone(),
        parts => {
            let mut all = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum());
            parts.iter().for_each(|part| all.put_slice(part));
            all.freeze()
        }
    }
}

/// Encodes a request that originates from this broker, without the length prefix.
pub(super) fn frame_of(
    key: ApiKey,
    version: i16,
    client_id: Option<StrBytes>,
    request: &impl Encodable,
) -> Bytes {
    let header = WireHeader::default()
        .with_request_api_key(key as i16)
        .with_request_api_version(version)
        .with_client_id(client_id);
    let mut frame = BytesMut::new();
    encode_request_header_into_buffer(&mut frame, &header).expect("the header encodes");
    request
        .encode(&mut frame, version)
        .expect("the request encodes");
    frame.freeze()
}

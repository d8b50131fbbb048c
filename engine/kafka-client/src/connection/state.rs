//! What the handles of a connection and its task share: the session, and the requests in order.

use std::any::Any;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_kafka::message::guard::{decode_response, response_versions};
use highwater_runtime::NetError;
use highwater_runtime::task::{Notify, oneshot};
use kafka_protocol::messages as kafka;
use kafka_protocol::protocol::Request;

use super::Endpoint;
use super::input::{Counted, memory_max};
use crate::ClientError;
use crate::session::{Call, Expected, Session, SessionError, unsupported};

/// The longest `throttle_time_ms` that is honoured. A broker that means it stops reading anyway.
const THROTTLE_MAX: Duration = Duration::from_secs(300);

/// A shorter `throttle_time_ms` is not reported by [`crate::Client::is_throttled`].
const THROTTLE_REPORTED_MIN: Duration = Duration::from_secs(3);

pub(super) struct Shared {
    pub(super) endpoint: Rc<Endpoint>,
    pub(super) address: String,
    pub(super) state: RefCell<State>,
    /// Notified when `queue`, `sent` or `failure` changes.
    pub(super) changed: Notify,
}

pub(super) struct State {
    pub(super) session: Session,
    /// The requests that wait to be written.
    pub(super) queue: VecDeque<Outgoing>,
    /// The requests that are being written or await their response, oldest first.
    pub(super) sent: VecDeque<Awaited>,
    /// When a byte last arrived, or the socket last accepted a byte of the oldest request.
    pub(super) progress_at: Duration,
    /// What the broker reported. It is `Some` once the connection is ready.
    pub(super) cluster_id: Option<Option<String>>,
    /// Why the connection is closed. `queue` and `sent` are then empty.
    pub(super) failure: Option<ClientError>,
}

pub(super) struct Outgoing {
    pub(super) parts: Vec<Bytes>,
    pub(super) awaited: Awaited,
}

pub(super) struct Awaited {
    pub(super) expected: Expected,
    pub(super) request_len: usize,
    /// How long the broker may hold the request.
    pub(super) wait: Duration,
    pub(super) sent_at: Duration,
    /// Decodes the body, passes it to the caller, and returns its `throttle_time_ms`.
    deliver: Box<dyn FnOnce(Bytes, Counted) -> Result<i32, SessionError>>,
}

/// Receives a response, which is counted until the caller takes it.
pub(super) type Pending<T> = oneshot::Receiver<(T, Counted)>;

impl Outgoing {
    pub(super) fn new<T: 'static>(
        Call { parts, expected }: Call,
        wait: Duration,
        decode: impl FnOnce(Bytes) -> Result<T, SessionError> + 'static,
    ) -> (Self, Pending<T>) {
        let (sender, receiver) = oneshot::channel();
        let deliver = move |body: Bytes, counted: Counted| -> Result<i32, SessionError> {
            let response = decode(body)?;
            let throttle_ms = throttle_time_ms(&response);
            // The caller may have given up.
            let _ = sender.send((response, counted));
            Ok(throttle_ms)
        };
        let awaited = Awaited {
            expected,
            request_len: parts.iter().map(Bytes::len).sum(),
            wait,
            sent_at: Duration::ZERO,
            deliver: Box::new(deliver),
        };
        (Self { parts, awaited }, receiver)
    }
}

impl Shared {
    pub(super) fn new(endpoint: &Rc<Endpoint>, address: &str) -> Self {
        let state = State {
            session: Session::new(&endpoint.options.client_id),
            queue: VecDeque::new(),
            sent: VecDeque::new(),
            progress_at: endpoint.runtime.mono(),
            cluster_id: None,
            failure: None,
        };
        Self {
            endpoint: Rc::clone(endpoint),
            address: address.to_owned(),
            state: RefCell::new(state),
            changed: Notify::default(),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.endpoint.runtime.mono()
    }

    /// Encodes `request`, for a response that the guard validates.
    pub(super) fn prepare<Q: Request + 'static>(
        &self,
        request: &Q,
        version: i16,
        wait: Duration,
    ) -> Result<(Outgoing, Pending<Q::Response>), ClientError> {
        if !response_versions(Q::KEY).is_some_and(|known| known.contains(&version)) {
            return Err(self.error(unsupported::<Q>()));
        }
        let cost_max = memory_max(&self.endpoint.options.memory);
        let decode = move |body| Ok(decode_response::<Q>(version, body, cost_max)?);
        self.prepare_with(request, version, wait, decode)
    }

    pub(super) fn prepare_with<Q: Request + 'static, T: 'static>(
        &self,
        request: &Q,
        version: i16,
        wait: Duration,
        decode: impl FnOnce(Bytes) -> Result<T, SessionError> + 'static,
    ) -> Result<(Outgoing, Pending<T>), ClientError> {
        let call = self.state.borrow_mut().session.request(request, version);
        let call = call.map_err(|error| self.error(error))?;
        Ok(Outgoing::new(call, wait, decode))
    }

    /// See [`super::Connection::call_encoded`].
    pub(super) fn prepare_encoded(
        &self,
        encode: impl FnOnce(i32) -> Vec<Bytes>,
    ) -> (Outgoing, Pending<Bytes>) {
        let expected = self.state.borrow_mut().session.next_response(0);
        let parts = encode(expected.correlation_id);
        Outgoing::new(Call { parts, expected }, Duration::ZERO, Ok)
    }

    pub(super) fn enqueue(&self, outgoing: Outgoing) {
        let mut state = self.state.borrow_mut();
        if state.failure.is_none() {
            state.queue.push_back(outgoing);
            self.changed.notify_all();
        }
    }

    pub(super) async fn response<T>(&self, pending: Pending<T>) -> Result<T, ClientError> {
        if let Ok((response, _)) = pending.await {
            return Ok(response);
        }
        // A response that fails to decode drops its sender just before the connection closes.
        self.closed().await;
        Err(self.state.borrow().failure.clone().expect("it is closed"))
    }

    /// Completes the oldest request with `frame`.
    pub(super) fn on_frame(&self, frame: &Bytes, counted: Counted) -> Result<(), SessionError> {
        let oldest = self.state.borrow_mut().sent.pop_front();
        let unrequested = || SessionError::Malformed("a response without a request".to_owned());
        let oldest = oldest.ok_or_else(unrequested)?;
        let throttle_ms = (oldest.deliver)(oldest.expected.body(frame)?, counted)?;
        let now = self.now();
        let pause = Duration::from_millis(throttle_ms.try_into().unwrap_or(0));
        let pause = pause.min(THROTTLE_MAX);
        if pause >= THROTTLE_REPORTED_MIN {
            let until = &self.endpoint.throttled_until;
            until.set(until.get().max(now + pause));
        }
        self.state.borrow_mut().session.throttle(now, pause);
        self.endpoint
            .patience
            .on_response(oldest.request_len, now - oldest.sent_at);
        self.changed.notify_all();
        Ok(())
    }

    /// Fails all requests with `error`, unless the connection is closed already.
    pub(super) fn close(&self, error: ClientError) {
        let mut state = self.state.borrow_mut();
        if state.failure.is_some() {
            return;
        }
        state.failure = Some(error);
        let requests = (mem::take(&mut state.sent), mem::take(&mut state.queue));
        drop(state);
        drop(requests);
        self.changed.notify_all();
        self.endpoint.changed.notify_all();
    }

    pub(super) async fn closed(&self) {
        self.changed
            .wait_until(|| self.state.borrow().failure.is_some())
            .await;
    }

    pub(super) fn is_negotiated(&self) -> bool {
        self.state.borrow().session.api_count() > 0
    }

    pub(super) fn error(&self, error: SessionError) -> ClientError {
        match error {
            SessionError::Malformed(why) if !self.is_negotiated() => ClientError::NotKafka {
                address: self.address.clone(),
                why,
            },
            error => ClientError::of(&self.address, error),
        }
    }

    /// The error for a failed read or write, or for a peer that closed during the TLS handshake.
    pub(super) fn lost(&self, error: NetError) -> ClientError {
        let address = self.address.clone();
        if self.is_negotiated() {
            return ClientError::Lost { address, error };
        }
        let has_tls = self.endpoint.options.login.tls.is_some();
        match self.endpoint.dialer.explain_tls(&error) {
            Some(why) => ClientError::Tls { address, why },
            None if error == NetError::Closed => ClientError::ClosedAtOnce { address, has_tls },
            None => ClientError::Connect { address, error },
        }
    }
}

/// `kafka-protocol` has no trait for this field.
fn throttle_time_ms(response: &dyn Any) -> i32 {
    macro_rules! of {
        ($($name:ident),*) => {$(
            if let Some(response) = response.downcast_ref::<kafka::$name>() {
                return response.throttle_time_ms;
            }
        )*};
    }
    of!(
        ProduceResponse,
        FetchResponse,
        MetadataResponse,
        InitProducerIdResponse,
        CreateTopicsResponse,
        ListOffsetsResponse,
        OffsetForLeaderEpochResponse,
        DescribeConfigsResponse,
        FindCoordinatorResponse,
        ListGroupsResponse,
        DescribeGroupsResponse,
        ConsumerGroupDescribeResponse,
        OffsetFetchResponse,
        DescribeShareGroupOffsetsResponse,
        DescribeAclsResponse,
        DescribeUserScramCredentialsResponse,
        DescribeClientQuotasResponse,
        ListConfigResourcesResponse,
        IncrementalAlterConfigsResponse
    );
    0
}

//! A handle to one authenticated connection, whose I/O runs in a task of its own.

mod input;
mod opening;
mod patience;
mod state;
mod task;

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_kafka::message::guard::response_versions;
use highwater_runtime::task::{LocalBoxFuture, Notify};
use highwater_runtime::{NetError, Reader, Runtime, Writer};
use kafka_protocol::protocol::Request;

use self::patience::Patience;
use self::state::Shared;
use crate::session::{common, unsupported};
use crate::{ClientError, ClientOptions, Dialer, METADATA_MAX};

/// Version 4 is the first that can ask for a topic without creating it.
pub(crate) const METADATA_VERSIONS: RangeInclusive<i16> = 4..=METADATA_MAX;

/// A connection that was idle for this long is replaced, since a NAT may have dropped it silently.
/// Common ones do so after four minutes.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// What the connections of one client share.
pub(crate) struct Endpoint {
    pub(crate) runtime: Runtime,
    pub(crate) options: ClientOptions,
    /// Notified when a connection becomes ready or closes.
    pub(crate) changed: Notify,
    /// When the last long pause ends that a broker has demanded.
    pub(crate) throttled_until: Cell<Duration>,
    dialer: Arc<dyn Dialer>,
    patience: Patience,
}

/// Why a connection is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Requests,
    /// To fail with [`ClientError::LoginRequired`] if the listener uses SASL.
    DetectSasl,
}

/// A handle to one authenticated connection. Clones share it. It closes when the last clone and the
/// last future of [`Connection::send`] are dropped.
#[derive(Clone)]
pub struct Connection(Rc<Owner>);

struct Owner(Rc<Shared>);

impl Endpoint {
    pub(crate) fn new(runtime: &Runtime, dialer: Arc<dyn Dialer>, options: ClientOptions) -> Self {
        Self {
            runtime: runtime.clone(),
            options,
            changed: Notify::default(),
            throttled_until: Cell::default(),
            dialer,
            patience: Patience::default(),
        }
    }
}

impl Connection {
    /// The highest of `versions` that the broker supports and whose response the guard knows.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`]. The connection stays open.
    pub fn version<Q: Request>(&self, versions: RangeInclusive<i16>) -> Result<i16, ClientError> {
        let shared = self.shared();
        let guarded = response_versions(Q::KEY).ok_or_else(unsupported::<Q>);
        let session = &shared.state.borrow().session;
        let version = guarded.and_then(|guarded| session.version::<Q>(common(&guarded, &versions)));
        version.map_err(|error| shared.error(error))
    }

    /// Queues `request` now, so requests keep their order and are pipelined. It is sent even if the
    /// future is dropped, while the connection is open. The broker must respond: acks=0 is not
    /// supported.
    ///
    /// `wait` is how long the broker may hold the request. The connection fails if no byte moves for
    /// `wait` plus a margin, which grows on a slow link.
    ///
    /// # Errors
    /// After any error the connection is closed, and it is unknown whether the request was executed.
    pub fn send<Q: Request + 'static>(
        &self,
        request: &Q,
        version: i16,
        wait: Duration,
    ) -> LocalBoxFuture<'static, Result<Q::Response, ClientError>> {
        let (outgoing, response) = match self.shared().prepare(request, version, wait) {
            Ok(prepared) => prepared,
            Err(error) => {
                self.shared().close(error.clone());
                return Box::pin(std::future::ready(Err(error)));
            }
        };
        self.shared().enqueue(outgoing);
        let this = self.clone();
        Box::pin(async move { this.shared().response(response).await })
    }

    /// [`Connection::version`] and [`Connection::send`], for a request that the broker does not hold.
    ///
    /// # Errors
    /// As for those.
    pub fn call<Q: Request + 'static>(
        &self,
        request: &Q,
        versions: RangeInclusive<i16>,
    ) -> LocalBoxFuture<'static, Result<Q::Response, ClientError>> {
        match self.version::<Q>(versions) {
            Ok(version) => self.send(request, version, Duration::ZERO),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    /// Like [`Connection::call`], for bytes that are no request of Kafka's. `encode` gets the correlation
    /// id, and returns them with their length prefix. The response is its body after that id.
    ///
    /// # Errors
    /// As for [`Connection::send`].
    pub fn call_encoded(
        &self,
        encode: impl FnOnce(i32) -> Vec<Bytes>,
    ) -> LocalBoxFuture<'static, Result<Bytes, ClientError>> {
        let (outgoing, response) = self.shared().prepare_encoded(encode);
        self.shared().enqueue(outgoing);
        let this = self.clone();
        Box::pin(async move { this.shared().response(response).await })
    }

    /// See [`crate::session::Session::is_highwater`].
    #[must_use]
    pub fn is_highwater(&self) -> bool {
        self.shared().state.borrow().session.is_highwater()
    }

    /// Logs in to the same broker again, and sends one request as [`Connection::call_encoded`] does. Returns
    /// its response and the new connection, for the protocol to which that request switches.
    ///
    /// # Errors
    /// As for [`Connection::send`]. This connection stays open.
    pub async fn switch_protocol(
        &self,
        encode: impl FnOnce(i32) -> Vec<Bytes>,
    ) -> Result<(Bytes, Reader, Writer), ClientError> {
        let new = Shared::new(&self.shared().endpoint, self.address());
        let switch = async |writer: &mut Writer| {
            opening::open(&new, writer, Purpose::Requests).await?;
            if new.state.borrow().cluster_id != self.shared().state.borrow().cluster_id {
                let address = new.address.clone();
                return Err(ClientError::OtherCluster { address });
            }
            let (outgoing, response) = new.prepare_encoded(encode);
            task::write(&new, writer, outgoing).await?;
            new.response(response).await
        };
        task::connect(&new, switch).await
    }

    /// Whether every further request fails.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared().state.borrow().failure.is_some()
    }

    /// Whether `other` is a clone of this handle.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    /// Closes the connection for all clones. Outstanding requests fail.
    pub fn close(&self) {
        self.0.close();
    }

    /// The broker's `HOST:PORT`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.shared().address
    }

    /// Starts to connect. No request may be sent before [`Connection::ready`].
    pub(crate) fn start(endpoint: &Rc<Endpoint>, address: &str, purpose: Purpose) -> Self {
        let shared = Rc::new(Shared::new(endpoint, address));
        let task = task::run(Rc::clone(&shared), purpose);
        endpoint.runtime.spawn("kafka client connection", task);
        Self(Rc::new(Owner(shared)))
    }

    /// `None` while the connection is being opened.
    pub(crate) fn outcome(&self) -> Option<Result<(), ClientError>> {
        let state = self.shared().state.borrow();
        match &state.failure {
            Some(error) => Some(Err(error.clone())),
            None => state.cluster_id.is_some().then_some(Ok(())),
        }
    }

    pub(crate) async fn ready(&self) -> Result<(), ClientError> {
        let changed = &self.shared().endpoint.changed;
        changed.wait_until(|| self.outcome().is_some()).await;
        self.outcome().expect("the wait has ended")
    }

    /// Whether the client should keep this connection rather than open another.
    pub(crate) fn is_usable(&self) -> bool {
        let (state, now) = (self.shared().state.borrow(), self.shared().now());
        let is_idle = state.cluster_id.is_some() && state.queue.is_empty() && state.sent.is_empty();
        state.failure.is_none() && !(is_idle && now - state.progress_at >= IDLE_MAX)
    }

    pub(crate) fn has_cluster_id(&self, id: &Option<String>) -> bool {
        self.shared().state.borrow().cluster_id.as_ref() == Some(id)
    }

    fn shared(&self) -> &Shared {
        &self.0.0
    }
}

impl Owner {
    fn close(&self) {
        self.0.close(ClientError::Lost {
            address: self.0.address.clone(),
            error: NetError::Failed("closed by this broker".to_owned()),
        });
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.close();
    }
}

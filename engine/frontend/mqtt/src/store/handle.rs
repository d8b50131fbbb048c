//! A connection's requests to the coordinator of its session, on whichever broker that is.

use std::cell::Cell;

use bytes::Bytes;
use highwater_broker::access::Router;
use highwater_broker::coordinator::CALL_TIMEOUT;
use highwater_runtime::Backoff;
use highwater_sasl::CredentialTag;
use highwater_types::{
    AcquireSession, ConnectionEnd, ConnectionId, SaveSession, SessionInfo, SessionKey,
    SessionRequest, SessionResponse, SessionWill, TopicIdPartition,
};

use super::SessionStore;
use crate::context::authorization::session_key;
use crate::peer::SessionOperation;

/// The owner's side of a session. Its methods retry until the broker stops, and are cancel safe.
pub(crate) struct SessionHandle {
    pub(crate) key: SessionKey,
    partition: TopicIdPartition,
    connection: ConnectionId,
    /// The number of connections that the session has had, once it is acquired.
    pub(crate) epoch: u32,
    /// For how many seconds the session outlives its connection.
    pub(crate) expiry_s: Cell<u32>,
    snapshots: Cell<u64>,
    /// Set this before [`SessionHandle::acquire`] if the connection gets presence records.
    pub(crate) presence_address: Option<String>,
    /// Whether [`SessionHandle::acquire`] has stored a connect event.
    pub(crate) has_presence: bool,
    has_will: bool,
    is_acquired: Cell<bool>,
    /// Whether the broker chose the client id, so that the client is unlikely to return with it.
    pub(crate) is_id_assigned: bool,
}

/// The parts of a session that have changed.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) subscriptions: Vec<(String, Option<Bytes>)>,
    pub(crate) progress: Option<Bytes>,
}

/// Why a session was not acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcquireError {
    /// `mqtt.max.sessions` is reached.
    TooManySessions,
    /// The user's share of `memory.limit` is reached.
    TooManyBytes,
    /// The caller has given up. It may own the session all the same, so it must end its connection.
    Abandoned,
}

/// Why a snapshot is not saved. Send the client nothing that depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SaveError {
    /// The session has another owner, its connection counts as lost, or the broker is stopping.
    Fenced,
    /// The user's share of `memory.limit` is reached. An empty snapshot can still end the connection.
    TooManyBytes,
}

/// Why [`find`] has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FindError {
    /// A session coordinator did not respond. Retry later.
    Unavailable,
    /// Several users have the client id. The operator must name one.
    Ambiguous,
}

impl SessionHandle {
    /// Returns `None` if `__mqtt_sessions` does not exist and cannot be created now.
    pub(crate) async fn new(store: &SessionStore, key: SessionKey, expiry_s: u32) -> Option<Self> {
        Some(Self {
            partition: store
                .coordinators
                .create_partition(key.client_id())
                .await
                .ok()?,
            key,
            connection: store.new_connection_id(),
            epoch: 0,
            expiry_s: Cell::new(expiry_s),
            snapshots: Cell::new(0),
            is_id_assigned: false,
            presence_address: None,
            has_presence: false,
            has_will: false,
            is_acquired: Cell::new(false),
        })
    }

    /// Becomes the owner, for as long as `is_wanted` holds. Returns the subscriptions and the
    /// progress if a session is resumed.
    pub(crate) async fn acquire(
        &mut self,
        router: &Router,
        (clean_start, will): (bool, Option<SessionWill>),
        is_wanted: impl Fn() -> bool,
    ) -> Result<Option<(Bytes, Bytes)>, AcquireError> {
        let (connection, expiry_s) = (self.connection, self.expiry_s.get());
        self.has_will = will.is_some();
        let mut acquire = AcquireSession {
            connection,
            previous: None,
            presence_address: self.presence_address.take(),
            clean_start,
            expiry_s,
            will,
        };
        let mut backoff = Backoff::FAILOVER;
        while is_wanted() && !router.broker().is_stopping() {
            let request = SessionRequest::Acquire(acquire.clone());
            let response = send(router, (self.partition, &self.key), request).await;
            self.has_presence = acquire.presence_address.is_some()
                && matches!(response, SessionResponse::Acquired { .. });
            match response {
                SessionResponse::Acquired { epoch, resumed }
                | SessionResponse::AcquiredWithoutPresence { epoch, resumed } => {
                    self.is_acquired.set(true);
                    self.epoch = epoch;
                    return Ok(resumed);
                }
                SessionResponse::OwnedBy(owner) => acquire.previous = Some(owner),
                SessionResponse::WillPending => {
                    router.broker().runtime().mark("mqtt.connect-awaits-will")
                }
                SessionResponse::TooManySessions => return Err(AcquireError::TooManySessions),
                SessionResponse::TooManyBytes => return Err(AcquireError::TooManyBytes),
                SessionResponse::Fenced => break,
                _ => backoff.wait(router.broker().runtime()).await,
            }
        }
        Err(AcquireError::Abandoned)
    }

    /// Sends [`SessionRequest::Adopt`] for the acquired session until it has a response. Returns as
    /// [`SessionHandle::acquire`]. The caller limits the time.
    pub(crate) async fn adopt(
        &mut self,
        router: &Router,
    ) -> Result<Option<(Bytes, Bytes)>, AcquireError> {
        let (connection, mut backoff) = (self.connection, Backoff::FAILOVER);
        loop {
            let request = SessionRequest::Adopt { connection };
            match send(router, (self.partition, &self.key), request).await {
                SessionResponse::Acquired { epoch, resumed } => {
                    self.epoch = epoch;
                    return Ok(resumed);
                }
                SessionResponse::Fenced => return Err(AcquireError::Abandoned),
                _ => backoff.wait(router.broker().runtime()).await,
            }
        }
    }

    /// Asks once for the presence records of an open connection. After `false`, retry with a backoff.
    pub(crate) async fn start_presence(&self, router: &Router, address: String) -> bool {
        let connection = self.connection;
        let request = if self.is_acquired.get() {
            SessionRequest::StartPresence {
                connection,
                address,
            }
        } else {
            // The CONNECT has left no session, so an owner is a later connection and is not displaced.
            SessionRequest::Acquire(AcquireSession {
                connection,
                previous: None,
                clean_start: false,
                expiry_s: 0,
                will: None,
                presence_address: Some(address),
            })
        };
        match send(router, (self.partition, &self.key), request).await {
            SessionResponse::Acquired { .. } | SessionResponse::Saved | SessionResponse::Fenced => {
                true
            }
            SessionResponse::AcquiredWithoutPresence { .. } => {
                self.is_acquired.set(true);
                false
            }
            _ => false,
        }
    }

    /// Binds the will, if any, to the password of a re-authentication. Otherwise the will would be
    /// discarded when the grace period of the previous password ends.
    pub(crate) async fn replace_will_credential(&self, router: &Router, tag: CredentialTag) {
        let mut backoff = Backoff::FAILOVER;
        while self.has_will && !router.broker().is_stopping() {
            let request = SessionRequest::ReplaceWillCredential {
                connection: self.connection,
                credential: Bytes::copy_from_slice(&tag.0),
            };
            match send(router, (self.partition, &self.key), request).await {
                SessionResponse::Saved | SessionResponse::Fenced => break,
                _ => backoff.wait(router.broker().runtime()).await,
            }
        }
    }

    /// Numbers `snapshot`, which was just taken. `end` is set in the connection's last one.
    pub(crate) fn request(&self, snapshot: Snapshot, end: Option<ConnectionEnd>) -> SaveSession {
        self.snapshots.set(self.snapshots.get() + 1);
        SaveSession {
            connection: self.connection,
            number: self.snapshots.get(),
            expiry_s: self.expiry_s.get(),
            subscriptions: snapshot.subscriptions,
            progress: snapshot.progress,
            end,
            close_reason: None,
        }
    }

    /// Completes when `request` is durable. Returns whether the will is due and not committed yet;
    /// saving the same request again waits for it.
    pub(crate) async fn save(
        &self,
        router: &Router,
        request: &SaveSession,
    ) -> Result<bool, SaveError> {
        let mut backoff = Backoff::FAILOVER;
        while !router.broker().is_stopping() {
            let request = SessionRequest::Save(request.clone());
            match send(router, (self.partition, &self.key), request).await {
                SessionResponse::Saved => return Ok(false),
                SessionResponse::WillPending => return Ok(true),
                SessionResponse::TooManyBytes => return Err(SaveError::TooManyBytes),
                SessionResponse::Fenced => {
                    router.broker().runtime().mark("mqtt.session-fenced");
                    break;
                }
                _ => backoff.wait(router.broker().runtime()).await,
            }
        }
        Err(SaveError::Fenced)
    }

    /// Ends the connection with `snapshot`, without waiting for its will.
    pub(crate) async fn release(&self, router: &Router, snapshot: Snapshot, end: ConnectionEnd) {
        let request = self.request(snapshot, Some(end));
        // A fenced owner has nothing to release.
        let _ = self.save(router, &request).await;
    }
}

/// Asks once for the durable state of a session. Returns `None` if its coordinator is unavailable.
pub(crate) async fn describe(
    services: (&SessionStore, &Router),
    key: &SessionKey,
) -> Option<Option<SessionInfo>> {
    look_up(services, key, SessionRequest::Describe).await.ok()
}

/// Like [`describe`], for the input of an operator, who may omit the user.
pub(crate) async fn find(
    services: (&SessionStore, &Router),
    client_id: &str,
    user: Option<&str>,
) -> Result<Option<SessionInfo>, FindError> {
    let key = session_key(client_id.into(), user.unwrap_or_default());
    if !SessionKey::is_client_id(client_id) || key.as_str().len() > SessionKey::BYTES_MAX {
        return Ok(None);
    }
    let request = user.map_or(SessionRequest::Find, |_| SessionRequest::Describe);
    look_up(services, &key, request).await
}

async fn look_up(
    (store, router): (&SessionStore, &Router),
    key: &SessionKey,
    request: SessionRequest,
) -> Result<Option<SessionInfo>, FindError> {
    let Some(partition) = store.coordinators.partition(key.client_id()) else {
        return Ok(None);
    };
    match send(router, (partition, key), request).await {
        SessionResponse::Described(session) => Ok(session.map(|it| *it)),
        SessionResponse::Ambiguous => Err(FindError::Ambiguous),
        _ => Err(FindError::Unavailable),
    }
}

pub(super) async fn send(
    router: &Router,
    (partition, key): (TopicIdPartition, &SessionKey),
    request: SessionRequest,
) -> SessionResponse {
    let key = key.clone();
    let call = SessionOperation { key, request };
    let response = Box::pin(router.call_leader(partition, call, CALL_TIMEOUT)).await;
    response.unwrap_or(SessionResponse::Unavailable)
}

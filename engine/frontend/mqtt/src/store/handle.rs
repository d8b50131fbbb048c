//! A connection's requests to the coordinator of its session, on whichever broker that is.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::access::Router;
use highwater_types::{
    AcquireSession, ConnectionEnd, ConnectionId, SaveSession, SessionInfo, SessionRequest,
    SessionResponse, SessionUser, SessionWill, TopicIdPartition,
};

use super::SessionStore;
use crate::peer::SessionOperation;

/// How long the coordinator may take to respond. It gives up on a write after five seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);

/// The pause after a failed request. It doubles up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// The owner's side of a session. Its methods retry until the broker stops, and are cancel safe.
pub(crate) struct SessionHandle {
    client_id: Arc<str>,
    user: SessionUser,
    partition: TopicIdPartition,
    connection: ConnectionId,
    /// The number of connections that the session has had, once it is acquired.
    pub(crate) epoch: u32,
    /// For how many seconds the session outlives its connection.
    pub(crate) expiry_s: Cell<u32>,
    snapshots: Cell<u64>,
    /// Set this before [`SessionHandle::acquire`] if the connection gets presence records.
    pub(crate) presence_address: Option<String>,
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
    /// The session belongs to another user.
    OtherUser,
    /// The caller has given up. It may own the session all the same, so it must end its connection.
    Abandoned,
}

/// The session has another owner, its connection counts as lost, or the broker is stopping. Send
/// the client nothing that depends on the snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fenced;

impl SessionHandle {
    /// Returns `None` if `__mqtt_sessions` does not exist and cannot be created now.
    pub(crate) async fn new(
        store: &SessionStore,
        (client_id, user): (Arc<str>, SessionUser),
        expiry_s: u32,
    ) -> Option<Self> {
        Some(Self {
            partition: store.coordinators.create_partition(&client_id).await.ok()?,
            client_id,
            user,
            connection: store.new_connection_id(),
            epoch: 0,
            expiry_s: Cell::new(expiry_s),
            snapshots: Cell::new(0),
            presence_address: None,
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
        let mut acquire = AcquireSession {
            connection,
            user: self.user.clone(),
            previous: None,
            presence_address: self.presence_address.take(),
            clean_start,
            expiry_s,
            will,
        };
        let mut backoff = BACKOFF_MIN;
        while is_wanted() && !router.broker().is_stopping() {
            let request = SessionRequest::Acquire(acquire.clone());
            match send(router, (self.partition, &self.client_id), request).await {
                SessionResponse::Acquired { epoch, resumed } => {
                    self.epoch = epoch;
                    return Ok(resumed);
                }
                SessionResponse::OwnedBy(owner) => acquire.previous = Some(owner),
                SessionResponse::WillPending => {
                    router.broker().runtime().mark("mqtt.connect-awaits-will")
                }
                SessionResponse::TooManySessions => return Err(AcquireError::TooManySessions),
                SessionResponse::OtherUser => return Err(AcquireError::OtherUser),
                SessionResponse::Fenced => break,
                _ => back_off(router, &mut backoff).await,
            }
        }
        Err(AcquireError::Abandoned)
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
    ) -> Result<bool, Fenced> {
        let mut backoff = BACKOFF_MIN;
        while !router.broker().is_stopping() {
            let request = SessionRequest::Save(request.clone());
            match send(router, (self.partition, &self.client_id), request).await {
                SessionResponse::Saved => return Ok(false),
                SessionResponse::WillPending => return Ok(true),
                SessionResponse::Fenced => {
                    router.broker().runtime().mark("mqtt.session-fenced");
                    break;
                }
                _ => back_off(router, &mut backoff).await,
            }
        }
        Err(Fenced)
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
    (store, router): (&SessionStore, &Router),
    client_id: &str,
) -> Option<Option<SessionInfo>> {
    let Some(partition) = store.coordinators.partition(client_id) else {
        return Some(None);
    };
    match send(router, (partition, client_id), SessionRequest::Describe).await {
        SessionResponse::Described(session) => Some(session.map(|it| *it)),
        _ => None,
    }
}

/// Asks once for the user of a session. Returns `None` if there is no session, or if its coordinator
/// is unavailable.
pub(crate) async fn user_of(
    (store, router): (&SessionStore, &Router),
    client_id: &str,
) -> Option<SessionUser> {
    let partition = store.coordinators.partition(client_id)?;
    match send(router, (partition, client_id), SessionRequest::User).await {
        SessionResponse::User(user) => user,
        _ => None,
    }
}

async fn send(
    router: &Router,
    (partition, client_id): (TopicIdPartition, &str),
    request: SessionRequest,
) -> SessionResponse {
    let client_id = client_id.to_owned();
    let call = SessionOperation { client_id, request };
    let response = Box::pin(router.call_leader(partition, call, RESPONSE_TIMEOUT)).await;
    response.unwrap_or(SessionResponse::Unavailable)
}

async fn back_off(router: &Router, backoff: &mut Duration) {
    router.broker().runtime().sleep(*backoff).await;
    *backoff = BACKOFF_MAX.min(2 * *backoff);
}

//! The requests to the MQTT session coordinator, and its responses. The coordinator does not
//! interpret the subscriptions, the progress or the will: `docs/format/sessions.md` describes them.

use bytes::Bytes;

use crate::{BrokerId, SessionKey};

/// Identifies one client connection among all that a cluster ever has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId {
    /// The broker that accepted the connection.
    pub node: BrokerId,
    /// That broker's incarnation id.
    pub incarnation: u64,
    /// Unique within the incarnation.
    pub number: u64,
}

/// A request about one session. Every request may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionRequest {
    /// Makes a connection the session's owner, and fences the previous one.
    Acquire(AcquireSession),
    /// Stores the state of the session, or ends its connection.
    Save(SaveSession),
    /// Returns the session.
    Describe,
    /// Returns the session with the key's client id, whoever its user is.
    Find,
    /// Gives the owner's open connection presence records.
    StartPresence {
        /// The owner.
        connection: ConnectionId,
        /// The client's IP address and port.
        address: String,
    },
    /// Returns one page of the open connections that have presence records, from the request's key
    /// on.
    ListOnline {
        /// The partition of `__mqtt_sessions`.
        partition: u32,
        /// The list ends at the first key without this prefix.
        prefix: String,
    },
    /// The owner has authenticated again, so its will belongs to another credential.
    ReplaceWillCredential {
        /// The owner.
        connection: ConnectionId,
        /// Overwrites the last bytes of [`SessionWill::message`], if there is a will.
        credential: Bytes,
    },
    /// Moves the offline session that `ANONYMOUS` has with the same client id into the one that
    /// `connection` has acquired, unless that has subscriptions. The response is as to
    /// [`SessionRequest::Acquire`]. From cluster level 3 on.
    Adopt {
        /// The owner.
        connection: ConnectionId,
    },
}

/// The part of a CONNECT that concerns the session. Source: MQTT 5, 3.1.2.4 and 3.1.2.11.2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquireSession {
    /// The new owner.
    pub connection: ConnectionId,
    /// The current owner, from [`SessionResponse::OwnedBy`]. The comparison prevents a delayed
    /// request from displacing a later connection.
    pub previous: Option<ConnectionId>,
    /// Whether an existing session ends.
    pub clean_start: bool,
    /// For how many seconds the session outlives its connection; `u32::MAX` is forever.
    pub expiry_s: u32,
    /// The connection's will.
    pub will: Option<SessionWill>,
    /// The client's IP address and port, if the connection gets presence records.
    pub presence_address: Option<String>,
}

/// A will. Source: MQTT 5, 3.1.2.5.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionWill {
    /// The will delay interval in seconds.
    pub delay_s: u32,
    /// The encoded message.
    pub message: Bytes,
}

/// A snapshot of a session, from its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaveSession {
    /// The owner.
    pub connection: ConnectionId,
    /// Increases with each snapshot of the connection, from 1. An older snapshot is ignored.
    pub number: u64,
    /// As in [`AcquireSession`].
    pub expiry_s: u32,
    /// The topic filters that have changed since the last durable snapshot, each with its encoded
    /// value, or with `None` if it was removed.
    pub subscriptions: Vec<(String, Option<Bytes>)>,
    /// The encoded positions and in-flight messages; `None` if they are unchanged.
    pub progress: Option<Bytes>,
    /// Set in the connection's last snapshot.
    pub end: Option<ConnectionEnd>,
    /// With `end`: the MQTT 5 reason code, if the broker has closed the connection.
    pub close_reason: Option<u8>,
}

/// What happens to the will when a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionEnd {
    /// The will is published after its delay.
    WithWill,
    /// The will is discarded.
    WithoutWill,
    /// The CONNECT was rejected. Its will is discarded, unless it has replaced a delayed will of the
    /// previous connection: the client is still absent.
    Rejected,
    /// The broker has told the client to reconnect to another broker. Like `WithWill`, except that
    /// the will is not published during a grace period, in which any new connection cancels it.
    Moved {
        /// The grace period in seconds.
        grace_s: u16,
    },
}

/// The response to a [`SessionRequest`]. It reflects durable state only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionResponse {
    /// The connection owns the session.
    Acquired {
        /// The number of connections that the session has had, including this one.
        epoch: u32,
        /// The subscriptions and the progress, if an earlier session is resumed.
        resumed: Option<(Bytes, Bytes)>,
    },
    /// Acquire again, with this connection as [`AcquireSession::previous`].
    OwnedBy(ConnectionId),
    /// The snapshot is durable, and no will of this session is due.
    Saved,
    /// A will of this session is due and not committed yet. A snapshot is durable; a session was
    /// not acquired. Repeat the request to wait for the will.
    WillPending,
    /// The connection does not own the session any more. Close it.
    Fenced,
    /// The user has reached its share of `mqtt.max.sessions`. Nothing has changed.
    TooManySessions,
    /// The session, if it exists.
    Described(Option<Box<SessionInfo>>),
    /// Several users have a session with the client id of a [`SessionRequest::Find`].
    Ambiguous,
    /// The user has reached its share of `memory.limit`. Nothing has changed.
    TooManyBytes,
    /// The coordinator cannot write. The request may still take effect. Retry after a backoff.
    Unavailable,
    /// Like `Acquired`, but too many presence events are queued. Send
    /// [`SessionRequest::StartPresence`] later.
    AcquiredWithoutPresence {
        /// As in `Acquired`.
        epoch: u32,
        /// As in `Acquired`.
        resumed: Option<(Bytes, Bytes)>,
    },
    /// The response to [`SessionRequest::ListOnline`].
    Online {
        /// Ordered by key.
        clients: Vec<OnlineClient>,
        /// The first key of the next page; `None` on the last page.
        next: Option<SessionKey>,
    },
}

/// A connection that has a connect event, and no disconnect event yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OnlineClient {
    /// The client id and the user.
    pub key: SessionKey,
    /// The client's IP address and port.
    pub address: String,
    /// The broker of the connection.
    pub broker: BrokerId,
}

/// A session as its coordinator has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionInfo {
    /// The client id and the user.
    pub key: SessionKey,
    /// The current or last connection.
    pub owner: ConnectionId,
    /// As in [`SessionResponse::Acquired`].
    pub epoch: u32,
    /// When the last connection ended, in ms since the Unix epoch; `None` while it is open.
    pub disconnected_ms: Option<i64>,
    /// As in [`AcquireSession`].
    pub expiry_s: u32,
    /// Whether a will is stored.
    pub has_will: bool,
    /// The encoded subscriptions; empty if none were saved.
    pub subscriptions: Bytes,
    /// The encoded progress; empty if none was saved.
    pub progress: Bytes,
}

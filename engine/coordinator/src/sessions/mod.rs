//! The MQTT session coordinator: who owns each session, when it expires, and when its will is due.
//!
//! ```text
//!  none --Acquire--> connected --last Save, or its broker is lost--> disconnected --expiry--> none
//!                        ^----------------- Acquire ----------------------'
//!
//!  will: stored --delay has passed, or the session ends--> due --> in a round --> committed
//! ```
//! The live state of a session is on the broker of its connection; the coordinator keeps the last
//! snapshot. Source: MQTT 5, 3.1.2.4, 3.1.2.5 and 4.1.

mod coordinator;
mod presence;
mod record;
mod subscriptions;
mod table;
#[cfg(test)]
mod tests;
mod usage;
mod will_grace;
mod will_queue;
mod wills;
mod writer;

use bytes::Bytes;
use highwater_types::{BrokerId, SessionKey, SessionRequest, TopicIdPartition};

pub use coordinator::SessionCoordinator;
pub use presence::{DisconnectReason, PresenceEvent};
pub use record::{SessionField, SessionLoader, imported_session, rewrite_field, stored_client_id};
pub use usage::{Room, SessionUsage, UsageChange};
pub use wills::{RetainedEnds, Will};

use crate::machine::{Signal, Token};

/// The input of the coordinator.
#[derive(Debug)]
pub enum Event {
    /// A request about a session.
    Request {
        /// Identifies the response.
        token: Token,
        /// The session key, shorter than 65,535 bytes.
        key: SessionKey,
        /// The request.
        request: SessionRequest,
        /// What the broker's limits allow.
        room: Box<Room>,
        /// For the will of the requesting connection.
        retained: RetainedEnds,
    },
    /// The connections of this incarnation of a broker are gone. One event ends a bounded number of
    /// them, so repeat it while [`SessionCoordinator::owners`] lists the broker.
    BrokerLost(BrokerId, u64, RetainedEnds),
    /// The result of [`Call::PrepareWills`].
    WillsPrepared(Vec<PreparedWills>),
    /// The result of [`Call::PublishWills`]: the wills are committed.
    WillsPublished(TopicIdPartition),
    /// The result of [`Call::PublishWills`]: the routing has changed, and the batch will never be stored.
    WillsFenced(TopicIdPartition),
    /// The result of [`Call::PreparePresence`]: the target and the batch.
    PresencePrepared(TopicIdPartition, Bytes),
    /// The result of [`Call::PublishPresence`]: the records are committed.
    PresencePublished,
    /// A signal from the runtime.
    Signal(Signal),
}

impl From<Signal> for Event {
    fn from(signal: Signal) -> Self {
        Self::Signal(signal)
    }
}

/// A step of publishing wills or presence records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Turn wills into one idempotent batch for each target, and append nothing.
    PrepareWills {
        /// The wills, each with its session key.
        wills: Vec<(SessionKey, Will)>,
        /// The targets that must get no batch, because their previous one is not committed.
        busy: Vec<TopicIdPartition>,
    },
    /// Append a prepared batch. A later coordinator may repeat this call.
    PublishWills(TopicIdPartition, Bytes),
    /// Turn events into one idempotent batch, and append nothing.
    PreparePresence(Vec<PresenceEvent>),
    /// As [`Call::PublishWills`].
    PublishPresence(TopicIdPartition, Bytes),
}

/// The wills of one [`Call::PrepareWills`] that have the same target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedWills {
    /// Their session keys.
    pub keys: Vec<SessionKey>,
    /// `None` if their topic cannot be written now.
    pub target: Option<TopicIdPartition>,
    /// The encoded batch; `None` without a target, or if it is busy.
    pub batch: Option<Bytes>,
}

//! What the sessions of each user take, and the decision whether they may grow.
//!
//! The limits are those of a broker, so each coordinator reports its [`UsageChange`]s to the
//! broker's one [`SessionUsage`], and gets a [`Room`] with each request.

use highwater_runtime::{MemoryAccount, Table};
use highwater_types::{
    AcquireSession, FairUsage, Growth, LimitExceeded, MemoryKind, Principal, Resource, SessionKey,
    SessionRequest,
};

const SESSIONS: Resource = Resource {
    name: "mqtt_sessions",
    limit: "mqtt.max.sessions",
};

/// The memory of a session, a will and a subscription, without their variable parts.
const SESSION_BYTES: usize = 384;
const WILL_BYTES: usize = 160;
const SUBSCRIPTION_BYTES: usize = 80;

/// A shared subscription also keeps a group stored, which belongs to no user.
const GROUP_BYTES: usize = 4 << 10;

/// The stored sessions and their bytes on one broker, by user.
#[derive(Debug)]
pub struct SessionUsage {
    sessions: FairUsage,
    sessions_max: usize,
    bytes: Table,
}

/// Which kinds of growth a request may cause. Only the coordinator knows which it would.
#[derive(Clone, Debug)]
pub struct Room {
    /// For another stored session.
    pub session: Result<(), LimitExceeded>,
    /// For the bytes of a new session with its will, or of new subscriptions.
    pub new_bytes: Result<(), LimitExceeded>,
    /// For the progress and the will of an existing session. See [`Growth::Existing`].
    pub existing_bytes: Result<(), LimitExceeded>,
    /// Whether the disk has space for another stored session.
    pub has_disk_space: bool,
}

/// A change of what one user holds.
#[derive(Debug)]
pub struct UsageChange {
    /// Any key of that user.
    key: SessionKey,
    sessions: isize,
    bytes: isize,
}

/// The changes that are not reported yet.
#[derive(Debug, Default)]
pub(super) struct UsageChanges(Vec<UsageChange>);

impl SessionUsage {
    /// Takes `mqtt.max.sessions`.
    #[must_use]
    pub fn new(sessions_max: usize, account: &MemoryAccount) -> Self {
        Self {
            sessions: FairUsage::new(SESSIONS),
            sessions_max,
            bytes: Table::unmonitored(MemoryKind::MqttSessions, account),
        }
    }

    /// The room for `request`, as if all that it contains were new.
    #[must_use]
    pub fn room(&self, key: &SessionKey, request: &SessionRequest) -> Room {
        let (sessions, bytes) = match request {
            _ if key.internal_name().is_some() => (0, 0),
            SessionRequest::Acquire(acquire) => (1, acquire_bytes(key, acquire)),
            SessionRequest::Save(save) => {
                let filters = save.subscriptions.iter();
                let filters =
                    filters.map(|(it, value)| subscription_bytes(key, it, value.as_deref()));
                (
                    0,
                    filters.sum::<usize>() + save.progress.as_ref().map_or(0, |it| it.len()),
                )
            }
            SessionRequest::Describe
            | SessionRequest::Find
            | SessionRequest::Adopt { .. }
            | SessionRequest::ReplaceWillCredential { .. }
            | SessionRequest::StartPresence { .. }
            | SessionRequest::ListOnline { .. } => (0, 0),
        };
        let user = Principal::user(key.user());
        Room {
            session: self.sessions.admit(&user, sessions, self.sessions_max),
            new_bytes: self.bytes.admit(&user, bytes, Growth::New),
            existing_bytes: self.bytes.admit(&user, bytes, Growth::Existing),
            has_disk_space: true,
        }
    }

    /// The bytes of all sessions of the user of `key`.
    #[must_use]
    pub fn bytes_of(&self, key: &SessionKey) -> usize {
        let user = Principal::user(key.user());
        self.bytes.with_usage(|usage| usage.held(&user))
    }

    /// Applies a change of a coordinator of this broker.
    pub fn apply(&mut self, change: &UsageChange) {
        let user = self.sessions.intern(&Principal::user(change.key.user()));
        match change.sessions {
            ..0 => self.sessions.sub(&user, change.sessions.unsigned_abs()),
            _ => self.sessions.add(&user, change.sessions.unsigned_abs()),
        }
        match change.bytes {
            ..0 => self.bytes.sub(&user, change.bytes.unsigned_abs()),
            _ => self.bytes.add(&user, change.bytes.unsigned_abs()),
        }
    }

    /// The number of stored sessions, and their bytes.
    #[must_use]
    pub fn used(&self) -> (usize, usize) {
        (self.sessions.used(), self.bytes.used())
    }
}

impl Room {
    /// Decides on replacing `before` bytes by `after`.
    pub(super) fn check_bytes(
        self,
        is_new: bool,
        before: usize,
        after: usize,
    ) -> Result<(), LimitExceeded> {
        if after <= before {
            return Ok(());
        }
        if is_new {
            self.new_bytes
        } else {
            self.existing_bytes
        }
    }
}

impl UsageChanges {
    pub(super) fn add(&mut self, key: &SessionKey, sessions: usize, bytes: usize) {
        self.push(key, sessions.cast_signed(), bytes.cast_signed());
    }

    pub(super) fn sub(&mut self, key: &SessionKey, sessions: usize, bytes: usize) {
        self.push(key, -sessions.cast_signed(), -bytes.cast_signed());
    }

    pub(super) fn take(&mut self) -> impl Iterator<Item = UsageChange> + use<> {
        let all = std::mem::take(&mut self.0).into_iter();
        all.filter(|it| (it.sessions, it.bytes) != (0, 0))
    }

    fn push(&mut self, key: &SessionKey, sessions: isize, bytes: isize) {
        match self.0.last_mut() {
            _ if key.internal_name().is_some() => {}
            Some(last) if last.key.user() == key.user() => {
                last.sessions += sessions;
                last.bytes += bytes;
            }
            _ => self.0.push(UsageChange {
                key: key.clone(),
                sessions,
                bytes,
            }),
        }
    }
}

/// The size of a new session for `acquire`, with its will.
pub(super) fn acquire_bytes(key: &SessionKey, acquire: &AcquireSession) -> usize {
    let will = acquire.will.as_ref();
    session_bytes(key, acquire.expiry_s) + will.map_or(0, |it| will_bytes(key, &it.message))
}

/// The size of an empty session. One without expiry is bounded by the limits on connections.
pub(super) fn session_bytes(key: &SessionKey, expiry_s: u32) -> usize {
    match expiry_s {
        0 => 0,
        _ => SESSION_BYTES + key.as_str().len(),
    }
}

pub(super) fn will_bytes(key: &SessionKey, message: &[u8]) -> usize {
    WILL_BYTES + key.as_str().len() + message.len()
}

/// The size of a subscription, or 0 without a `value`. Its record on disk repeats the key.
pub(super) fn subscription_bytes(key: &SessionKey, filter: &str, value: Option<&[u8]>) -> usize {
    let group = if filter.starts_with("$share/") {
        GROUP_BYTES + filter.len()
    } else {
        0
    };
    value.map_or(0, |it| {
        SUBSCRIPTION_BYTES + key.as_str().len() + filter.len() + it.len() + group
    })
}

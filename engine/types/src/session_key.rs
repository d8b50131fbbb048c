//! The key of an MQTT session. Each user has its own client ids, so no user can reach or block the
//! session of another (ADR 24).
//!
//! ```text
//! client id                 a client that has not logged in, or a bridge
//! client id | U+0000 | user any other client
//! U+0000 | name             internal: the state of a shared subscription
//! ```

use std::borrow::Borrow;
use std::sync::Arc;

use crate::Principal;

/// MQTT forbids this character in a client id. Source: MQTT 5, 1.5.4.
const SEPARATOR: char = '\0';

/// A client id and its user, ordered by client id. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey(Arc<str>);

impl SessionKey {
    /// The limit on [`Self::as_str`] in a request that stores something.
    pub const BYTES_MAX: usize = 8 << 10;

    /// The key of `user` for `client_id`, for which [`Self::is_client_id`] must hold.
    #[must_use]
    pub fn new(client_id: Arc<str>, user: &str) -> Self {
        match user {
            Principal::ANONYMOUS => Self(client_id),
            _ => Self(format!("{client_id}{SEPARATOR}{user}").into()),
        }
    }

    /// A key that no client has. It sorts before those of all clients.
    #[must_use]
    pub fn internal(name: &str) -> Self {
        Self(format!("{SEPARATOR}{name}").into())
    }

    /// The inverse of [`Self::as_str`].
    #[must_use]
    pub fn from_encoded(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// Whether a connection can have the client id `text`.
    #[must_use]
    pub fn is_client_id(text: &str) -> bool {
        !text.is_empty() && !text.contains(SEPARATOR)
    }

    /// The encoded key.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The client id, or the whole of an internal key. It determines the session's partition.
    #[must_use]
    pub fn client_id(&self) -> &str {
        self.split().0
    }

    /// The user name, without `User:`.
    #[must_use]
    pub fn user(&self) -> &str {
        self.split().1
    }

    /// The name, if this key is from [`Self::internal`].
    #[must_use]
    pub fn internal_name(&self) -> Option<&str> {
        self.0.strip_prefix(SEPARATOR)
    }

    fn split(&self) -> (&str, &str) {
        let parts = self
            .0
            .split_once(SEPARATOR)
            .filter(|(id, _)| !id.is_empty());
        parts.unwrap_or((&self.0, Principal::ANONYMOUS))
    }
}

impl Borrow<str> for SessionKey {
    fn borrow(&self) -> &str {
        &self.0
    }
}

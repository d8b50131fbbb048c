//! The user who made a setting under which the broker acts later, without a connection.

use std::net::IpAddr;
use std::sync::Arc;

use super::Identity;
use crate::Users;

/// What the broker stores to check a user's rights at each use of a setting. The rights themselves,
/// including those of a super user, are not stored, so a revocation applies to the next use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Author {
    /// The user name.
    pub user: Arc<str>,
    /// The client's address, for ACLs that name a host.
    pub host: IpAddr,
    /// [`Users::deletion_count`] at that time, if the user logged in with a password.
    pub deletion_count: Option<u32>,
}

impl Author {
    /// The author of a request of `who`. `users` is `None` until the first change of any user.
    pub(crate) fn new(who: &Identity, users: Option<&Users>) -> Self {
        // The identity of a forwarded request has the credential, but not the count.
        let count = users.map_or(0, |users| users.deletion_count(who.user()));
        Self {
            user: who.user().into(),
            host: who.host,
            deletion_count: who.credential.map(|_| count),
        }
    }

    /// Whether the user was deleted. A new user of the same name is not the author.
    #[must_use]
    pub fn is_deleted(&self, users: &Users) -> bool {
        self.deletion_count
            .is_some_and(|count| users.is_deleted_since(&self.user, count))
    }
}

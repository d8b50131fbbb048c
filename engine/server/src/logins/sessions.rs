//! The bounded table of sessions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use highwater_metadata::Users;
use highwater_sasl::{Credential, CredentialId, ScramHash};
use highwater_types::{FairUsage, LimitExceeded, Principal, Resource};

const SESSIONS: Resource = Resource {
    name: "http_sessions",
    limit: "fixed",
};

/// The maximum number of sessions of one user.
const SESSIONS_PER_USER_MAX: usize = 32;

/// The maximum number of sessions.
const SESSIONS_MAX: usize = 4_096;

/// Why a token is not valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnded {
    /// It has expired or was logged out, or the broker has restarted.
    Unknown,
    /// The user's credentials differ from those at the login, or the user is deleted.
    UserChanged,
}

/// Sessions by the SHA-256 of their token, so that the duration of a lookup reveals no token.
pub(super) struct Sessions {
    by_token: BTreeMap<Vec<u8>, Session>,
    usage: FairUsage,
}

impl Default for Sessions {
    fn default() -> Self {
        Self {
            by_token: BTreeMap::new(),
            usage: FairUsage::new(SESSIONS),
        }
    }
}

struct Session {
    owner: Principal,
    /// The user's credentials at the login.
    credentials: Vec<Credential>,
    /// In monotonic time.
    expires: Duration,
}

impl Sessions {
    /// Adds a session of `user`, who is one of `users`; its `lifetime` starts now. If the table is
    /// full, the user with the most sessions loses one, and is returned.
    pub(super) fn insert(
        &mut self,
        token: &str,
        user: &str,
        users: &Users,
        lifetime: Range<Duration>,
    ) -> Option<LimitExceeded> {
        for (_, expired) in self
            .by_token
            .extract_if(.., |_, it| it.expires <= lifetime.start)
        {
            self.usage.sub(&expired.owner, 1);
        }
        let owner = Principal::user(user);
        if self.usage.held(&owner) >= SESSIONS_PER_USER_MAX {
            self.remove_oldest(&owner);
        }
        let exceeded = self.usage.reclaim_from(SESSIONS_MAX - 1).map(|largest| {
            // Among equals, the user who logs in makes the room.
            let is_largest = self.usage.held(&owner) == largest.held;
            let from = if is_largest {
                &owner
            } else {
                &largest.principal
            };
            self.usage.exceeded(from, SESSIONS_MAX)
        });
        if let Some(exceeded) = &exceeded {
            self.remove_oldest(&exceeded.principal);
        }
        self.usage.add(&owner, 1);
        let session = Session {
            owner,
            credentials: users.credentials(user).cloned().collect(),
            expires: lifetime.end,
        };
        self.by_token.insert(key_of(token), session);
        exceeded
    }

    /// The login of `token`, if the session has not expired and the user is unchanged in `users`.
    pub(super) fn user_of(
        &mut self,
        token: &str,
        users: &Users,
        now: Duration,
    ) -> Result<(String, CredentialId), SessionEnded> {
        let session = self
            .by_token
            .get_mut(&key_of(token))
            .ok_or(SessionEnded::Unknown)?;
        let user = session.owner.user_name().ok_or(SessionEnded::Unknown)?;
        let is_unchanged = users.credentials(user).eq(&session.credentials);
        // The list is empty if the user was created during the login.
        if !is_unchanged || session.credentials.is_empty() {
            // It stays until it expires, so that each request of a page learns the reason.
            session.credentials.clear();
            return Err(SessionEnded::UserChanged);
        }
        if now >= session.expires {
            return Err(SessionEnded::Unknown);
        }
        Ok((user.to_owned(), CredentialId::of(&session.credentials[0])))
    }

    pub(super) fn remove(&mut self, token: &str) {
        self.remove_key(&key_of(token));
    }

    fn remove_oldest(&mut self, owner: &Principal) {
        let own = self.by_token.iter().filter(|(_, it)| it.owner == *owner);
        if let Some((key, _)) = own.min_by_key(|(_, it)| it.expires) {
            self.remove_key(&key.clone());
        }
    }

    fn remove_key(&mut self, key: &[u8]) {
        if let Some(session) = self.by_token.remove(key) {
            self.usage.sub(&session.owner, 1);
        }
    }
}

fn key_of(token: &str) -> Vec<u8> {
    ScramHash::Sha256.digest(token.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_logins_to_a_full_table_displace_only_the_same_user() {
        let (mut sessions, users) = (Sessions::default(), Users::default());
        let others = (1..SESSIONS_MAX).map(|it| format!("user-{it}"));
        for (user, at) in others.chain(vec!["eve".to_owned(); 40]).zip(1..) {
            sessions.insert(
                &at.to_string(),
                &user,
                &users,
                Duration::ZERO..Duration::from_secs(at),
            );
        }
        assert_eq!(sessions.by_token.len(), SESSIONS_MAX);
        assert_eq!(sessions.usage.held(&Principal::user("eve")), 1);
    }
}

//! The bounded table of sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_metadata::Users;
use highwater_sasl::{Credential, ScramHash};

/// The maximum number of sessions of one user, who therefore cannot displace those of others.
const SESSIONS_PER_USER_MAX: usize = 32;

/// The maximum number of sessions.
const SESSIONS_MAX: usize = 4_096;

/// Sessions by the SHA-256 of their token, so that the duration of a lookup reveals no token.
#[derive(Default)]
pub(super) struct Sessions(BTreeMap<Vec<u8>, Session>);

struct Session {
    user: String,
    /// The user's credentials at the login.
    credentials: Vec<Credential>,
    /// In monotonic time.
    expires: Duration,
}

impl Sessions {
    /// Adds a session of `user`, who is one of `users`. At a limit, it replaces the session that
    /// expires first.
    pub(super) fn insert(&mut self, token: &str, user: &str, users: &Users, expires: Duration) {
        self.make_room(SESSIONS_PER_USER_MAX, &|session| session.user == user);
        self.make_room(SESSIONS_MAX, &|_| true);
        let session = Session {
            user: user.to_owned(),
            credentials: users.credentials(user).cloned().collect(),
            expires,
        };
        self.0.insert(key_of(token), session);
    }

    /// The user of `token`, if the session has not expired and the user is unchanged in `users`.
    pub(super) fn user_of(&mut self, token: &str, users: &Users, now: Duration) -> Option<String> {
        let session = self.0.get(&key_of(token))?;
        let is_unchanged = users.credentials(&session.user).eq(&session.credentials);
        // The list is empty if the user was created during the login.
        if now < session.expires && is_unchanged && !session.credentials.is_empty() {
            return Some(session.user.clone());
        }
        self.remove(token);
        None
    }

    pub(super) fn remove(&mut self, token: &str) {
        self.0.remove(&key_of(token));
    }

    fn make_room(&mut self, max: usize, counts: &dyn Fn(&Session) -> bool) {
        let counted: Vec<_> = self.0.iter().filter(|(_, it)| counts(it)).collect();
        if counted.len() >= max
            && let Some((key, _)) = counted.into_iter().min_by_key(|(_, it)| it.expires)
        {
            self.0.remove(&key.clone());
        }
    }
}

fn key_of(token: &str) -> Vec<u8> {
    ScramHash::Sha256.digest(token.as_bytes())
}

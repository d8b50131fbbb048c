//! Remembers verified passwords, so that a client that logs in again costs no key derivation.

use std::collections::BTreeMap;

use highwater_metadata::Users;
use highwater_runtime::Lock;
use highwater_sasl::Credential;
use highwater_types::plant;

/// A keyed digest of each user's last verified password. The digest covers the credential, so it
/// matches nothing once that has changed. Failures are not cached: a wrong password and an unknown
/// user both cost a key derivation.
pub(super) struct PasswordCache {
    /// Random, and never stored or sent.
    key: Vec<u8>,
    state: Lock<State>,
}

#[derive(Default)]
struct State {
    digests: BTreeMap<Box<str>, [u8; 32]>,
    /// The number of digests after those of deleted users were last removed.
    pruned_count: usize,
}

impl PasswordCache {
    pub(super) fn new(key: Vec<u8>) -> Self {
        Self {
            key,
            state: Lock::default(),
        }
    }

    /// Whether `password` matches `credential`. Calls `derive`, which decides that, unless the
    /// password was verified before.
    pub(super) fn verify(
        &self,
        users: &Users,
        (user, credential): (&str, &Credential),
        password: &[u8],
        derive: impl FnOnce() -> bool,
    ) -> bool {
        let digest = credential.keyed_digest(&self.key, password);
        plant!("password-cache-stale" => let digest = Users::default().for_login(&Default::default(), user, None).keyed_digest(&self.key, password));
        // The time of the comparison reveals nothing, because a client cannot compute a digest.
        if self.state.lock().digests.get(user) == Some(&digest) {
            return true;
        }
        if !derive() {
            return false;
        }
        let state = &mut *self.state.lock();
        state.digests.insert(user.into(), digest);
        if state.digests.len() > 2 * state.pruned_count {
            state
                .digests
                .retain(|user, _| users.credentials(user).next().is_some());
            state.pruned_count = state.digests.len();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use highwater_sasl::ScramHash;

    use super::*;

    /// Returns whether `given` is accepted for the only user, and whether a key was derived.
    fn log_in(cache: &PasswordCache, user: &str, password: &[u8], given: &[u8]) -> (bool, bool) {
        let credential = Credential::from_password(ScramHash::Sha256, password, b"salt", 4_096)
            .expect("the parameters are valid");
        let users = format!("{user}={}", credential.to_text())
            .parse()
            .expect("it is valid");
        let mut is_derived = false;
        let matches = cache.verify(&users, (user, &credential), given, || {
            is_derived = true;
            credential.matches(given)
        });
        (matches, is_derived)
    }

    #[test]
    fn only_the_verified_password_of_the_current_credential_skips_the_derivation() {
        let cache = PasswordCache::new(vec![7; 32]);
        assert_eq!(log_in(&cache, "a", b"old", b"old"), (true, true));
        assert_eq!(log_in(&cache, "a", b"old", b"bad"), (false, true));
        assert_eq!(log_in(&cache, "a", b"old", b"bad"), (false, true));
        assert_eq!(log_in(&cache, "a", b"old", b"old"), (true, false));
        assert_eq!(log_in(&cache, "a", b"new", b"old"), (false, true));
    }

    #[test]
    fn deleted_users_do_not_accumulate() {
        let cache = PasswordCache::new(vec![7; 32]);
        for number in 0..10 {
            log_in(&cache, &format!("user{number}"), b"x", b"x");
        }
        assert!(cache.state.lock().digests.len() <= 2);
    }
}

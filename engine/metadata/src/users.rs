//! The users who can log in with a password. Source: KIP-554.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::str::FromStr;
use std::sync::Arc;

use highwater_sasl::{Credential, CredentialError, HashProfile, MockKey, ScramHash};

/// The maximum length of a user name.
pub const USER_NAME_BYTES_MAX: usize = 1_024;

/// The SCRAM credentials of all users. A user exists while it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    by_name: BTreeMap<Arc<str>, Arc<BTreeMap<ScramHash, Credential>>>,
    /// The number of users with each profile; never 0.
    profiles: BTreeMap<HashProfile, usize>,
    /// How often a user of each name was deleted; never 0.
    pub(crate) deletion_counts: BTreeMap<Arc<str>, u32>,
    /// See [`Users::recreated_ms`].
    pub(crate) recreated_ms: BTreeMap<Arc<str>, i64>,
}

/// Sets or deletes one credential of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialChange {
    /// The user name: 1 to [`USER_NAME_BYTES_MAX`] bytes.
    pub user: Arc<str>,
    /// The mechanism.
    pub hash: ScramHash,
    /// The new credential, for `hash`; `None` deletes it.
    pub credential: Option<Credential>,
}

impl Users {
    /// The names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_name.keys()
    }

    /// The credentials of `user`, SHA-256 first; none if the user does not exist.
    pub fn credentials(&self, user: &str) -> impl Iterator<Item = &Credential> + use<'_> {
        self.by_name
            .get(user)
            .into_iter()
            .flat_map(|credentials| credentials.values())
    }

    /// Whether `user` has a credential.
    #[must_use]
    pub fn contains(&self, user: &str) -> bool {
        self.by_name.contains_key(user)
    }

    /// How often a user of this name was deleted, which distinguishes a user from earlier ones of
    /// the same name.
    #[must_use]
    pub fn deletion_count(&self, user: &str) -> u32 {
        self.deletion_counts.get(user).copied().unwrap_or(0)
    }

    /// When a user was last created under the name of a deleted one, in ms since the Unix epoch.
    #[must_use]
    pub fn recreated_ms(&self, user: &str) -> Option<i64> {
        self.recreated_ms.get(user).copied()
    }

    /// Whether `user` was deleted after a login with a password, at which its
    /// [`Self::deletion_count`] was `count`.
    #[must_use]
    pub fn is_deleted_since(&self, user: &str, count: u32) -> bool {
        !self.contains(user) || self.deletion_count(user) > count
    }

    /// The credential of `user` for `hash`.
    #[must_use]
    pub fn credential(&self, user: &str, hash: ScramHash) -> Option<&Credential> {
        self.by_name.get(user)?.get(&hash)
    }

    /// The credential against which a login of `user` is checked: with the SCRAM mechanism of
    /// `scram`, or with PLAIN if that is `None`. If there is none, returns a mock credential.
    #[must_use]
    pub fn for_login(&self, key: &MockKey, user: &str, scram: Option<ScramHash>) -> Credential {
        // Also computed for a real user, so that both take the same time.
        let assigned = key.profile_of(user, self.profiles.keys().copied());
        let profile = self.profile(user).unwrap_or(black_box(assigned));
        let mock = black_box(key.credential(user, profile, scram));
        let stored = match scram {
            Some(hash) => self
                .credential(user, hash)
                .filter(|credential| !credential.is_imported()),
            None => self.credentials(user).next(),
        };
        stored.unwrap_or(&mock).clone()
    }

    fn profile(&self, user: &str) -> Option<HashProfile> {
        HashProfile::of(self.credentials(user))
    }

    pub(crate) fn apply(&mut self, change: &CredentialChange) {
        if let Some(old) = self.profile(&change.user) {
            *self.profiles.get_mut(&old).expect("it was counted") -= 1;
            self.profiles.retain(|_, count| *count > 0);
        }
        let own = Arc::make_mut(self.by_name.entry(Arc::clone(&change.user)).or_default());
        match &change.credential {
            Some(credential) => own.insert(change.hash, credential.clone()),
            None => own.remove(&change.hash),
        };
        if own.is_empty() {
            self.by_name.remove(&change.user);
        }
        if let Some(new) = self.profile(&change.user) {
            *self.profiles.entry(new).or_default() += 1;
        }
    }

    /// The changes that build these users from none.
    pub(crate) fn changes(&self) -> impl Iterator<Item = CredentialChange> {
        self.by_name.iter().flat_map(|(user, own)| {
            own.iter().map(|(hash, credential)| CredentialChange {
                user: Arc::clone(user),
                hash: *hash,
                credential: Some(credential.clone()),
            })
        })
    }
}

/// Parses `NAME=CREDENTIAL,...`, the value of `sasl.initial.users`.
impl FromStr for Users {
    type Err = CredentialError;

    fn from_str(text: &str) -> Result<Self, CredentialError> {
        let mut users = Self::default();
        for entry in text
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
        {
            let is_name = |user: &str| (1..=USER_NAME_BYTES_MAX).contains(&user.len());
            let parts = entry.split_once('=').filter(|(user, _)| is_name(user));
            let (user, credential) = parts.ok_or(CredentialError::Syntax)?;
            let credential: Credential = credential.parse()?;
            users.apply(&CredentialChange {
                user: user.into(),
                hash: credential.hash(),
                credential: Some(credential),
            });
        }
        Ok(users)
    }
}

//! The users who can log in with a password. Source: KIP-554.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use highwater_sasl::{Credential, CredentialError, ScramHash};

/// The maximum length of a user name.
pub const USER_NAME_BYTES_MAX: usize = 1_024;

/// The SCRAM credentials of all users. A user exists while it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users(BTreeMap<Arc<str>, Arc<BTreeMap<ScramHash, Credential>>>);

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
        self.0.keys()
    }

    /// The credentials of `user`, SHA-256 first; none if the user does not exist.
    pub fn credentials(&self, user: &str) -> impl Iterator<Item = &Credential> + use<'_> {
        self.0.get(user).into_iter().flat_map(|it| it.values())
    }

    /// The credential of `user` for `hash`.
    #[must_use]
    pub fn credential(&self, user: &str, hash: ScramHash) -> Option<&Credential> {
        self.0.get(user)?.get(&hash)
    }

    pub(crate) fn apply(&mut self, change: &CredentialChange) {
        let own = Arc::make_mut(self.0.entry(Arc::clone(&change.user)).or_default());
        match &change.credential {
            Some(credential) => own.insert(change.hash, credential.clone()),
            None => own.remove(&change.hash),
        };
        if own.is_empty() {
            self.0.remove(&change.user);
        }
    }

    /// The changes that build these users from none.
    pub(crate) fn changes(&self) -> impl Iterator<Item = CredentialChange> {
        self.0.iter().flat_map(|(user, own)| {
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
        for entry in text.split(',').map(str::trim).filter(|it| !it.is_empty()) {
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

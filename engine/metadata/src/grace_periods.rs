//! The replaced credentials whose connections may stay open for a while.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_sasl::{Credential, CredentialId};

use crate::Users;

/// The most grace periods of one user: four changes of both mechanisms.
const PER_USER_MAX: usize = 8;

/// The grace periods by user. Any change of a user's credentials ends them, unless its commit
/// grants them again. So those that have passed are removed with the user's next change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GracePeriods(BTreeMap<Arc<str>, Vec<GracePeriod>>);

/// Connections that logged in with a replaced credential stay open until `end_ms`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GracePeriod {
    /// The user name.
    pub user: Arc<str>,
    /// The replaced credential.
    pub credential: CredentialId,
    /// In milliseconds since the Unix epoch.
    pub end_ms: i64,
}

/// What became of the credential with which a client logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialStatus {
    /// The user still has it.
    Current,
    /// It was replaced, with a grace period until this time in milliseconds since the Unix epoch.
    Replaced(i64),
    /// It was deleted or replaced, and its connections must close.
    Revoked,
}

impl GracePeriods {
    /// The status at `now_ms` of the credential of `user` for whose id `is_wanted` holds.
    pub(crate) fn status(
        &self,
        users: &Users,
        user: &str,
        is_wanted: impl Fn(CredentialId) -> bool,
        now_ms: i64,
    ) -> CredentialStatus {
        if usable(users, user).any(|credential| is_wanted(CredentialId::of(credential))) {
            return CredentialStatus::Current;
        }
        let period = self
            .running(user, now_ms)
            .find(|period| is_wanted(period.credential));
        period.map_or(CredentialStatus::Revoked, |period| {
            CredentialStatus::Replaced(period.end_ms)
        })
    }

    /// The periods of `user` after a change at `now_ms` with a grace period until `end_ms`. `users`
    /// are from before the change. A running period can be shortened, but not extended.
    pub(crate) fn after_change(
        &self,
        users: &Users,
        user: &Arc<str>,
        now_ms: i64,
        end_ms: i64,
    ) -> Vec<GracePeriod> {
        let current = usable(users, user).map(|credential| (CredentialId::of(credential), end_ms));
        let earlier = self
            .running(user, now_ms)
            .map(|period| (period.credential, period.end_ms.min(end_ms)));
        let period = |(credential, end_ms)| GracePeriod {
            user: Arc::clone(user),
            credential,
            end_ms,
        };
        current
            .chain(earlier)
            .take(PER_USER_MAX)
            .map(period)
            .collect()
    }

    pub(crate) fn add(&mut self, period: &GracePeriod) {
        self.0
            .entry(Arc::clone(&period.user))
            .or_default()
            .push(period.clone());
    }

    pub(crate) fn end(&mut self, user: &str) {
        self.0.remove(user);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &GracePeriod> {
        self.0.values().flatten()
    }

    fn running(&self, user: &str, now_ms: i64) -> impl Iterator<Item = &GracePeriod> {
        self.0
            .get(user)
            .into_iter()
            .flatten()
            .filter(move |period| now_ms < period.end_ms)
    }
}

/// The credentials with which `user` can log in. An imported one does not serve SCRAM, and a
/// password is checked only against the first.
fn usable<'a>(users: &'a Users, user: &str) -> impl Iterator<Item = &'a Credential> {
    let all = users.credentials(user).enumerate();
    all.filter(|(index, credential)| *index == 0 || !credential.is_imported())
        .map(|(_, credential)| credential)
}

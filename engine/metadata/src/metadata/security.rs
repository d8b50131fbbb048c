//! Commands that change users and ACLs.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use highwater_sasl::{CredentialId, CredentialTag};

use super::{CommitError, Metadata};
use crate::acl::{Acl, AclFilter, Identity};
use crate::state::MetadataRecord;
use crate::state_machine::Draft;
use crate::{CredentialChange, CredentialStatus, MetadataState};

/// Why a client may not change users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserChangeError {
    /// Its password was changed or deleted after its login.
    #[error(
        "this connection logged in with a password that has been changed, so it cannot change \
         users; log in again with the current password"
    )]
    StaleLogin,
    /// No super user could log in afterwards.
    #[error(
        "this is the last super user with a password; first give one to another user of super.users"
    )]
    LastSuperUser,
    /// A user exists that was expected not to, or the reverse.
    #[error("another change has just created or deleted the user")]
    Changed,
}

impl Metadata {
    /// Adds those of `acls` that do not exist. Each must have passed [`Acl::check`], and the cluster
    /// must have its [`Acl::level`].
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn create_acls(&self, acls: &[Arc<Acl>]) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            for acl in acls {
                assert_eq!(acl.check(), Ok(()), "the caller checks ACLs");
                if !draft.state().acls().contains(acl) {
                    let (acl, is_present) = (Arc::clone(acl), true);
                    draft.add(MetadataRecord::AclChanged { acl, is_present });
                }
            }
            Ok(())
        };
        self.run(command).await
    }

    /// Deletes the ACLs that match `filters`, and returns those that each filter matched.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn delete_acls(
        &self,
        filters: &[AclFilter],
    ) -> Result<Vec<Vec<Arc<Acl>>>, CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let acls = draft.state().acls();
            let matching = |filter: &AclFilter| {
                acls.iter()
                    .filter(|acl| filter.matches(acl))
                    .cloned()
                    .collect()
            };
            let matched: Vec<Vec<Arc<Acl>>> = filters.iter().map(matching).collect();
            for acl in matched.iter().flatten() {
                if draft.state().acls().contains(acl) {
                    let (acl, is_present) = (Arc::clone(acl), false);
                    draft.add(MetadataRecord::AclChanged { acl, is_present });
                }
            }
            Ok(matched)
        };
        self.run(command).await
    }

    /// Applies `changes`. Returns `false` for each that deletes a credential that does not exist.
    ///
    /// The first change in a cluster also stores the users of `sasl.initial.users`. Connections
    /// with a replaced credential stay open for `grace_ms`, unless their user also loses one.
    ///
    /// # Errors
    /// [`CommitError`]. The login of `caller` is checked against all earlier changes, even
    /// uncommitted ones, so that no request in flight can restore a password.
    pub async fn change_credentials(
        &self,
        changes: &[CredentialChange],
        grace_ms: u64,
        caller: &Identity,
    ) -> Result<Vec<bool>, CommitError<UserChangeError>> {
        self.change_credentials_if(changes, grace_ms, caller, None)
            .await
    }

    /// [`Self::change_credentials`], if all the users exist or none does, as `exist` says.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn change_credentials_if(
        &self,
        changes: &[CredentialChange],
        grace_ms: u64,
        caller: &Identity,
        exist: Option<bool>,
    ) -> Result<Vec<bool>, CommitError<UserChangeError>> {
        let now_ms = self.shared.runtime.wall_ms();
        let end_ms = now_ms.saturating_add_unsigned(grace_ms);
        let rotated = rotated_users(changes, grace_ms);
        let security = self.broker_settings().security;
        let initial = security.initial_users;
        let has_super_user = |state: &MetadataState| {
            let mut names = security
                .super_users
                .iter()
                .filter_map(|principal| principal.strip_prefix("User:"));
            names.any(|name| state.users().unwrap_or(&initial).contains(name))
        };
        // A super user with a certificate or a token keeps its rights.
        let needs_super_user =
            security.has_authorizer && !(caller.is_exempt && caller.credential.is_none());
        let record = |change| MetadataRecord::CredentialChanged { change };
        let command = |draft: &mut Draft<'_>| {
            let state = draft.state();
            if status(state, caller.user(), caller.credential, now_ms) != CredentialStatus::Current
            {
                return Err(UserChangeError::StaleLogin);
            }
            let had_super_user = needs_super_user && has_super_user(state);
            let users = state.users().unwrap_or(&initial);
            let periods_of = |user| {
                state
                    .grace_periods
                    .after_change(users, user, now_ms, end_ms)
            };
            let periods: Vec<_> = rotated.iter().copied().flat_map(periods_of).collect();
            let names = changes.iter().map(|change| &change.user);
            let (existing, new): (BTreeSet<_>, BTreeSet<_>) =
                names.partition(|user| users.contains(user));
            if exist.is_some_and(|exist| !if exist { &new } else { &existing }.is_empty()) {
                return Err(UserChangeError::Changed);
            }
            let apply = |change: &CredentialChange| {
                let users = draft.state().users().unwrap_or(&initial);
                let exists = users.credential(&change.user, change.hash).is_some();
                if change.credential.is_none() && !exists {
                    return false;
                }
                if draft.state().users().is_none() {
                    initial
                        .changes()
                        .for_each(|change| draft.add(record(change)));
                }
                draft.add(record(change.clone()));
                true
            };
            let applied = changes.iter().map(apply).collect();
            if had_super_user && !has_super_user(draft.state()) {
                return Err(UserChangeError::LastSuperUser);
            }
            for user in existing {
                count_deletion(draft, user);
            }
            for user in new {
                record_recreation(draft, user, now_ms);
            }
            for period in periods {
                draft.add(MetadataRecord::GracePeriodGranted { period });
            }
            Ok(applied)
        };
        self.run(command).await
    }

    /// The status of the [`Identity::credential`] with which `user` logged in.
    #[must_use]
    pub fn credential_status(
        &self,
        user: &str,
        credential: Option<CredentialId>,
    ) -> CredentialStatus {
        status(
            &self.state(),
            user,
            credential,
            self.shared.runtime.wall_ms(),
        )
    }

    /// Like [`Self::credential_status`]. A `tag` from before a restore counts as current.
    #[must_use]
    pub fn tagged_status(&self, user: &str, tag: CredentialTag) -> CredentialStatus {
        let (state, now_ms) = (self.state(), self.shared.runtime.wall_ms());
        let key = state.mock_key();
        let users = state.users().filter(|_| key.has_issued(tag));
        users.map_or(CredentialStatus::Current, |users| {
            state
                .grace_periods
                .status(users, user, |id| key.tag(id) == tag, now_ms)
        })
    }
}

/// Counts the deletion of `user`, who existed before this command, if it has no credential left.
fn count_deletion(draft: &mut Draft<'_>, user: &Arc<str>) {
    let state = draft.state();
    if let Some(users) = state.users().filter(|users| !users.contains(user)) {
        let count = users.deletion_count(user).saturating_add(1);
        draft.add(MetadataRecord::UserDeleted {
            user: Arc::clone(user),
            count,
        });
    }
}

/// Records that `user`, who did not exist before this command, has the name of a deleted user.
fn record_recreation(draft: &mut Draft<'_>, user: &Arc<str>, at_ms: i64) {
    let state = draft.state();
    let users = state.users();
    if users.is_some_and(|users| users.contains(user) && users.deletion_count(user) > 0)
        && state.level() >= highwater_types::ClusterLevel::CHANGED_USERS
    {
        let user = Arc::clone(user);
        draft.add(MetadataRecord::UserRecreated { user, at_ms });
    }
}

fn status(
    state: &MetadataState,
    user: &str,
    credential: Option<CredentialId>,
    now_ms: i64,
) -> CredentialStatus {
    // Until users are stored, none has been changed.
    state
        .users()
        .zip(credential)
        .map_or(CredentialStatus::Current, |(users, id)| {
            state
                .grace_periods
                .status(users, user, |candidate| candidate == id, now_ms)
        })
}

/// The users whose connections stay open for `grace_ms`: those that lose no credential.
fn rotated_users(changes: &[CredentialChange], grace_ms: u64) -> BTreeSet<&Arc<str>> {
    let users = changes.iter().map(|change| &change.user);
    let mut rotated = BTreeSet::from_iter(users.filter(|_| grace_ms > 0));
    for deletion in changes.iter().filter(|change| change.credential.is_none()) {
        rotated.remove(&deletion.user);
    }
    rotated
}

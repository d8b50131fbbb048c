//! Commands that change users and ACLs.

use std::convert::Infallible;
use std::sync::Arc;

use super::{CommitError, Metadata};
use crate::CredentialChange;
use crate::acl::{Acl, AclFilter};
use crate::state::MetadataRecord;
use crate::state_machine::Draft;

impl Metadata {
    /// Adds those of `acls` that do not exist. Each must have passed [`Acl::check`].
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
        self.run(command, false).await.map(drop)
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
            let matching =
                |it: &AclFilter| acls.iter().filter(|acl| it.matches(acl)).cloned().collect();
            let matched: Vec<Vec<Arc<Acl>>> = filters.iter().map(matching).collect();
            for acl in matched.iter().flatten() {
                if draft.state().acls().contains(acl) {
                    let (acl, is_present) = (Arc::clone(acl), false);
                    draft.add(MetadataRecord::AclChanged { acl, is_present });
                }
            }
            Ok(matched)
        };
        Ok(self.run(command, false).await?.0)
    }

    /// Applies `changes`. Returns `false` for each that deletes a credential that does not exist.
    ///
    /// The first change in a cluster also stores the users of `sasl.initial.users`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn change_credentials(
        &self,
        changes: &[CredentialChange],
    ) -> Result<Vec<bool>, CommitError<Infallible>> {
        let initial = self.broker_settings().security.initial_users;
        let record = |change| MetadataRecord::CredentialChanged { change };
        let command = |draft: &mut Draft<'_>| {
            let apply = |change: &CredentialChange| {
                let users = draft.state().users().unwrap_or(&initial);
                let exists = users.credential(&change.user, change.hash).is_some();
                if change.credential.is_none() && !exists {
                    return false;
                }
                if draft.state().users().is_none() {
                    initial.changes().for_each(|it| draft.add(record(it)));
                }
                draft.add(record(change.clone()));
                true
            };
            Ok(changes.iter().map(apply).collect())
        };
        Ok(self.run(command, false).await?.0)
    }
}

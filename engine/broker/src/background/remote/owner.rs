//! Checks that this cluster, and not a copy of it, owns the objects that it is about to change (ADR 43).

use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_metadata::state::StoreOwner;
use highwater_protocol_peer::PeerRejection;
use highwater_remote::ClusterStore;
use highwater_types::{StoreToken, plant};

use super::location::Location;
use super::{RemoteError, RemoteStore};

/// A successful check is valid for this long.
pub(crate) const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl RemoteStore {
    /// Like [`RemoteStore::check_owner`], unless that has just succeeded.
    pub(crate) async fn ensure_owner(&self, store: &ClusterStore) -> Result<(), RemoteError> {
        match self.with_client(store, |client| client.owned_at).flatten() {
            Some(at) if self.ctx.runtime.mono() < at + OWNER_CHECK_INTERVAL => Ok(()),
            _ => self.check_owner(store).await,
        }
    }

    /// Who owns a store whose greatest token is `stored`, as far as this broker can tell from `state`.
    pub(crate) fn owner(&self, state: &MetadataState, stored: StoreToken) -> StoreOwner {
        match (state.store_owner(stored), self.location()) {
            (StoreOwner::This, Location::Unread | Location::Moved(_)) => StoreOwner::Other,
            (owner, _) => owner,
        }
    }

    /// Compares the tokens in `store` with the metadata.
    ///
    /// # Errors
    /// [`RemoteError::OtherOwner`] on the controller. Other brokers cannot tell that from metadata that
    /// lags, and get [`RemoteError::Peer`].
    pub(crate) async fn check_owner(&self, store: &ClusterStore) -> Result<(), RemoteError> {
        plant!("store-token-ignored" => return Ok(()));
        let metadata = &self.ctx.metadata;
        let began = self.ctx.runtime.mono();
        let stored = store.tokens().await?.greatest;
        let owner = || self.owner(&metadata.state(), stored);
        let is_owner = owner() == StoreOwner::This;
        self.with_client(store, |client| client.owned_at = is_owner.then_some(began));
        if is_owner {
            Ok(())
        } else if metadata.is_still_controller().await && owner() == StoreOwner::Other {
            self.ctx.runtime.mark("remote.other-owner");
            Err(RemoteError::OtherOwner)
        } else {
            Err(PeerRejection::unavailable("the cluster does not own the object store yet").into())
        }
    }
}

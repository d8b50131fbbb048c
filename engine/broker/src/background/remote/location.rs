//! Keeps a broker whose data directory was copied or moved from changing the object store (ADR 43).
//!
//! ```text
//!  Unread --> Moved -- the cluster claims the store again --> Unstored --> Stored
//!     '---------------------- no file ---------------------------^
//! ```
//! A copy that starts before its original has the newest token too, so the tokens alone would make it the
//! owner. Only a controller that has not moved claims the store, or one that was told to take it over. So
//! a new claim shows that this broker is in the cluster that is meant to have it.

use highwater_log::StoredLocation;
use highwater_types::StoreToken;

use super::RemoteStore;

/// What a broker knows about the location of its data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Location {
    /// The broker has not registered, or cannot read the file.
    #[default]
    Unread,
    /// It has moved. This was the cluster's claim when the broker had registered.
    Moved(Option<StoreToken>),
    /// It may use the store, but the file does not say so.
    Unstored,
    Stored,
}

impl Location {
    fn of(stored: StoredLocation, claim: Option<StoreToken>) -> Self {
        match stored {
            StoredLocation::Missing => Self::Unstored,
            StoredLocation::Same => Self::Stored,
            StoredLocation::Other => Self::Moved(claim),
        }
    }

    /// The state once the metadata has `claim`.
    fn after(self, claim: Option<StoreToken>) -> Self {
        match self {
            Self::Moved(first) if claim.is_some() && claim != first => Self::Unstored,
            unchanged => unchanged,
        }
    }
}

impl RemoteStore {
    /// The present state. It reads the file on first use.
    pub(super) fn location(&self) -> Location {
        let (ctx, mut location) = (&self.ctx, self.location.lock());
        let state = ctx.metadata.state();
        // Earlier metadata may lack a claim that the original has made.
        let is_registered = || {
            let own = state.broker(ctx.metadata.broker());
            own.is_some_and(|own| own.incarnation == ctx.runtime.incarnation())
        };
        if *location == Location::Unread
            && (ctx.is_single_node() || is_registered())
            && let Ok(stored) = ctx.data_dir.stored_location()
        {
            *location = Location::of(stored, state.claimed_token());
        }
        *location = location.after(state.claimed_token());
        *location
    }

    /// Writes the file if that is due. Call it regularly.
    pub(crate) async fn store_location(&self) {
        if self.ctx.metadata.state().has_store_token()
            && self.location() == Location::Unstored
            && self.ctx.data_dir.store_location().await.is_ok()
        {
            *self.location.lock() = Location::Stored;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_claim_ends_a_move() {
        let claim = |generation| {
            Some(StoreToken {
                generation,
                nonce: 0,
            })
        };
        let moved = Location::of(StoredLocation::Other, claim(1));
        assert_eq!([moved.after(claim(1)), moved.after(None)], [moved; 2]);
        assert_eq!(moved.after(claim(2)), Location::Unstored);
    }
}

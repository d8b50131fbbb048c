//! The controller renews the cluster's token in the object store, or takes the store over (ADR 43).
//!
//! A renewal is committed before it is stored, so the store never has a token of this cluster that
//! its metadata lacks. A copy of a data directory falls behind with the next renewal.
//!
//! A controller adds one object, and then replaces its content. Each deletion would leave a delete marker
//! in a versioned bucket, and listings have to skip those.
//!
//! With two stores, a renewal needs that of the tiers. The other one gets the token if it responds.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::StoreOwner;
use highwater_metadata::{MetadataRecord, MetadataState};
use highwater_protocol_peer::PeerRejection;
use highwater_remote::{ClusterStore, StoredTokens};
use highwater_runtime::task::timeout;
use highwater_runtime::{ObjectError, info, interval};
use highwater_types::{ClusterLevel, StoreToken};

use super::salvage::salvage_tiers;
use crate::background::remote::{
    Activity, OWNER_CHECK_INTERVAL, RemoteError, RemoteStore, StoreRole,
};
use crate::base::context::BrokerContext;
use crate::control::controller::requests::commit_rejection;

/// The time between two renewals while no tier and no backup changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// A takeover skips this many generations, which a running owner may be about to use.
const SKIPPED_GENERATIONS: u64 = 1_000;
/// An object is replaced at most this often, because S3 throttles keys with millions of versions.
const REPLACEMENTS_MAX: u64 = 10_000;

pub(super) struct TokenKeeper {
    ctx: Arc<BrokerContext>,
    store: Arc<RemoteStore>,
}

impl TokenKeeper {
    pub(super) fn new(ctx: &Arc<BrokerContext>, store: &Arc<RemoteStore>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            store: Arc::clone(store),
        }
    }

    /// Runs until the broker stops.
    pub(super) async fn run(self) {
        let ctx = &self.ctx;
        // The store, the count of changes and the time of the last renewal.
        let mut renewed: Option<(ClusterStore, u64, Duration)> = None;
        // The token of the last renewal, unless a later one has failed.
        let mut written = None;
        while !ctx.is_stopping() {
            let Some(store) = ctx
                .metadata
                .is_controller()
                .then(|| self.first_store().ok())
                .flatten()
            else {
                renewed = None;
                ctx.runtime.sleep(interval::OBJECT_STORE).await;
                continue;
            };
            let changes = change_count(&ctx.metadata.state());
            let now = ctx.runtime.mono();
            renewed.take_if(|(old, count, at)| {
                !old.is_same_client(&store) || *count != changes || now >= *at + IDLE_INTERVAL
            });
            let mut pause = OWNER_CHECK_INTERVAL;
            if renewed.is_none() {
                match self.renew(&store, written.take()).await {
                    Ok(token) => (renewed, written) = (Some((store, changes, now)), token),
                    Err(error) => {
                        pause = interval::BLOCKED_RETRY;
                        self.report(&error);
                    }
                }
            }
            ctx.runtime.sleep(pause).await;
        }
    }

    /// Returns whether the cluster owns the store. If not, it will soon.
    pub(super) async fn request_takeover(&self) -> Result<bool, RemoteError> {
        let state = self.ctx.metadata.state();
        let check = async {
            self.store.check_owner(&self.first_store()?).await?;
            match self.second_store().await {
                Some((store, _)) => self.store.check_owner(&store).await,
                None => Ok(()),
            }
        };
        match check.await {
            Ok(()) => Ok(true),
            Err(RemoteError::Peer(_)) => self.check_no_old_nodes().map(|()| false),
            Err(RemoteError::OtherOwner) => {
                let token = state.store_token();
                self.commit(
                    &state,
                    vec![MetadataRecord::StoreTokenChanged {
                        token,
                        is_taking_over: true,
                    }],
                )
                .await?;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    fn first_store(&self) -> Result<ClusterStore, RemoteError> {
        match self.store.open(StoreRole::Tier) {
            Err(RemoteError::NotConfigured) => self.store.open(StoreRole::Standalone),
            opened => opened,
        }
    }

    /// The second store with its tokens, if there is one and it responds.
    async fn second_store(&self) -> Option<(ClusterStore, StoredTokens)> {
        self.ctx.settings().remote.store.as_ref()?;
        let store = self.store.open(StoreRole::Standalone).ok()?;
        let tokens = timeout(&self.ctx.runtime, OWNER_CHECK_INTERVAL, store.tokens()).await?;
        Some((store, tokens.ok()?))
    }

    fn report(&self, error: &RemoteError) {
        match error {
            RemoteError::Peer(_) => {}
            RemoteError::OtherOwner => self.store.report(Activity::Ownership, error),
            _ => self.store.report(Activity::Check, error),
        }
    }

    /// Returns the new token, if this was a renewal. `written` is the result of the previous call.
    async fn renew(
        &self,
        store: &ClusterStore,
        written: Option<StoreToken>,
    ) -> Result<Option<StoreToken>, RemoteError> {
        let runtime = &self.ctx.runtime;
        let tokens = store.tokens().await?;
        let stored = tokens.greatest;
        let second = self.second_store().await;
        let (holder, greatest) = second
            .as_ref()
            .map(|(store, tokens)| (store, tokens.greatest))
            .filter(|(_, newest)| *newest > stored)
            .unwrap_or((store, stored));
        let state = self.ctx.metadata.state();
        match self.store.owner(&state, greatest) {
            StoreOwner::Other => return self.store.check_owner(holder).await.map(|()| None),
            StoreOwner::TakingOver => {
                return self.take_over(store, &state, greatest).await.map(|()| None);
            }
            StoreOwner::This => {}
        }
        let own = state.store_token();
        if stored != own {
            // Otherwise a copy that cannot write would get ahead of the owner unnoticed.
            store.write_token(own).await?;
        }
        let token = StoreToken {
            generation: own.generation.saturating_add(1),
            nonce: runtime.draw("remote.token") ^ runtime.incarnation(),
        };
        self.commit(&state, vec![renewal(token)]).await?;
        runtime.mark("remote.token-renewed");
        let written = written.filter(|_| state.level() >= ClusterLevel::REPLACED_TOKENS);
        store_token(store, &tokens, written, token).await?;
        if let Some((store, tokens)) = &second {
            store_token(store, tokens, written, token).await?;
        }
        Ok(Some(token))
    }

    /// Stops the previous owner, and keeps what it has tiered. No broker changes the store meanwhile, so
    /// the next controller can repeat all steps.
    async fn take_over(
        &self,
        store: &ClusterStore,
        state: &MetadataState,
        stored: StoreToken,
    ) -> Result<(), RemoteError> {
        let runtime = &self.ctx.runtime;
        self.check_no_old_nodes()?;
        if !self.ctx.metadata.is_still_controller().await
            || self.ctx.metadata.state().store_token() != state.store_token()
        {
            return Err(PeerRejection::NotController(None).into());
        }
        let own = state.store_token();
        // Every attempt arrives at the same token, so a late write of a deposed controller is harmless.
        let nonce = own
            .nonce
            .wrapping_add(1 + u64::from(state.recovery_id().checksum));
        let generation = stored
            .max(own)
            .generation
            .saturating_add(SKIPPED_GENERATIONS);
        let token = if stored.nonce == nonce {
            stored
        } else {
            StoreToken { generation, nonce }
        };
        // Metadata without a token does not say yet that a takeover is in progress.
        self.commit(
            state,
            vec![MetadataRecord::StoreTokenChanged {
                token: own,
                is_taking_over: true,
            }],
        )
        .await?;
        store.write_token(token).await?;
        if let Some((second, _)) = self.second_store().await {
            second.write_token(token).await?;
        }
        runtime.sleep(OWNER_CHECK_INTERVAL).await;
        let topics = if store.is_standalone() {
            Vec::new()
        } else {
            salvage_tiers(&self.ctx, store).await?
        };
        self.commit(
            state,
            vec![MetadataRecord::TiersReleased { topics }, renewal(token)],
        )
        .await?;
        runtime.mark("remote.taken-over");
        info!(runtime, "this cluster has taken over the object store");
        Ok(())
    }

    /// A recovery beside a running cluster must not take its store.
    fn check_no_old_nodes(&self) -> Result<(), RemoteError> {
        let Some(peers) = &self.ctx.peers else {
            return Ok(());
        };
        match peers.foreign_nodes() {
            Some(found) if !found.has_same_cluster_id() => Ok(()),
            Some(_) => Err(PeerRejection::impossible(
                "nodes of the other cluster are running: see `highwater cluster status`",
            )
            .into()),
            None => Err(PeerRejection::unavailable("the node is starting").into()),
        }
    }

    async fn commit(
        &self,
        seen: &MetadataState,
        records: Vec<MetadataRecord>,
    ) -> Result<(), PeerRejection> {
        let committed = self
            .ctx
            .metadata
            .commit_with_token(seen.store_token(), records)
            .await;
        let is_committed = committed.map_err(commit_rejection)?;
        is_committed
            .then_some(())
            .ok_or(PeerRejection::unavailable("the token has changed"))
    }
}

/// Writes `new` to the object in which this controller has `written` the last token, or else to a new one.
async fn store_token(
    store: &ClusterStore,
    old: &StoredTokens,
    written: Option<StoreToken>,
    new: StoreToken,
) -> Result<(), ObjectError> {
    let replacements = new.generation.saturating_sub(old.holder.generation);
    if written == Some(old.greatest) && replacements <= REPLACEMENTS_MAX {
        store.replace_token(old.holder, new).await?;
    } else {
        store.write_token(new).await?;
    }
    // The previous token stays, because a concurrent listing could otherwise miss both.
    for name in &old.others {
        store.delete_token(*name).await?;
    }
    Ok(())
}

fn renewal(token: StoreToken) -> MetadataRecord {
    MetadataRecord::StoreTokenChanged {
        token,
        is_taking_over: false,
    }
}

/// A number that changes with the tiers and the backups, and when a takeover is requested.
fn change_count(state: &MetadataState) -> u64 {
    let is_taking_over = state.store_owner(state.store_token()) == StoreOwner::TakingOver;
    let others = [state.backups().last_id, is_taking_over.into()];
    state
        .tiers()
        .map(|(_, tier)| tier.sequence)
        .chain(others)
        .fold(0, u64::wrapping_add)
}

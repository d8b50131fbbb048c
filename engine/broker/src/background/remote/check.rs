//! Checks that a store works, and that all brokers have the same one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use highwater_metadata::ConfigsChange;
use highwater_metadata::settings::RemoteSettings;
use highwater_protocol_peer::{Handlers, PeerRejection, ReadProbe};
use highwater_remote::ClusterStore;
use highwater_runtime::task::timeout;
use highwater_runtime::{ObjectErrorKind, ObjectsConfig};
use highwater_types::BrokerId;

use super::{RemoteError, RemoteStore, StoreRole};

/// Below the timeouts of admin requests, so that the client gets the reason.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// The name of the object that a check writes begins with this.
pub(crate) const PROBE_PREFIX: &str = "probe-";

impl RemoteStore {
    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, ReadProbe { url, nonce }| {
            // The stores have different directories, so at most one has the object.
            let stores = match url {
                Some(url) => vec![this.open_with(&ObjectsConfig {
                    url,
                    ..ObjectsConfig::default()
                })],
                None => StoreRole::ALL.map(|role| this.open(role)).into(),
            };
            let read = async |store: Result<ClusterStore, RemoteError>| {
                let store = store?;
                Ok(store
                    .objects()
                    .get(&store.key(&probe_path(nonce)), None)
                    .await?)
            };
            let mut response = Err(RemoteError::NotConfigured.into());
            let mut outage = None;
            for found in join_all(stores.into_iter().map(read)).await {
                match found {
                    Ok(_) => return Ok(true),
                    Err(RemoteError::Store(error))
                        if !matches!(error.kind, ObjectErrorKind::Unavailable(_)) =>
                    {
                        response = Ok(false)
                    }
                    Err(RemoteError::NotConfigured) => {}
                    Err(error) => outage = Some(PeerRejection::unavailable(error)),
                }
            }
            outage.map_or(response, Err)
        });
    }

    /// Checks the store that a change of the settings of `broker`, or of all, would select.
    ///
    /// # Errors
    /// [`RemoteError`]: reject the change with this reason.
    pub async fn check_change(
        &self,
        broker: Option<BrokerId>,
        change: ConfigsChange<'_>,
    ) -> Result<(), RemoteError> {
        let metadata = &self.ctx.metadata;
        let Some([old, new]) = metadata.stores_around(broker, change) else {
            return Ok(());
        };
        let location = |settings: &RemoteSettings| {
            let store = settings.backup_store()?.clone();
            Some((store.url, store.is_backup_store, store.encryption_key))
        };
        if let Some(running) = &metadata.state().backups().running
            && location(&old).is_some_and(|old_location| Some(old_location) != location(&new))
        {
            return Err(RemoteError::BackupRunning(running.id));
        }
        if let Some(config) = new
            .standalone
            .filter(|config| Some(config) != old.standalone.as_ref())
        {
            self.check_new(&config).await?;
        }
        if old.store != new.store {
            self.check_tier_change(old.store, new.store).await?;
        }
        Ok(())
    }

    /// Checks settings that no broker has yet.
    async fn check_new(&self, config: &ObjectsConfig) -> Result<ClusterStore, RemoteError> {
        // A bucket is the same for all brokers, whereas a directory may be a local one.
        let mut others = self.other_brokers();
        others.retain(|_| config.url.starts_with("file:"));
        // The others get only the URL.
        let store = self.open_with(config)?.for_tiers();
        self.check(&store, Some(&config.url), &others).await?;
        Ok(store)
    }

    async fn check_tier_change(
        &self,
        old: Option<ObjectsConfig>,
        new: Option<ObjectsConfig>,
    ) -> Result<(), RemoteError> {
        let state = self.ctx.metadata.state();
        let Some(new) = &new else {
            return state
                .topics()
                .find(|topic| topic.is_tiered())
                .map_or(Ok(()), |topic| {
                    Err(RemoteError::InUse(Arc::clone(&topic.name)))
                });
        };
        let store = self.check_new(new).await?;
        let is_moved = old.is_none_or(|old| (&old.url, &old.endpoint) != (&new.url, &new.endpoint));
        for (key, root) in state
            .tiers()
            .filter_map(|(key, tier)| Some((key, tier.log.root?)))
            .filter(|_| is_moved)
        {
            match (
                store.manifest(key, root).await,
                state.topic_by_id(key.topic),
            ) {
                (Err(error), Some(topic)) if error.kind == ObjectErrorKind::NotFound => {
                    return Err(RemoteError::InUse(Arc::clone(&topic.name)));
                }
                (found, _) => drop(found?),
            }
        }
        Ok(())
    }

    /// The store, once the current settings have passed the check with the current brokers.
    pub(crate) async fn writable(&self, role: StoreRole) -> Result<ClusterStore, RemoteError> {
        let store = self.open(role)?;
        match self
            .with_client(&store, |client| client.checked_with.clone())
            .flatten()
        {
            Some(brokers)
                if self
                    .other_brokers()
                    .iter()
                    .all(|broker| brokers.contains(broker)) =>
            {
                Ok(store)
            }
            _ => self.check_again(role).await,
        }
    }

    /// Like [`RemoteStore::writable`], but ignores earlier checks.
    pub(crate) async fn check_again(&self, role: StoreRole) -> Result<ClusterStore, RemoteError> {
        let others = self.other_brokers();
        let store = self.open(role)?;
        self.check(&store, None, &others).await?;
        self.with_client(&store, |client| client.checked_with = Some(others));
        Ok(store)
    }

    /// Writes, reads, lists and deletes an object. Those of `others` that respond must find it too.
    async fn check(
        &self,
        store: &ClusterStore,
        url: Option<&String>,
        others: &[BrokerId],
    ) -> Result<(), RemoteError> {
        let (ctx, nonce) = (&self.ctx, self.ctx.runtime.draw("remote.probe"));
        let (objects, key) = (store.objects(), store.key(&probe_path(nonce)));
        let read = async {
            objects.get(&key, None).await?;
            store.backup_ids().await?;
            let calls = ctx.peers.iter().flat_map(|peers| {
                others.iter().map(|id| {
                    peers.call(
                        *id,
                        ReadProbe {
                            url: url.cloned(),
                            nonce,
                        },
                        PEER_TIMEOUT,
                    )
                })
            });
            let missed = join_all(calls)
                .await
                .iter()
                .position(|response| matches!(response, Ok(Ok(false))));
            missed.map_or(Ok(()), |at| Err(RemoteError::NotShared(others[at])))
        };
        let all = async {
            objects
                .put(&key, vec![Bytes::from_static(b"probe")])
                .await?;
            let read = read.await;
            objects.delete(&key).await?;
            read
        };
        timeout(&ctx.runtime, CHECK_TIMEOUT, all)
            .await
            .unwrap_or_else(|| {
                let why = format!(
                    "no response within {CHECK_TIMEOUT:?}; check the endpoint and the credentials"
                );
                Err(store
                    .error("reach", "", ObjectErrorKind::Unavailable(why))
                    .into())
            })
    }

    fn other_brokers(&self) -> Vec<BrokerId> {
        let (state, me) = (self.ctx.metadata.state(), self.ctx.metadata.broker());
        state
            .brokers()
            .filter(|broker| !broker.fenced && broker.id != me)
            .map(|broker| broker.id)
            .collect()
    }
}

fn probe_path(nonce: u64) -> String {
    format!("{PROBE_PREFIX}{nonce:016x}")
}

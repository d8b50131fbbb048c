//! Checks that a store works, and that all brokers have the same one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use highwater_metadata::ConfigsChange;
use highwater_protocol_peer::{Handlers, PeerRejection, ReadProbe};
use highwater_remote::ClusterStore;
use highwater_runtime::task::timeout;
use highwater_runtime::{ObjectErrorKind, ObjectsConfig};
use highwater_types::BrokerId;

use super::{RemoteError, RemoteStore};

/// Below the timeouts of admin requests, so that the client gets the reason.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// The name of the object that a check writes begins with this.
pub(crate) const PROBE_PREFIX: &str = "probe-";

impl RemoteStore {
    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, ReadProbe { url, nonce }| {
            let store = match url {
                Some(url) => this.open_with(&ObjectsConfig {
                    url,
                    ..ObjectsConfig::default()
                })?,
                None => this.open()?,
            };
            match store
                .objects()
                .get(&store.key(&probe_path(nonce)), None)
                .await
            {
                Err(error) if matches!(error.kind, ObjectErrorKind::Unavailable(_)) => {
                    Err(PeerRejection::unavailable(error))
                }
                found => Ok(found.is_ok()),
            }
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
        let Some([old, new]) = metadata
            .stores_around(broker, change)
            .filter(|[old, new]| old != new)
        else {
            return Ok(());
        };
        let state = metadata.state();
        let [old_url, new_url] = [&old, &new].map(|it| it.as_ref().map(|it| &it.url));
        if let Some(running) = state
            .backups()
            .running
            .as_ref()
            .filter(|_| old.is_some() && old_url != new_url)
        {
            return Err(RemoteError::BackupRunning(running.id));
        }
        let Some(new) = &new else {
            return state
                .topics()
                .find(|it| it.is_tiered())
                .map_or(Ok(()), |it| Err(RemoteError::InUse(Arc::clone(&it.name))));
        };
        // A bucket is the same for all brokers, whereas a directory may be a local one.
        let others = if new.url.starts_with("file:") {
            self.other_brokers()
        } else {
            Vec::new()
        };
        let store = self.open_with(new)?;
        self.check(&store, Some(&new.url), &others).await?;
        let is_moved = old.is_none_or(|old| (&old.url, &old.endpoint) != (&new.url, &new.endpoint));
        for (key, root) in state
            .tiers()
            .filter_map(|(key, it)| Some((key, it.log.root?)))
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
    pub(crate) async fn writable(&self) -> Result<ClusterStore, RemoteError> {
        let settings = self.ctx.settings();
        let is_checked = self
            .checked
            .lock()
            .as_ref()
            .is_some_and(|(config, brokers)| {
                Some(config) == settings.remote.store.as_ref()
                    && self.other_brokers().iter().all(|it| brokers.contains(it))
            });
        if is_checked {
            self.open()
        } else {
            self.check_again().await
        }
    }

    /// Like [`RemoteStore::writable`], but ignores earlier checks.
    pub(crate) async fn check_again(&self) -> Result<ClusterStore, RemoteError> {
        let (config, others) = (
            self.ctx.settings().remote.store.clone(),
            self.other_brokers(),
        );
        let store = self.open()?;
        self.check(&store, None, &others).await?;
        *self.checked.lock() = config.map(|config| (config, others));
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
                .position(|it| matches!(it, Ok(Ok(false))));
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
            .filter(|it| !it.fenced && it.id != me)
            .map(|it| it.id)
            .collect()
    }
}

fn probe_path(nonce: u64) -> String {
    format!("{PROBE_PREFIX}{nonce:016x}")
}

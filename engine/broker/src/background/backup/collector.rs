//! Deletes the objects that no tier and no backup refers to. Nothing else deletes chunks or manifests.
//!
//! An object is deleted if two passes find it unreferenced, and its writer is finished. Only a backup
//! that began before the end of the first pass can refer to it again, so the second waits for those.
//! If one of those is no longer listed, it may have passed its references on to a running backup, so the
//! second pass counts as the first. This covers expired chunks, old manifests, deleted topics and
//! backups, and failed uploads alike.
//!
//! Only the owner of the store deletes, and never the tier of a topic that it has not known (ADR 43).
//!
//! The store of standalone backups has a collector of its own. It keeps the copies of all objects of the
//! current tiers, because the next backup uses any that it finds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use highwater_metadata::MetadataState;
use highwater_protocol_peer::PeerRejection;
use highwater_remote::{CONTENTS_DIR, ClusterStore, ObjectId};
use highwater_runtime::{ObjectError, ObjectErrorKind, interval};
use highwater_types::{Extent, ObjectName, ObjectWriter, TopicIdPartition};

use crate::background::remote::{Activity, PROBE_PREFIX, RemoteError, RemoteStore, StoreRole};
use crate::base::context::BrokerContext;

/// A failed pass is repeated within this time.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// A pass remembers about this many objects, in 60 MiB. Later passes find the rest.
const CANDIDATES_MAX: usize = 1_000_000;
const CONCURRENT_DELETES: usize = 16;
/// Every so many passes also list the directories whose references have not changed.
const FULL_PASS_EVERY: u64 = 24;

/// The roots of the manifests in one directory, by name.
type Roots = BTreeMap<ObjectName, Extent>;

pub(super) struct Collector {
    ctx: Arc<BrokerContext>,
    store: Arc<RemoteStore>,
    role: StoreRole,
    activity: Activity,
    /// What the previous pass found unreferenced.
    candidates: BTreeMap<TopicIdPartition, BTreeSet<ObjectName>>,
    /// The backups that ran during that pass, whose references it could not read.
    awaited_backups: Range<u64>,
    /// The directories that had only referenced objects, each with a digest of its roots.
    clean: BTreeMap<TopicIdPartition, u64>,
    /// The objects of store checks that the previous pass found.
    probes: Vec<String>,
    pass_count: u64,
}

impl Collector {
    pub(super) fn new(ctx: &Arc<BrokerContext>, store: &Arc<RemoteStore>, role: StoreRole) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            store: Arc::clone(store),
            role,
            activity: match role {
                StoreRole::Tier => Activity::Cleanup,
                StoreRole::Standalone => Activity::BackupCleanup,
            },
            candidates: BTreeMap::new(),
            awaited_backups: 0..0,
            clean: BTreeMap::new(),
            probes: Vec::new(),
            pass_count: 0,
        }
    }

    /// Runs until the broker stops.
    pub(super) async fn run(mut self) {
        let (ctx, mut passed_at, mut pause_max) = (Arc::clone(&self.ctx), None, Duration::MAX);
        while !ctx.is_stopping() {
            let (now, delay) = (
                ctx.runtime.mono(),
                Duration::from_millis(ctx.settings().remote.delete_delay_ms),
            );
            if !ctx.metadata.is_controller() {
                self.store.end_problem(self.activity, now);
                self = Self::new(&ctx, &self.store, self.role);
                passed_at = None;
            } else if passed_at.is_none_or(|at| now - at >= delay.min(pause_max))
                && !self.awaits_backup(&ctx.metadata.state())
            {
                let passed = self.pass().await;
                pause_max = if passed.is_ok() {
                    Duration::MAX
                } else {
                    RETRY_INTERVAL
                };
                match passed {
                    Ok(())
                    | Err(
                        RemoteError::Peer(_) | RemoteError::NotConfigured | RemoteError::OtherOwner,
                    ) => self.store.end_problem(self.activity, now),
                    Err(RemoteError::Store(error)) if error.is_damage() => {
                        let advice = "No object is deleted until that backup is: see `highwater backup list` and `backup delete`";
                        self.store
                            .report(self.activity, format!("{error}. {advice}"));
                    }
                    Err(error) => self.store.report(self.activity, error),
                }
                passed_at = Some(ctx.runtime.mono());
            }
            ctx.runtime.sleep(interval::OBJECT_STORE).await;
        }
    }

    /// Whether `names`, the unreferenced objects of `key`, may belong to a copy of this cluster. Reports that.
    fn are_foreign(
        &self,
        store: &ClusterStore,
        state: &MetadataState,
        key: TopicIdPartition,
        names: &[ObjectName],
    ) -> bool {
        let is_known = store.is_standalone()
            || state.partition_by_id(key).is_some()
            || state.released_tiers().contains(&key.topic);
        let is_of_tier = |name: &ObjectName| matches!(name.writer, ObjectWriter::Tier { .. });
        if is_known || !names.iter().any(is_of_tier) {
            return false;
        }
        self.ctx.runtime.mark("remote.foreign-objects");
        let dir = store.key(&format!("logs/{}-{}", key.topic, key.partition));
        let problem = format!(
            "keeping {dir}, which has objects of a topic that this cluster does not know. Delete \
             them if no cluster needs them"
        );
        self.store.report(self.activity, problem);
        true
    }

    async fn delete(
        &self,
        store: &ClusterStore,
        key: TopicIdPartition,
        names: &[ObjectName],
    ) -> Result<(), RemoteError> {
        for names in names.chunks(CONCURRENT_DELETES) {
            self.store.ensure_owner(store).await?;
            self.ctx.runtime.mark("remote.deleting");
            try_join_all(names.iter().map(|name| store.delete(ObjectId(key, *name)))).await?;
            self.store.counters.deleted_objects.add(names.len() as u64);
        }
        Ok(())
    }

    fn awaits_backup(&self, state: &MetadataState) -> bool {
        state
            .backups()
            .running
            .as_ref()
            .is_some_and(|running| running.id < self.awaited_backups.end)
    }

    async fn pass(&mut self) -> Result<(), RemoteError> {
        let store = self.store.open(self.role)?;
        self.store.check_owner(&store).await?;
        // In this order, a partition that the state lacks is not a new one, and a backup that the state
        // shows as finished is listed.
        let partitions = store.partitions().await?;
        let state = self.current_state().await?;
        let (mut roots, contents) = references(&store, &state).await?;
        if (self.awaited_backups.clone()).any(|id| !contents.contains_key(&id))
            && self.role == self.store.backup_role()
            && !self.backups_since(&state).await?.is_empty()
        {
            self.ctx.runtime.mark("remote.deletion-postponed");
            self.candidates.clear();
        }
        self.pass_count += 1;
        let (mut candidates, mut clean, mut count) = (BTreeMap::new(), BTreeMap::new(), 0);
        for key in partitions {
            let roots = roots.remove(&key).unwrap_or_default();
            let nonces = roots.keys().map(|object| object.nonce);
            let digest = nonces.fold(state.backups().last_id, u64::wrapping_add);
            if self.clean.get(&key) == Some(&digest)
                && !roots.is_empty()
                && !self.pass_count.is_multiple_of(FULL_PASS_EVERY)
            {
                clean.insert(key, digest);
                continue;
            }
            let live = if key == CONTENTS_DIR {
                contents.values().copied().collect()
            } else {
                BTreeSet::new()
            };
            let mut names = match unreferenced(&store, key, &roots, live).await {
                // Nothing in a directory with a damaged manifest is deleted.
                Err(error) if error.is_damage() => {
                    self.store.report(self.activity, error);
                    continue;
                }
                names => names?,
            };
            if self.are_foreign(&store, &state, key, &names) {
                continue;
            }
            clean.extend(names.is_empty().then_some((key, digest)));
            names.retain(|name| state.is_writer_finished(key, name.writer));
            self.keep_tier_copies(&state, key, &mut names).await;
            let earlier = self.candidates.remove(&key).unwrap_or_default();
            let (due, mut new): (Vec<_>, _) =
                names.into_iter().partition(|name| earlier.contains(name));
            self.delete(&store, key, &due).await?;
            new.truncate(CANDIDATES_MAX - count);
            count += new.len();
            candidates.insert(key, BTreeSet::from_iter(new));
        }
        self.delete_probes(&store).await?;
        self.awaited_backups = self.backups_since(&state).await?;
        (self.candidates, self.clean) = (candidates, clean);
        Ok(())
    }

    /// Removes the copies of the current tier's objects from `names`, or all copies if it is unreadable.
    async fn keep_tier_copies(
        &self,
        state: &MetadataState,
        key: TopicIdPartition,
        names: &mut Vec<ObjectName>,
    ) {
        let is_copy = |name: &ObjectName| matches!(name.writer, ObjectWriter::Tier { .. });
        let root = state.tier(key).and_then(|tier| tier.log.root);
        if self.role == StoreRole::Tier || root.is_none() || !names.iter().any(is_copy) {
            return;
        }
        let mut live = BTreeSet::new();
        let is_known = match self.store.open(StoreRole::Tier) {
            Ok(store) => store
                .extents(key, root, |extent| live.insert(extent.object))
                .await
                .is_ok(),
            Err(_) => false,
        };
        names.retain(|name| !is_copy(name) || is_known && !live.contains(name));
    }

    /// Deletes the objects that interrupted checks of the store have left behind.
    async fn delete_probes(&mut self, store: &ClusterStore) -> Result<(), ObjectError> {
        let mut names = store
            .objects()
            .list(store.key("").trim_end_matches('/'))
            .await?;
        names.retain(|name| name.starts_with(PROBE_PREFIX));
        for name in names
            .iter()
            .filter(|name| self.probes.binary_search(name).is_ok())
        {
            store.objects().delete(&store.key(name)).await?;
        }
        self.probes = names;
        Ok(())
    }

    /// The ids of the backups that were running in `state`, or have begun since.
    async fn backups_since(&self, state: &MetadataState) -> Result<Range<u64>, PeerRejection> {
        let before = state.backups();
        let first = (before.running.as_ref()).map_or(before.last_id + 1, |running| running.id);
        Ok(first..self.current_state().await?.backups().last_id + 1)
    }

    /// The metadata with everything that was committed before this call.
    async fn current_state(&self) -> Result<Arc<MetadataState>, PeerRejection> {
        let metadata = &self.ctx.metadata;
        if metadata.is_still_controller().await {
            Ok(metadata.state())
        } else {
            Err(PeerRejection::NotController(None))
        }
    }
}

/// The roots of all tiers and backups, and the contents objects by backup id.
async fn references(
    store: &ClusterStore,
    state: &MetadataState,
) -> Result<(BTreeMap<TopicIdPartition, Roots>, BTreeMap<u64, ObjectName>), ObjectError> {
    let (mut roots, mut contents) = (BTreeMap::<_, Roots>::new(), BTreeMap::new());
    let mut add = |key, root: Option<Extent>| {
        roots
            .entry(key)
            .or_default()
            .extend(root.map(|extent| (extent.object, extent)))
    };
    if !store.is_standalone() {
        state
            .tiers()
            .for_each(|(key, tier)| add(key, tier.log.root));
    }
    for id in store.backup_ids().await? {
        let summary = match store.backup_summary(id).await {
            Err(error) if error.kind == ObjectErrorKind::NotFound => continue,
            summary => summary?,
        };
        contents.insert(id, summary.contents);
        for (key, copy) in store.backup_contents(&summary).await?.partitions {
            add(key, copy.tiered.root);
            add(key, copy.log.root);
        }
    }
    Ok((roots, contents))
}

/// The objects of `key` that are neither in `live` nor under one of `roots`.
async fn unreferenced(
    store: &ClusterStore,
    key: TopicIdPartition,
    roots: &Roots,
    mut live: BTreeSet<ObjectName>,
) -> Result<Vec<ObjectName>, ObjectError> {
    for root in roots.values() {
        store
            .extents(key, Some(*root), |extent| live.insert(extent.object))
            .await?;
    }
    let mut names = store.names(key).await?;
    names.retain(|name| !live.contains(name));
    Ok(names)
}

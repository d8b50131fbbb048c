//! The invariants of the object store and of the tiers, checked during the run.

mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use highwater_metadata::MetadataState;
use highwater_metadata::state::StoreOwner;
use highwater_partition::Partition;
use highwater_record::{BatchKind, CrcSeed, StoredBatch};
use highwater_remote::{CONTENTS_DIR, ClusterStore, FIRST_SALVAGE_ID, ObjectId};
use highwater_runtime::ObjectError;
use highwater_sim_runtime::TestRuntime;
use highwater_timeline::Actor;
use highwater_types::{Extent, ObjectKind, Offset, Position, RemoteLog, TopicIdPartition};

use super::Run;
use super::backup::{Backup, PartitionCopy};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, topic_name};
use crate::plan::store::store_config;

const LOCAL_START: &str =
    "local retention: the local start offset never passes the end of the tier";

/// What was committed at one time.
#[derive(Clone, Default)]
pub(crate) struct Watermarks {
    pub at: Duration,
    /// The highest high watermark of each partition until then.
    pub ends: BTreeMap<TopicIdPartition, Offset>,
    /// The index of the metadata in [`StoreWatch::states`].
    state_index: usize,
}

/// What the simulator has seen of the store.
#[derive(Default)]
pub(crate) struct StoreWatch {
    /// Clients that meet no faults: for the tiers, and for any standalone backups.
    stores: Vec<ClusterStore>,
    /// Runs their jobs.
    runtime: Option<TestRuntime>,
    /// The batches of the chunks that were verified and still exist, by URL.
    chunks: BTreeMap<String, Bytes>,
    /// Every object that a tier or a backup has referred to, by URL.
    extents: BTreeMap<String, (TopicIdPartition, Extent)>,
    tiers: BTreeMap<TopicIdPartition, RemoteLog>,
    /// The ends of the tiers before a cluster recovery, and the recovery count then, until the takeover.
    before_recovery: Option<(BTreeMap<TopicIdPartition, Offset>, u32)>,
    /// Those of these partitions that the recovered cluster has had with tiering enabled.
    tiered_since_recovery: BTreeSet<TopicIdPartition>,
    committed: Watermarks,
    /// Each version of the metadata that was seen.
    states: Vec<Arc<MetadataState>>,
    /// The watermarks from just before each backup began, by its id less one.
    before_backups: Vec<Watermarks>,
    /// Every backup that was ever listed.
    pub backups: BTreeMap<u64, Backup>,
    /// The ids of those that still are, ascending.
    pub listed: Vec<u64>,
}

impl StoreWatch {
    /// Records that the cluster with the metadata `old` is being recovered.
    pub fn on_recovery(&mut self, old: &MetadataState) {
        let ends = old.tiers().map(|(key, it)| (key, it.log.end));
        self.before_recovery = Some((ends.collect(), old.recovery_id().count));
        self.tiered_since_recovery.clear();
        self.tiers.clear();
    }

    /// Returns whether a recovered cluster has yet to take over the store. Once it has, every record that
    /// was tiered must be in a tier or in a salvage backup, unless the operator has disabled tiering since.
    fn awaits_takeover(
        &mut self,
        store: &ClusterStore,
        truth: &MetadataState,
    ) -> Result<bool, Failure> {
        let Some((ends, count)) = &mut self.before_recovery else {
            return Ok(false);
        };
        if truth.recovery_id().count == *count {
            return Ok(true);
        }
        // Disabling tiering deletes the tiered records. Survivors that never knew of tiering must keep them.
        ends.retain(|key, _| match truth.topic_by_id(key.topic) {
            Some(topic) if topic.is_tiered() => {
                self.tiered_since_recovery.insert(*key);
                true
            }
            Some(_) => !self.tiered_since_recovery.contains(key),
            None => true,
        });
        let stored = ready(store.tokens()).map_err(unreadable)?.greatest;
        if truth.store_owner(stored) != StoreOwner::This {
            ends.retain(|key, end| truth.tier(*key).is_none_or(|it| it.log.end < *end));
            return Ok(true);
        }
        let mut lost = std::mem::take(ends);
        self.before_recovery = None;
        self.read_backups(truth, false)?;
        let salvaged = self
            .backups
            .range(FIRST_SALVAGE_ID..)
            .flat_map(|(_, it)| &it.partitions);
        lost.retain(|key, end| {
            !salvaged
                .clone()
                .any(|(found, it)| found == key && it.copy.tiered.end >= *end)
        });
        lost.pop_first().map_or(Ok(false), |(key, end)| {
            Err(Failure::safety(
                "cluster recovery: tiered records that the survivors do not know are kept",
                format!(
                    "no backup has {} up to offset {end}",
                    truth.partition_name(key)
                ),
            )
            .about(Actor::Tier))
        })
    }

    /// Checks what has changed since the last call.
    ///
    /// # Errors
    /// The first violation.
    pub fn check(&mut self, run: &Run) -> Result<(), Failure> {
        let Some(truth) = run.plan.remote.and_then(|_| run.cluster.latest_metadata()) else {
            return Ok(());
        };
        // A repeated write of a summary or a copy is encrypted with a new nonce. Tokens are replaced.
        let may_repeat = |url: &String| {
            url.contains("/owner/") || (url.contains("/encrypted-") && !url.contains("/backup-"))
        };
        let rewritten = run.cluster.objects().take_rewritten();
        if let Some(url) = rewritten.into_iter().find(|it| !may_repeat(it)) {
            return Err(Failure::safety(
                "immutable objects: no key is written twice with other bytes",
                url.clone(),
            )
            .about(self.subject_of(&truth, &url)));
        }
        if let Some(found) = truth.verification().filter(|it| !it.damage.is_empty()) {
            let property = "backup verification: an intact backup is not reported as damaged";
            return Err(Failure::safety(property, format!("{found:?}")));
        }
        while (self.before_backups.len() as u64) < truth.backups().last_id {
            self.before_backups.push(self.committed.clone());
        }
        self.committed.at = exec::now();
        if !self.states.last().is_some_and(|it| Arc::ptr_eq(it, &truth)) {
            self.committed.state_index = self.states.len();
            self.states.push(Arc::clone(&truth));
        }
        for (node, broker) in run.cluster.brokers() {
            for partition in broker.catalog().partitions().filter(|it| it.is_leader()) {
                let end = self.committed.ends.entry(partition.key()).or_default();
                *end = partition.offsets().high_watermark.max(*end);
                check_leader(run, &truth, node.number(), partition)?;
            }
        }
        // A controller that is still starting commits changes that the simulator cannot see yet, and deletes
        // the objects that they release. The first check that sees those changes covers the deletions.
        if !run.cluster.is_metadata_current() {
            return Ok(());
        }
        let deleted = run.cluster.objects().take_deleted();
        for url in &deleted {
            self.chunks.remove(url);
        }
        let store = self.store(run);
        self.record(run, &truth, &deleted);
        if self.awaits_takeover(&store, &truth)? {
            return Ok(());
        }
        for (key, tier) in truth.tiers() {
            let (new, old) = (
                &tier.log,
                self.tiers.insert(key, tier.log.clone()).unwrap_or_default(),
            );
            if truth
                .topic_by_id(key.topic)
                .is_some_and(|it| !it.is_tiered())
            {
                if !new.is_empty() {
                    let what = format!("{} still has a tier", truth.partition_name(key));
                    return Err(Failure::safety(
                        "disabled tiering: the tier is deleted",
                        what,
                    ));
                }
            } else if new.start < old.start || new.end < old.end {
                let what = format!(
                    "the tier of {} went from the offsets {}..{} to {}..{}",
                    truth.partition_name(key),
                    old.start,
                    old.end,
                    new.start,
                    new.end
                );
                return Err(Failure::safety(
                    "tier monotonicity: its start and its end never decrease",
                    what,
                )
                .about(Actor::Tier));
            }
            if *new != old || !deleted.is_empty() {
                // A manifest may list chunks before the log start, which a restore does not copy.
                self.read(&store, key, new, new.start)
                    .map_err(|it| self.damaged(&truth, it))?;
            }
        }
        self.read_backups(&truth, !deleted.is_empty())
    }

    /// The chunks of the tier of `key` that end after `from`. [`StoreWatch::check`] reports errors.
    pub fn tiered(&mut self, run: &Run, key: TopicIdPartition, from: Offset) -> Vec<Bytes> {
        let tier = run
            .cluster
            .latest_metadata()
            .and_then(|it| it.tier(key).cloned());
        tier.and_then(|tier| {
            let store = self.store(run);
            self.read(&store, key, &tier.log, from).ok()
        })
        .unwrap_or_default()
    }

    /// The end of the placeholder with which the tier has replaced a lost record at `offset`.
    pub fn gap_end(&mut self, run: &Run, key: TopicIdPartition, offset: Offset) -> Option<Offset> {
        let chunks = self.tiered(run, key, offset);
        let head = batches(key, &chunks).next()?.head;
        (head.facts.kind == BatchKind::Placeholder && head.base_offset() <= offset)
            .then(|| head.end_offset())
    }

    /// Those of `urls` that exist, although no tier or backup refers to them or still can.
    pub fn unreferenced(&mut self, run: &Run, urls: &[String]) -> Vec<String> {
        self.store(run);
        let mut found = run.cluster.objects().urls("/probe-");
        found.extend(
            self.stores
                .iter()
                .flat_map(|it| self.unreferenced_in(run, it)),
        );
        found.retain(|it| urls.binary_search(it).is_ok());
        found.sort();
        found
    }

    fn unreferenced_in(&self, run: &Run, store: &ClusterStore) -> Vec<String> {
        let truth = run.cluster.latest_metadata().unwrap_or_default();
        let ids = ready(store.backup_ids()).unwrap_or_default();
        let listed = || ids.iter().filter_map(|id| self.backups.get(id));
        let mut live = BTreeSet::from_iter(listed().map(|it| ObjectId(CONTENTS_DIR, it.contents)));
        let copies = listed()
            .flat_map(|it| &it.partitions)
            .flat_map(|(key, it)| [(*key, it.copy.tiered.root), (*key, it.copy.log.root)]);
        let tiers = truth
            .tiers()
            .map(|(key, it)| (&self.stores[0], (key, it.log.root)));
        for (store, (key, root)) in tiers.chain(copies.map(|it| (store, it))) {
            let _ = ready(store.extents(key, root, |it| live.insert(ObjectId(key, it.object))));
        }
        let mut found = Vec::new();
        for key in ready(store.partitions()).unwrap_or_default() {
            let all = ready(store.names(key))
                .unwrap_or_default()
                .into_iter()
                .map(|it| ObjectId(key, it));
            let dead =
                all.filter(|it| !live.contains(it) && truth.is_writer_finished(key, it.1.writer));
            found.extend(dead.map(|it| store.url_of(&it.path())));
        }
        found
    }

    /// Opens the stores, and returns that of the tiers.
    fn store(&mut self, run: &Run) -> ClusterStore {
        if self.stores.is_empty() {
            let runtime = TestRuntime::new(0).with_objects(&run.cluster.objects().direct());
            let truth = run
                .cluster
                .latest_metadata()
                .expect("the brokers have started");
            let mut configs = vec![store_config(), run.plan.backup_store()];
            configs.dedup();
            let open =
                |it| ClusterStore::open(&runtime, it, truth.cluster_id()).expect("it is valid");
            self.stores = configs.iter().map(open).collect();
            self.runtime = Some(runtime);
        }
        self.stores[0].clone()
    }

    /// Reads the new backups, or with `rereads` all that are listed, each from its own store alone.
    fn read_backups(&mut self, truth: &MetadataState, rereads: bool) -> Result<(), Failure> {
        let mut listed = Vec::new();
        for store in &self.stores {
            listed.extend(
                ready(store.backup_ids())
                    .map_err(unreadable)?
                    .into_iter()
                    .map(|id| (id, store.clone())),
            );
        }
        let known = std::mem::replace(&mut self.listed, listed.iter().map(|it| it.0).collect());
        for &(id, ref store) in listed.iter().filter(|it| rereads || !known.contains(&it.0)) {
            self.read_backup(store, id).map_err(|it| {
                let mut failure = self.damaged(truth, it);
                failure.detail = format!(
                    "backup {id} is listed as complete, but a restore {}",
                    failure.detail
                );
                failure.about(Actor::Backup(id))
            })?;
        }
        Ok(())
    }

    fn damaged(&self, truth: &MetadataState, error: ObjectError) -> Failure {
        let subject = self.subject_of(truth, &error.url);
        unreadable(error).about(subject)
    }

    fn read_backup(&mut self, store: &ClusterStore, id: u64) -> Result<(), ObjectError> {
        let summary = ready(store.backup_summary(id))?;
        let (contents, mut partitions) = (ready(store.backup_contents(&summary))?, BTreeMap::new());
        for (key, copy) in contents.partitions {
            let mut chunks = self.read(store, key, &copy.tiered, copy.tiered.start)?;
            chunks.extend(self.read(store, key, &copy.log, Offset::ZERO)?);
            partitions.insert(key, PartitionCopy { key, copy, chunks });
        }
        let before = self.before_backups.get(id as usize - 1);
        let before = before.cloned().unwrap_or_default();
        self.backups.entry(id).or_insert_with(|| Backup {
            id,
            contents: summary.contents,
            partitions,
            metadata: MetadataState::from_snapshot(&contents.metadata)
                .expect("a backup has a valid snapshot"),
            originals: self.states[before.state_index..].to_vec(),
            before,
        });
        Ok(())
    }

    /// The batches of each chunk of `log` that ends after `from`.
    fn read(
        &mut self,
        store: &ClusterStore,
        key: TopicIdPartition,
        log: &RemoteLog,
        from: Offset,
    ) -> Result<Vec<Bytes>, ObjectError> {
        let is_wanted = |it: &Extent| {
            self.extents
                .insert(store.url_of(&ObjectId(key, it.object).path()), (key, *it));
            it.end > from
        };
        let extents = ready(store.extents(key, log.root, is_wanted))?.into_iter();
        extents
            .filter(|it| it.object.kind == ObjectKind::Chunk)
            .map(|it| self.chunk(store, key, it))
            .collect()
    }

    fn chunk(
        &mut self,
        store: &ClusterStore,
        key: TopicIdPartition,
        chunk: Extent,
    ) -> Result<Bytes, ObjectError> {
        let id = ObjectId(key, chunk.object);
        let url = store.url_of(&id.path());
        if let Some(known) = self.chunks.get(&url) {
            return Ok(known.clone());
        }
        let runtime = self.runtime.as_ref().expect("the stores are open");
        let mut plain = Vec::new();
        for (block, stored) in runtime.block_on(store.read_chunk(key, chunk))?.blocks {
            plain.extend(block.unpack(&stored).ok_or_else(|| store.corrupt(id))?);
        }
        Ok(self.chunks.entry(url).or_insert(plain.into()).clone())
    }
}

/// Parses the unpacked `chunks` of the partition `key`.
pub(crate) fn batches(
    key: TopicIdPartition,
    chunks: &[Bytes],
) -> impl Iterator<Item = StoredBatch<'_>> {
    let seed = CrcSeed::new(key.topic, key.partition);
    chunks.iter().flat_map(move |chunk| {
        let mut rest = &chunk[..];
        std::iter::from_fn(move || {
            let batch = StoredBatch::parse(rest, Position(0), seed)
                .expect("only valid batches are uploaded")?;
            rest = &rest[batch.bytes.len()..];
            Some(batch)
        })
    })
}

/// The log of the current leader continues the tier, also after an unclean election.
fn check_leader(
    run: &Run,
    truth: &MetadataState,
    node: u8,
    partition: &Partition,
) -> Result<(), Failure> {
    let (key, name, local) = (partition.key(), partition.name(), partition.offsets());
    let is_current = truth
        .partition_by_id(key)
        .is_some_and(|it| it.leader_epoch == partition.epoch());
    if !is_current
        || truth
            .topic_by_id(key.topic)
            .is_none_or(|it| !it.is_tiered())
    {
        return Ok(());
    }
    let (end, epoch) = truth
        .tier(key)
        .map_or((Offset::ZERO, None), |it| (it.log.end, it.log.last_epoch()));
    let has_lost_head = || {
        run.plan
            .partition(&name.topic, name.partition)
            .is_some_and(|it| run.reported_head_losses(it) > 0)
    };
    // While uploads are stopped, retention continues on disk once the tier has expired. `retention.rs`
    // judges that log start offset.
    let may_have_expired = *name.topic == *topic_name(0)
        && run
            .plan
            .remote
            .is_some_and(|it| it.uploads_stop_at.is_some())
        && truth.tier(key).is_none_or(|it| it.log.is_empty());
    // A restore creates no tier for a partition whose tiered records were all deleted. A DeleteRecords
    // request below the log start offset then creates an empty one.
    let is_restored_start = truth.tier(key).is_none_or(|tier| tier.log.is_empty())
        && run
            .plan
            .partition(&name.topic, name.partition)
            .is_some_and(|topic_partition| {
                let cuts = run.history.borrow().losses.of(topic_partition);
                !cuts.is_empty()
                    && local.start.wire() <= run.retention.borrow().start_max(topic_partition)
            });
    let property = if local.start > end
        && !is_restored_start
        && !may_have_expired
        && !run
            .exemptions
            .excuses(Exemption::UncleanElection, has_lost_head())
    {
        LOCAL_START
    } else if local.end < end
        || local.start < end
            && epoch.is_some()
            && partition.with_log(|log| log.epochs().epoch_at(Offset(end.0 - 1))) != epoch
    {
        "tier continuity: the log of a leader reaches the end of the tier, and agrees with it"
    } else {
        return Ok(());
    };
    Err(Failure::safety(
        property,
        format!(
            "{name} on broker {node} has the offsets {}..{}; the tier ends at {end} in epoch {epoch:?}",
            local.start, local.end
        ),
    ).about(Actor::Tier))
}

fn unreadable(error: ObjectError) -> Failure {
    Failure::safety(
        "object references: every object of a committed tier or a listed backup is intact",
        error.to_string(),
    )
}

fn ready<T>(request: impl Future<Output = T>) -> T {
    match pin!(request).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("direct requests complete at once"),
    }
}

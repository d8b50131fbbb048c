//! Decides when a partition may legitimately lose acknowledged records, and which.
//!
//! There are two causes (docs/users/guarantees.md):
//! - an unclean election on a topic that allows it;
//! - with `durability=replicated`, every member of the ISR and ELR may have lost its page cache,
//!   and at least `min.insync.replicas` replicas have (KIP-966).
//!
//! Either opens a [`Cut`](crate::history::losses::Cut). It closes when all replicas
//! are back in the ISR, and all checks then apply again.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_metadata::PartitionState;
use highwater_types::LeaderEpoch;

use super::Run;
use crate::cluster::id_of;
use crate::cluster::node::DataLosses;
use crate::cluster::replica::Replica;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, ReadRecord, TopicPartition};
use crate::plan::Durability;

/// The state of every partition whose topic allows a loss.
#[derive(Default)]
pub struct LossTracker(BTreeMap<TopicPartition, Tracked>);

#[derive(Default)]
struct Tracked {
    /// The committed records below this offset are fsynced on all replicas.
    fsynced_end: i64,
    /// The counters of each machine at the last observation.
    seen: BTreeMap<u8, DataLosses>,
    /// The replicas that may have lost unsynced records and have not caught up since.
    suspects: BTreeMap<u8, Option<FailedSync>>,
    /// The last unclean election that was observed.
    unclean: LeaderEpoch,
    /// The last leader epoch in which all replicas were in sync. `None` after a storage fault, which
    /// can lose records without a new epoch.
    in_sync_epoch: Option<LeaderEpoch>,
    /// The lowest offset at which that epoch ends in the log of a later leader.
    truncated_to: Option<i64>,
}

/// A failed fsync of a broker that kept running.
#[derive(Clone, Copy)]
struct FailedSync {
    incarnation: u64,
    /// The replica's log end offset at that time. Nothing is lost once this is fsynced.
    end: u64,
}

/// What is known about a replica whose broker is up and whose log is online.
#[derive(Clone, Copy)]
struct Progress {
    epoch: LeaderEpoch,
    leads: bool,
    high_watermark: u64,
    synced: u64,
    end: u64,
}

impl Run {
    /// Cuts every partition at its end in the backup `id`, from which a new cluster is about to start.
    pub fn on_restore(&self, id: u64) {
        let backup = self
            .remote
            .take()
            .backups
            .remove(&id)
            .expect("it is listed");
        self.cluster.on_restore();
        self.coordinator_losses.update(|it| it + 1);
        for partition in self.plan.partitions() {
            let end = backup.copy_of(partition).map_or(0, |it| it.offsets().end);
            // The backup must have everything that was committed before it began.
            let promised = backup
                .copy_of(partition)
                .and_then(|it| backup.before.ends.get(&it.key));
            let kept = end.max(promised.map_or(0, |it| it.wire()));
            let has_cuts = self.history.borrow().losses.count(partition) > 0;
            let fsynced_end = if has_cuts { end } else { kept };
            for workload in &self.workloads {
                workload.on_recovery(self, partition, end, backup.before.at);
            }
            self.cut(partition, Exemption::AfterBackup, fsynced_end);
            self.history
                .borrow_mut()
                .declared_unclean
                .insert(partition, 0);
        }
    }

    /// Allows the loss of the records of `partition` from `offset` on, before a new cluster starts.
    pub fn cut(&self, partition: TopicPartition, cause: Exemption, offset: i64) {
        let nodes = self.cluster.nodes().iter();
        let tracked = Tracked {
            fsynced_end: offset,
            seen: nodes.map(|it| (it.number(), it.data_losses())).collect(),
            ..Tracked::default()
        };
        self.losses.borrow_mut().0.insert(partition, tracked);
        self.history
            .borrow()
            .losses
            .open(partition, cause, offset, exec::now());
    }

    /// Whether a cut covers `offset` of `partition`, as written or read by a request `sent` at that time.
    pub fn is_cut(&self, partition: TopicPartition, offset: i64, sent: Duration) -> bool {
        self.losses.borrow_mut().observe(self, partition);
        self.history
            .borrow()
            .losses
            .since(partition, offset, sent)
            .is_some()
    }

    /// Like [`Run::is_cut`], for a response that is otherwise a violation. Counts the exemption.
    pub fn excuses_cut(&self, partition: TopicPartition, offset: i64, sent: Duration) -> bool {
        let is_cut = self.is_cut(partition, offset, sent);
        self.exemptions.excuses(Exemption::LogRolledBack, is_cut)
    }

    /// Like [`Run::excuses_cut`], for what the leader of `epoch` had at `offset`.
    pub fn excuses_cut_in_epoch(&self, partition: TopicPartition, offset: i64, epoch: u32) -> bool {
        self.losses.borrow_mut().observe(self, partition);
        let cause = self
            .history
            .borrow()
            .losses
            .since_epoch(partition, offset, epoch);
        self.exemptions.accepts(cause)
    }

    /// The offset and timestamp of the acknowledged Kafka records of `partition` that no cut covers.
    pub fn durable_records(&self, partition: TopicPartition) -> Vec<(i64, i64)> {
        self.losses.borrow_mut().observe(self, partition);
        let history = self.history.borrow();
        let sent = history.sent.get(&partition).into_iter().flatten();
        // A failover may lose an acks=1 record, and give its offset to another.
        sent.filter(|it| it.acks_all || self.cluster.is_single_node())
            .filter_map(|it| Some((it.offset?, it.timestamp)))
            .chain(
                history
                    .other_acked
                    .get(&partition)
                    .into_iter()
                    .flatten()
                    .copied(),
            )
            .filter(|it| {
                history
                    .losses
                    .of_record(partition, Some(it.0), it.1)
                    .is_none()
            })
            .collect()
    }

    /// The offset after the last of [`Run::durable_records`].
    pub fn durable_end(&self, partition: TopicPartition) -> i64 {
        let last = self.durable_records(partition).into_iter().max();
        last.map_or(0, |(offset, _)| offset + 1)
    }

    /// Records that a request `sent` at that time returned `record`. It must equal every other read
    /// of its offset, unless the log was cut in between.
    pub fn record_read(&self, partition: TopicPartition, sent: Duration, record: ReadRecord) {
        let offset = record.offset;
        let history = self.history.borrow();
        let read_at = history
            .read_at
            .get(&(partition, offset))
            .copied()
            .unwrap_or(sent);
        let before = history.read.get(&partition).and_then(|it| it.get(&offset));
        let changed = before.filter(|it| **it != record).cloned();
        drop(history);
        if let Some(before) = changed
            && !self.excuses_cut(partition, offset, read_at.min(sent))
        {
            let property = "read stability: all reads of an offset agree";
            let what = format!("{partition}: a consumer read {before}, and later {record}");
            return self.fail(Failure::safety(property, what).about(partition.at(offset)));
        }
        let mut history = self.history.borrow_mut();
        history.records_read += 1;
        if sent >= read_at {
            history.read_at.insert((partition, offset), sent);
            history
                .read
                .entry(partition)
                .or_default()
                .insert(offset, record);
        }
    }
}

impl LossTracker {
    /// Opens or closes the cut of `partition`. Call it before each fault that may lose data,
    /// and before each use of the cuts.
    pub fn observe(&mut self, run: &Run, partition: TopicPartition) {
        let (topic, world) = (run.plan.topic(partition), &run.cluster);
        let is_replicated = topic.durability == Durability::Replicated;
        if !is_replicated
            && !topic.unclean
            && run.history.borrow().losses.open_cut(partition).is_none()
        {
            return;
        }
        let Some(state) = world.partition(&partition.topic_name(), partition.partition) else {
            return;
        };
        let tracked = self.0.entry(partition).or_default();
        let replicas = online_replicas(run, partition);
        let history = run.history.borrow();
        let cuts = &history.losses;
        tracked.note_faults(run, &state, &replicas);
        let is_suspect = |id: highwater_types::BrokerId| {
            let node = id.0 as u8;
            tracked.suspects.contains_key(&node)
        };
        let min_in_sync = usize::from(topic.min_in_sync).min(state.original_replica_count());
        let is_page_cache_lost = is_replicated
            && tracked.suspects.len() >= min_in_sync
            && state.isr_and_elr().all(is_suspect);
        let is_unclean = topic.unclean && state.unclean_epoch > tracked.unclean;
        tracked.unclean = state.unclean_epoch;
        let cause = (is_page_cache_lost.then_some(Exemption::PageCacheLost))
            .or(is_unclean.then_some(Exemption::UncleanElection))
            .or(cuts.open_cut(partition).map(|cut| cut.cause));
        if let Some(cause) = cause {
            cuts.open(partition, cause, tracked.fsynced_end, exec::now());
        }
        // A compacted or tiered log can lack records below the end of an epoch.
        // Leaders before the cut count too: an unclean election can bring back what they truncated.
        if topic.compaction.is_none() && !run.plan.is_tiered(topic) {
            tracked.note_leaders(run, partition);
        }
        tracked.clear_suspects(run, partition, &state, &replicas);
        if let Some(fsynced_end) = tracked.fsynced_everywhere(run, &state, &replicas) {
            if let Some(offset) = tracked.in_sync_epoch.and(tracked.truncated_to.take()) {
                cuts.narrow(partition, offset);
            }
            tracked.in_sync_epoch = Some(state.leader_epoch);
            cuts.close(partition, exec::now(), state.leader_epoch.0);
            tracked.fsynced_end = match cause {
                Some(_) => fsynced_end,
                // After a restart, a replica reports less as fsynced than it has.
                None => fsynced_end.max(tracked.fsynced_end),
            };
        }
    }

    /// Whether the replica of `partition` on `node` may have lost records in a failed fsync of its
    /// current `incarnation`. It leaves the ISR as soon as it reaches a controller.
    pub fn has_failed_sync(&self, partition: TopicPartition, node: u8, incarnation: u64) -> bool {
        let suspect = self
            .0
            .get(&partition)
            .and_then(|one| *one.suspects.get(&node)?);
        suspect.is_some_and(|failed| failed.incarnation == incarnation)
    }
}

impl Tracked {
    /// Takes note of what the machines have lost since the last observation.
    fn note_faults(
        &mut self,
        run: &Run,
        state: &PartitionState,
        replicas: &BTreeMap<u8, Progress>,
    ) {
        for node in run.cluster.nodes() {
            let (number, now) = (node.number(), node.data_losses());
            let before = self.seen.insert(number, now).unwrap_or_default();
            if !state.replicas.contains(&id_of(number)) {
                self.suspects.remove(&number);
                continue;
            }
            let end = replicas.get(&number).map(|replica| replica.end);
            if now.failed_syncs > before.failed_syncs {
                let (incarnation, end) = (node.incarnation(), end.unwrap_or(u64::MAX));
                let failed = FailedSync { incarnation, end };
                self.suspects.insert(number, Some(failed));
            } else if now != before {
                self.suspects.insert(number, None);
            }
            if now.disks > before.disks || now.failed_syncs > before.failed_syncs {
                self.in_sync_epoch = None;
            }
            if now.disks > before.disks {
                self.fsynced_end = 0;
            }
            // A replica outside the ISR discards a log that it cannot read.
            if let Some(end) = end.filter(|_| !state.is_in_isr_or_elr(id_of(number))) {
                self.fsynced_end = self.fsynced_end.min(end as i64);
            }
        }
    }

    /// Lowers `truncated_to` for the current leaders, including deposed ones.
    fn note_leaders(&mut self, run: &Run, partition: TopicPartition) {
        Replica::for_each(&run.cluster, partition, |replica| {
            if let Some(epoch) = self.in_sync_epoch
                && replica.leader.is_some()
                && replica.epoch > epoch
            {
                let end = replica.partition.with_log(|log| log.end_offset_for(epoch));
                // The epochs of deleted records are unknown.
                let end = end.filter(|it| it.end_offset.0 > replica.offsets.start);
                let end = end.map_or(0, |it| it.end_offset.wire());
                self.truncated_to = Some(self.truncated_to.map_or(end, |it| it.min(end)));
            }
        });
    }

    /// Clears the suspects that are in the ISR with all that the current leader has committed.
    fn clear_suspects(
        &mut self,
        run: &Run,
        partition: TopicPartition,
        state: &PartitionState,
        replicas: &BTreeMap<u8, Progress>,
    ) {
        let Some(leader) = acting_leader(state, replicas) else {
            return;
        };
        let world = &run.cluster;
        self.suspects.retain(|node, failed| {
            let Some(replica) = replicas.get(node) else {
                return true;
            };
            let is_recovered = failed.is_none_or(|failed| {
                failed.incarnation != world.node(*node).incarnation()
                    || replica.synced >= failed.end.min(replica.end)
            });
            let is_in_sync = world.is_single_node() || world.is_in_sync(*node, partition);
            !(is_recovered && is_in_sync && replica.end >= leader.high_watermark)
        });
    }

    /// If all replicas are in the ISR and no broker can still act on older metadata, returns the
    /// offset below which they have fsynced the committed records.
    fn fsynced_everywhere(
        &self,
        run: &Run,
        state: &PartitionState,
        replicas: &BTreeMap<u8, Progress>,
    ) -> Option<i64> {
        let world = &run.cluster;
        let mut end = acting_leader(state, replicas)?.high_watermark;
        for id in &state.replicas {
            let node = id.0 as u8;
            if world.is_permanently_down(node) {
                continue;
            }
            let replica = replicas.get(&node)?;
            if !state.in_sync.contains(id) || self.suspects.contains_key(&node) {
                return None;
            }
            end = end.min(replica.synced);
        }
        let mut epochs = replicas.values().map(|replica| replica.epoch);
        let is_current = epochs.all(|epoch| epoch == state.leader_epoch);
        is_current.then_some(end as i64)
    }
}

/// The leader in the metadata, if it is up and leads in that epoch.
fn acting_leader(state: &PartitionState, replicas: &BTreeMap<u8, Progress>) -> Option<Progress> {
    let leader = *replicas.get(&(state.leader?.0 as u8))?;
    (leader.leads && leader.epoch == state.leader_epoch).then_some(leader)
}

/// The online logs of `partition` by broker, including those that a reassignment has removed.
fn online_replicas(run: &Run, partition: TopicPartition) -> BTreeMap<u8, Progress> {
    let mut all = BTreeMap::new();
    Replica::for_each(&run.cluster, partition, |replica| {
        let progress = Progress {
            epoch: replica.epoch,
            leads: replica.leader.is_some(),
            high_watermark: replica.offsets.high_watermark,
            synced: replica.synced,
            end: replica.offsets.end,
        };
        if replica.is_online {
            all.insert(replica.node.number(), progress);
        }
    });
    all
}

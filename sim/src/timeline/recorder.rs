//! Records the state of the cluster after every step of the executor.
//!
//! No lock is held between two steps, and virtual time does not advance within a step,
//! so the times are exact. Nothing here may draw a random number, set a timer or fill a cache that
//! the run reads (as `SimCluster::latest_metadata` does): any of these would change the run.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use highwater_log::Log;
use highwater_metadata::{MetadataState, PartitionState};
use highwater_partition::{Partition, Status as PartitionStatus};
use highwater_types::{TopicId, TopicPartition};

use super::acks::ProduceResult;
use super::faults::InjectedFault;
use super::model::Offsets;
use super::series::{Micros, Series, micros};
use crate::exec;
use crate::node::{Node, Status};
use crate::trace::Event;
use crate::workload::{Phase, Workload};
use crate::world::{CLIENTS, SimCluster};

/// How long the recording continues after a violation.
const AFTER_VIOLATION: Micros = 500_000;

/// A handle to the recording of a run. Clones share it, and it outlives a run that panics.
#[derive(Clone)]
pub struct Recorder(Arc<Mutex<Recording>>);

/// Everything that was observed in a run.
#[derive(Default)]
pub struct Recording {
    /// The time of the latest observation.
    pub(super) now: Micros,
    /// The status of each broker process.
    pub(super) processes: BTreeMap<u8, Series<Status>>,
    /// The blocked directed links.
    pub(super) blocked: Series<Vec<(u8, u8)>>,
    pub(super) controller: Series<Option<u8>>,
    pub(super) partitions: BTreeMap<TopicPartition, PartitionRecording>,
    pub(super) faults: Vec<InjectedFault>,
    pub(super) produces: Vec<(Micros, ProduceResult)>,
    /// The trace, without marks and successful disk operations.
    pub(super) lines: Vec<(Micros, Event)>,
    /// When the nemesis ended all faults.
    pub(super) healed: Option<Micros>,
    /// When the first violation was detected.
    pub(super) violated: Option<Micros>,
    /// The applied index of the newest metadata so far.
    applied: u64,
    sample_count: u64,
    is_finished: bool,
}

#[derive(Default)]
pub(super) struct PartitionRecording {
    /// The state in the newest metadata; `None` after the topic was deleted.
    pub metadata: Series<Option<PartitionState>>,
    pub replicas: BTreeMap<u8, ReplicaRecording>,
}

/// The values are `None` while the broker does not have the replica open.
#[derive(Default)]
pub(super) struct ReplicaRecording {
    /// The role and the leader epoch.
    pub roles: Series<Option<(Role, u32)>>,
    pub offsets: Series<Option<Offsets>>,
    pub epochs: Series<Vec<(u32, u64)>>,
    pub topic_ids: Series<TopicId>,
    /// The number of the last sample that found the replica.
    sampled: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    /// A follower of this broker.
    Follower(u8),
    /// The replica has resigned, or knows no leader.
    Idle,
    /// A disk error took the log offline.
    Offline,
}

impl Recorder {
    pub(super) fn new(brokers: u8) -> Self {
        let processes = (1..=brokers).map(|broker| (broker, Series::default()));
        Self(Arc::new(Mutex::new(Recording {
            processes: processes.collect(),
            ..Recording::default()
        })))
    }

    /// Locks the recording, also after a panic of the run.
    pub fn lock(&self) -> MutexGuard<'_, Recording> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Samples the cluster of `workload` from now on. Call it before any task is spawned.
    pub fn observe(self, workload: &Rc<Workload>) {
        let workload = Rc::downgrade(workload);
        exec::after_each_step(move || {
            let Some(workload) = workload.upgrade() else {
                return;
            };
            let mut recording = self.lock();
            // The final shutdown of all brokers is not part of the run.
            recording.is_finished |= workload.phase.get() == Phase::Done;
            if recording.advance(exec::now()) {
                recording.sample(&workload.cluster);
            }
        });
    }
}

impl Recording {
    /// Adds an event of the trace.
    pub fn add_line(&mut self, at: Duration, event: &Event) {
        if !self.advance(at) {
            return;
        }
        match event {
            Event::Disk { ok: true, .. } | Event::Mark { .. } => {}
            Event::Fault(what) if what.starts_with("VIOLATION") => {
                self.violated.get_or_insert(self.now);
            }
            Event::Fault(what) if what.starts_with("healing") => self.healed = Some(self.now),
            _ => self.lines.push((self.now, event.clone())),
        }
    }

    /// Adds the result of a write that a client has just received.
    pub fn add_produce(&mut self, result: ProduceResult) {
        if self.advance(exec::now()) {
            self.produces.push((self.now, result));
        }
    }

    /// Moves to the time `at`. Returns false if the recording has ended.
    pub(super) fn advance(&mut self, at: Duration) -> bool {
        let at = micros(at);
        self.is_finished |= self
            .violated
            .is_some_and(|seen| at > seen + AFTER_VIOLATION);
        if !self.is_finished {
            self.now = at;
        }
        !self.is_finished
    }

    fn sample(&mut self, cluster: &SimCluster) {
        self.sample_count += 1;
        let now = self.now;
        for (node, process) in cluster.nodes().iter().zip(self.processes.values_mut()) {
            process.set(now, node.status());
        }
        self.blocked.set(now, blocked_links(cluster));
        self.controller.set(now, cluster.controller());
        for (node, broker) in cluster.brokers() {
            let applied = broker.metadata().applied();
            if applied > self.applied {
                self.applied = applied;
                self.sample_metadata(&broker.metadata().state());
            }
            for partition in broker.catalog().partitions() {
                let recording = self.partitions.entry(partition.name().clone()).or_default();
                let replica = recording.replicas.entry(node.number()).or_default();
                replica.sampled = self.sample_count;
                replica.sample(now, partition);
            }
        }
        let partitions = self.partitions.values_mut();
        for replica in partitions.flat_map(|partition| partition.replicas.values_mut()) {
            if replica.sampled + 1 == self.sample_count {
                replica.roles.set(now, None);
                replica.offsets.set(now, None);
            }
        }
    }

    fn sample_metadata(&mut self, metadata: &MetadataState) {
        for topic in metadata.topics() {
            for partition in 0..topic.partitions.len() as u32 {
                let topic = Arc::clone(&topic.name);
                let name = TopicPartition { topic, partition };
                self.partitions.entry(name).or_default();
            }
        }
        for (name, recording) in &mut self.partitions {
            let topic = metadata.topic(&name.topic);
            let state = topic.and_then(|topic| topic.partitions.get(name.partition as usize));
            if state.is_some() || recording.metadata.last().is_some() {
                recording.metadata.set(self.now, state.cloned());
            }
        }
    }
}

impl ReplicaRecording {
    fn sample(&mut self, now: Micros, partition: &Partition) {
        let role = match partition.status() {
            PartitionStatus::Offline(_) => Role::Offline,
            _ if partition.is_leader() => Role::Leader,
            _ => match partition.followed_leader() {
                Some((leader, _)) => Role::Follower(leader.0 as u8),
                None => Role::Idle,
            },
        };
        self.roles.set(now, Some((role, partition.epoch().0)));
        let visible = partition.offsets();
        partition.with_log(|log| {
            let offsets = Offsets {
                start: visible.start.0,
                last_stable: visible.last_stable.0,
                high_watermark: visible.high_watermark.0,
                synced: log.synced().0,
                end: log.end().0,
            };
            if self.offsets.set(now, Some(offsets)) {
                self.epochs.set(now, epochs_of(log));
                self.topic_ids.set(now, partition.topic_id());
            }
        });
    }

    /// The leader epoch of the record at `offset`, if the log had one at the time `at`.
    pub(super) fn epoch_of(&self, offset: u64, at: Micros) -> Option<u32> {
        let offsets = self.last_offsets(at)?;
        if !(offsets.start..offsets.end).contains(&offset) {
            return None;
        }
        let mut epochs = self.epochs.at(at)?.iter();
        let (epoch, _) = epochs.rfind(|(_, first)| *first <= offset)?;
        Some(*epoch)
    }

    /// The offsets at the time `at`, or from before the broker went down.
    pub(super) fn last_offsets(&self, at: Micros) -> Option<Offsets> {
        let mut changes = self.offsets.until(at).iter().rev();
        changes.find_map(|(_, offsets)| *offsets)
    }
}

/// The leader epochs that have records in `log`, each with its first offset. That of the oldest is
/// given as 0, so that the list does not change whenever the log start offset does.
fn epochs_of(log: &Log) -> Vec<(u32, u64)> {
    let mut epochs = Vec::new();
    let mut offset = log.start();
    while let Some(epoch) = log.epoch_at(offset).filter(|_| offset < log.end()) {
        epochs.push((epoch.0, if epochs.is_empty() { 0 } else { offset.0 }));
        match log.end_offset_for(epoch) {
            Some(end) if end.end_offset > offset => offset = end.end_offset,
            _ => break,
        }
    }
    epochs
}

fn blocked_links(cluster: &SimCluster) -> Vec<(u8, u8)> {
    let net = cluster.net();
    if !net.has_blocked_links() {
        return Vec::new();
    }
    let machines = || cluster.nodes().iter().map(Node::number).chain([CLIENTS]);
    let links = machines().flat_map(|from| machines().map(move |to| (from, to)));
    links
        .filter(|(from, to)| net.is_blocked(*from, *to))
        .collect()
}

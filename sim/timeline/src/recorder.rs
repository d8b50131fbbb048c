//! Collects the observations, samples and faults of a run.
//!
//! Nothing here may draw a random number, set a timer or fill a cache that the run reads: any of
//! these would change the run.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use highwater_broker::Broker;
use highwater_log::Log;
use highwater_metadata::{MetadataState, PartitionState};
use highwater_partition::{Partition, Status as PartitionStatus};
use highwater_runtime::Observation;
use highwater_types::{Offset, TopicId, TopicPartition};

use crate::event::{Event, EventKind};
use crate::faults::InjectedFault;
use crate::model::Offsets;
use crate::observe::journal::Journaled;
use crate::observe::{EventLog, Observers, cast};
use crate::series::{Micros, Series, micros};
use crate::text::without_fields;

/// The longest text of a log line, in characters.
const LINE_CHARS_MAX: usize = 400;

/// How long the recording continues after a violation.
const AFTER_VIOLATION: Micros = 500_000;

/// A handle to the recording of a run. Clones share it, and it outlives a run that panics.
#[derive(Clone)]
pub struct Recorder(Arc<Mutex<Recording>>);

/// The status of a broker's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Process {
    /// Killed or powered off.
    Down,
    /// Recovering.
    Starting,
    /// Serving.
    Up,
    /// The process exited on its own, for this reason.
    Ended(String),
}

/// Everything that was observed in a run. Each `at` is the time since the run began, and must not
/// decrease. Of the log lines and the clients' events, the newest 200,000 are kept.
#[derive(Default)]
pub struct Recording {
    /// The time of the latest observation.
    pub(crate) now: Micros,
    /// The status of each broker process.
    pub(crate) processes: BTreeMap<u8, Series<Process>>,
    /// The blocked directed links.
    pub(crate) blocked: Series<Vec<(u8, u8)>>,
    pub(crate) controller: Series<Option<u8>>,
    pub(crate) partitions: BTreeMap<TopicPartition, PartitionRecording>,
    pub(crate) faults: Vec<InjectedFault>,
    pub(crate) log: EventLog,
    pub(crate) observers: Observers,
    /// When all faults were ended.
    pub(crate) healed: Option<Micros>,
    /// When the first violation was detected.
    pub(crate) violated: Option<Micros>,
    /// The applied index of the newest metadata so far.
    applied: u64,
    sample_count: u64,
    is_finished: bool,
}

#[derive(Default)]
pub(crate) struct PartitionRecording {
    /// The state in the newest metadata; `None` after the topic was deleted.
    pub metadata: Series<Option<PartitionState>>,
    pub replicas: BTreeMap<u8, ReplicaRecording>,
}

/// The values are `None` while the broker does not have the replica open.
#[derive(Default)]
pub(crate) struct ReplicaRecording {
    /// The role and the leader epoch.
    pub roles: Series<Option<(Role, u32)>>,
    pub offsets: Series<Option<Offsets>>,
    pub epochs: Series<Vec<(u32, u64)>>,
    pub topic_ids: Series<TopicId>,
    pub journaled: Journaled,
    /// How far the log cleaner has read.
    compacted: Offset,
    /// The number of the last sample that found the replica.
    sampled: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    /// A follower of this broker.
    Follower(u8),
    /// The replica has resigned, or knows no leader.
    Idle,
    /// A disk error took the log offline.
    Offline,
}

impl Recorder {
    /// Starts the recording of a cluster whose brokers have the ids 1 to `brokers`.
    pub fn new(brokers: u8) -> Self {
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
}

impl Recording {
    /// Adds a step of `broker`, from `RuntimeBackend::on_observation`.
    pub fn observe(&mut self, at: Duration, broker: u8, observation: Observation<'_>) {
        if !self.advance(at) {
            return;
        }
        if let Observation::Metadata(index, state) = observation {
            // Every broker applies every entry, and the first to do so counts.
            if index <= self.applied {
                return;
            }
            self.applied = index;
            self.sample_metadata(cast(state));
        }
        self.log.broker = broker;
        self.observers.observe(&mut self.log, observation);
    }

    /// Adds a log line of `broker`, which begins with its level.
    pub fn add_log(&mut self, at: Duration, broker: u8, line: &str) {
        if let Some(line) = line.strip_prefix("DEBUG ") {
            if self.advance(at) {
                self.log.broker = broker;
                self.observers.remote.debug_line(&mut self.log, line);
            }
            return;
        }
        let is_problem = line.starts_with("WARN ") || line.starts_with("ERROR ");
        let kind = if is_problem {
            EventKind::Log
        } else {
            EventKind::Trace
        };
        self.add_line(
            at,
            kind,
            Some(broker),
            format!("Broker {broker}: {}", without_fields(line)),
        );
    }

    /// Adds a successful operation of the disk of `broker` on the `bytes` of the file `path`.
    pub fn add_disk_operation(
        &mut self,
        at: Duration,
        broker: u8,
        op: &str,
        path: &str,
        bytes: Range<u64>,
    ) {
        if self.advance(at) {
            self.log.broker = broker;
            self.observers.journal.disk(&mut self.log, op, path, bytes);
        }
    }

    /// Adds any other event, such as a line of a client. A long `text` is shortened.
    pub fn add_line(
        &mut self,
        at: Duration,
        kind: EventKind,
        broker: Option<u8>,
        mut text: String,
    ) {
        if let Some((cut, _)) = text.char_indices().nth(LINE_CHARS_MAX) {
            text.replace_range(cut.., "…");
        }
        if self.advance(at) {
            self.log.push(Event::new(self.now, kind, text)).broker = broker;
        }
    }

    /// Sets the status of the process of `broker`.
    pub fn set_process(&mut self, at: Duration, broker: u8, process: Process) {
        let is_up = process == Process::Up;
        if self.advance(at)
            && self
                .processes
                .entry(broker)
                .or_default()
                .set(self.now, process)
            && !is_up
        {
            self.log.broker = broker;
            self.observers.stopped(&mut self.log);
        }
    }

    /// Records that a violation is detected. The recording ends half a second after the first.
    pub fn set_violated(&mut self, at: Duration) {
        if self.advance(at) {
            self.violated.get_or_insert(self.now);
        }
    }

    /// Ignores everything from now on.
    pub fn finish(&mut self) {
        self.is_finished = true;
    }

    /// Moves to the time `at`. Returns false if the recording has ended.
    pub(crate) fn advance(&mut self, at: Duration) -> bool {
        let at = micros(at);
        self.is_finished |= self
            .violated
            .is_some_and(|seen| at > seen + AFTER_VIOLATION);
        if !self.is_finished {
            (self.now, self.log.now) = (at, at);
        }
        !self.is_finished
    }

    /// Reads the roles and offsets of the replicas on `brokers`, which are all that are up. It takes
    /// the partitions' locks, so call it between tasks: after each one for exact times.
    pub fn sample(
        &mut self,
        at: Duration,
        controller: Option<u8>,
        brokers: impl IntoIterator<Item = (u8, Arc<Broker>)>,
    ) {
        if !self.advance(at) {
            return;
        }
        self.sample_count += 1;
        let now = self.now;
        self.controller.set(now, controller);
        for (id, broker) in brokers {
            // A snapshot, such as that of a recovered cluster, has no entries to observe.
            let (metadata, applied) = (broker.metadata(), broker.metadata().applied());
            if applied > self.applied {
                self.observe(at, id, Observation::Metadata(applied, &*metadata.state()));
            }
            self.log.broker = id;
            for partition in broker.catalog().partitions() {
                let recording = self.partitions.entry(partition.name().clone()).or_default();
                let replica = recording.replicas.entry(id).or_default();
                replica.sampled = self.sample_count;
                replica.sample(&mut self.log, &mut self.observers, partition);
            }
        }
        for (name, partition) in &mut self.partitions {
            for (id, replica) in &mut partition.replicas {
                if replica.sampled + 1 == self.sample_count {
                    replica.roles.set(now, None);
                    replica.offsets.set(now, None);
                    self.log.broker = *id;
                    replica.journaled.close(&mut self.log, name);
                }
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
    fn sample(&mut self, events: &mut EventLog, observers: &mut Observers, partition: &Partition) {
        let now = events.now;
        let role = match partition.status() {
            PartitionStatus::Offline(_) => Role::Offline,
            _ if partition.is_leader() => Role::Leader,
            _ => match partition.membership().followed_leader {
                Some(leader) => Role::Follower(leader.0 as u8),
                None => Role::Idle,
            },
        };
        self.roles.set(now, Some((role, partition.epoch().0)));
        let visible = partition.offsets();
        partition.with_log(|log| {
            if role == Role::Offline {
                self.journaled.close(events, log.name());
            } else {
                observers.journal.sample(events, &mut self.journaled, log);
            }
            let compacted = log.pending_compaction().end();
            if std::mem::replace(&mut self.compacted, compacted) < compacted && role == Role::Leader
            {
                observers.remote.compacted(events, log);
            }

            let offsets = Offsets {
                start: visible.start.0,
                last_stable: visible.last_stable.0,
                high_watermark: visible.high_watermark.0,
                synced: log.synced().0,
                end: log.end().0,
            };
            if self.offsets.set(now, Some(offsets)) {
                self.epochs.set(now, epochs_of(log));
                self.topic_ids.set(now, partition.key().topic);
            }
        });
    }

    /// The leader epoch of the record at `offset`, if the log had one at the time `at`.
    pub(crate) fn epoch_of(&self, offset: u64, at: Micros) -> Option<u32> {
        let offsets = self.last_offsets(at)?;
        if !(offsets.start..offsets.end).contains(&offset) {
            return None;
        }
        let mut epochs = self.epochs.at(at)?.iter();
        let (epoch, _) = epochs.rfind(|(_, first)| *first <= offset)?;
        Some(*epoch)
    }

    /// The offsets at the time `at`, or from before the broker went down.
    pub(crate) fn last_offsets(&self, at: Micros) -> Option<Offsets> {
        let mut changes = self.offsets.until(at).iter().rev();
        changes.find_map(|(_, offsets)| *offsets)
    }
}

/// The leader epochs that have records in `log`, each with its first offset. That of the oldest is
/// given as 0, so that the list does not change whenever the log start offset does.
fn epochs_of(log: &Log) -> Vec<(u32, u64)> {
    let mut epochs = Vec::new();
    let mut offset = log.start();
    while let Some(epoch) = log.epochs().epoch_at(offset).filter(|_| offset < log.end()) {
        epochs.push((epoch.0, if epochs.is_empty() { 0 } else { offset.0 }));
        match log.end_offset_for(epoch) {
            Some(end) if end.end_offset > offset => offset = end.end_offset,
            _ => break,
        }
    }
    epochs
}

//! The data directories to export, and the choice of a replica for each partition.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use highwater_log::{LogCheckpoint, StoredCheckpoints, read_checkpoints, stored_node_id};
use highwater_metadata::settings::{Layers, Source as SettingSource};
use highwater_metadata::{MetadataState, PartitionState, StaticSettings, Topic, read_state_at_end};
use highwater_real_runtime::RealDisk;
use highwater_real_runtime::disk::{META_FILE, reject_other_release};
use highwater_runtime::Disk;
use highwater_types::{BrokerId, LevelRange, TopicIdPartition};

use super::ExportOptions;
use super::log_files::{LogFiles, Tip};
use crate::sealed::LogStarts;
use crate::{Observer, ToolError, ToolErrorKind, logs};

/// The stopped brokers of one cluster.
pub(super) struct Source {
    /// Never empty. The one with the newest metadata is first.
    brokers: Vec<BrokerDir>,
    allows_missing_replicas: bool,
    statics: StaticSettings,
    observer: Rc<dyn Observer>,
}

/// The data directory of one stopped broker.
struct BrokerDir {
    path: PathBuf,
    id: BrokerId,
    state: Arc<MetadataState>,
    /// The index of the last entry of the metadata log.
    state_index: u64,
    log_starts: LogStarts,
    checkpoints: BTreeMap<TopicIdPartition, LogCheckpoint>,
    /// The broker was shut down cleanly, and knows of no lost records.
    is_clean: bool,
    /// Shared locks, which keep a broker from starting on the directory.
    _locks: Vec<File>,
}

impl Source {
    /// Opens and locks the data directories of `args`, without modifying them.
    pub(super) fn open(
        args: &ExportOptions<'_>,
        observer: Rc<dyn Observer>,
    ) -> Result<Self, ToolError> {
        let mut brokers: Vec<BrokerDir> = Vec::new();
        for dir in args.data_dirs {
            let broker = BrokerDir::open(dir)?;
            for other in &brokers {
                let both = format!("{} and {}", other.path.display(), dir.display());
                if other.state.cluster_id() != broker.state.cluster_id() {
                    let message = format!("{both} belong to different clusters.");
                    return Err(ToolError::usage(message));
                }
                if other.id == broker.id {
                    let message = format!("{both} both belong to broker {}.", broker.id);
                    return Err(ToolError::usage(message));
                }
            }
            let is_newest = brokers.iter().all(|it| it.state_index < broker.state_index);
            brokers.insert(if is_newest { 0 } else { brokers.len() }, broker);
        }
        Ok(Self {
            brokers,
            allows_missing_replicas: args.allows_missing_replicas,
            statics: args.settings.clone(),
            observer,
        })
    }

    pub(super) fn observer(&self) -> &dyn Observer {
        &*self.observer
    }

    /// The newest metadata.
    pub(super) fn state(&self) -> &MetadataState {
        &self.brokers[0].state
    }

    /// The topics called `names`, sorted by name. Without names, all that are not internal.
    pub(super) fn select(&self, names: &[String]) -> Result<Vec<Arc<Topic>>, ToolError> {
        for name in names {
            let why = match self.state().topic(name) {
                None => "does not exist",
                Some(topic) if topic.internal => "is internal, and Kafka cannot use it",
                Some(_) => continue,
            };
            return Err(ToolError::failed(format!("topic {name:?} {why}.")));
        }
        let is_named = |topic: &Topic| names.iter().any(|name| **name == *topic.name);
        let mut topics = Vec::new();
        for topic in self.state().topics() {
            if is_named(topic) || (names.is_empty() && !topic.internal) {
                topics.push(Arc::clone(topic));
            }
        }
        Ok(topics)
    }

    /// The settings of the broker with the newest metadata.
    pub(super) fn layers(&self) -> Layers<'_> {
        self.state().layers(self.brokers[0].id, &self.statics)
    }

    /// The value of the topic setting `name`, if it is set on the topic or as a broker default.
    pub(super) fn setting(&self, topic: &Topic, name: &'static str) -> Option<String> {
        let found = self.layers().topic_value(name, &topic.configs);
        (found.source != SettingSource::Default).then_some(found.value)
    }

    /// The log to export for each partition of `topic`.
    pub(super) fn logs_of(&self, topic: &Topic) -> Result<Vec<LogFiles>, ToolError> {
        let mut logs = Vec::new();
        for (number, partition) in (0..).zip(&topic.partitions) {
            let mut newest = partition;
            for broker in &self.brokers {
                let known = broker
                    .state
                    .partition_by_id(TopicIdPartition::new(topic.id, number));
                newest = known
                    .filter(|known| known.partition_epoch > newest.partition_epoch)
                    .unwrap_or(newest);
            }
            logs.push(self.choose(topic, number, newest)?);
        }
        Ok(logs)
    }

    /// Chooses the longest log in the newest epoch, as an election after a restart would.
    ///
    /// The high watermark is not stored. But the members of the ISR and ELR have all committed
    /// records, so a record that one of them lacks after a clean shutdown is uncommitted. After a
    /// crash a member may have lost committed records, and nothing is left out.
    fn choose(
        &self,
        topic: &Topic,
        number: u32,
        partition: &PartitionState,
    ) -> Result<LogFiles, ToolError> {
        let name = format!("{}-{number}", topic.name);
        let complete = [&partition.in_sync[..], &partition.eligible].concat();
        let mut candidates = self.among(&complete);
        let proves_commit = partition.unverified.is_empty()
            && !candidates.is_empty()
            && candidates.iter().all(|it| it.is_clean);
        if candidates.is_empty() {
            candidates = self.among(&partition.replicas);
        }
        let required = if complete.is_empty() {
            &partition.replicas
        } else {
            &complete
        };
        let missing = required.iter().find(|id| self.among(&[**id]).is_empty());
        if let Some(id) = missing {
            if candidates.is_empty() {
                return Err(ToolError::failed(format!(
                    "no given directory has a replica of {name}. Add --data-dir for broker {id}."
                )));
            }
            if !self.allows_missing_replicas {
                return Err(ToolError::failed(format!(
                    "broker {id} may have newer records of {name}. Add --data-dir for each broker \
                     of the cluster, or --allow-missing-replicas if a directory is lost."
                )));
            }
            self.observer.note(&format!(
                "warning: {name}: the replica of broker {id} is missing"
            ));
        }
        if let [only] = candidates[..] {
            return only.log(
                &name,
                TopicIdPartition::new(topic.id, number),
                &self.observer,
            );
        }
        let mut best: Option<(Tip, LogFiles)> = None;
        let mut shared = Tip::MAX;
        for broker in candidates {
            let log = broker.log(
                &name,
                TopicIdPartition::new(topic.id, number),
                &self.observer,
            )?;
            let tip = log.tip()?;
            shared.end = shared.end.min(tip.end);
            if tip.epoch.is_some() {
                shared.epoch = shared.epoch.min(tip.epoch);
            }
            if best.as_ref().is_none_or(|(best, _)| *best < tip) {
                best = Some((tip, log));
            }
        }
        let (_, mut log) = best.expect("a partition without candidates was rejected");
        // A stale directory does not know who has left the ISR since.
        if proves_commit && missing.is_none() {
            log.limit_to(shared);
        }
        Ok(log)
    }

    fn among(&self, ids: &[BrokerId]) -> Vec<&BrokerDir> {
        let brokers = self.brokers.iter();
        brokers.filter(|it| ids.contains(&it.id)).collect()
    }
}

impl BrokerDir {
    fn open(dir: &Path) -> Result<Self, ToolError> {
        let shown = dir.display();
        let Ok(identity) = fs::read(dir.join(META_FILE)) else {
            return Err(ToolError::failed(match logs::data_directory_in(dir) {
                Some(one) => format!(
                    "{shown} is not a data directory, but contains some. Repeat --data-dir for \
                     each of them, such as {}.",
                    one.display()
                ),
                None => format!("{shown} is not a data directory: cannot read highwater.meta."),
            }));
        };
        reject_other_release(dir, LevelRange::RELEASED)
            .map_err(|it| ToolError::failed(it.to_string()))?;
        let locks = lock(dir)?;
        crate::logs::reject_unreplayed(dir)?;
        let unreadable = |kind, error: &dyn std::fmt::Display| {
            let why = error.to_string();
            let message = format!("cannot read {shown}: {}.", why.trim_end_matches('.'));
            ToolError { kind, message }
        };
        let disk = RealDisk::open_read_only(dir).map(Disk::new);
        let disk = disk.map_err(|error| unreadable(ToolErrorKind::Failed, &error))?;
        let id = stored_node_id(&identity, LevelRange::RELEASED)
            .map_err(|error| unreadable(ToolErrorKind::Corrupt, &error))?;
        let state = read_state_at_end(&disk, LevelRange::RELEASED);
        let state = state.map_err(|error| unreadable(ToolErrorKind::Corrupt, &error))?;
        let Some((state, state_index)) = state.filter(|(state, _)| state.has_cluster_id()) else {
            return Err(unreadable(
                ToolErrorKind::Failed,
                &"it has no cluster metadata",
            ));
        };
        let StoredCheckpoints {
            by_partition: checkpoints,
            was_corrupt,
        } = read_checkpoints(&disk).map_err(|error| unreadable(ToolErrorKind::Failed, &error))?;
        let has = |name| dir.join(name).exists();
        Ok(Self {
            path: dir.to_owned(),
            id,
            state,
            state_index,
            log_starts: LogStarts::read(&disk),
            checkpoints,
            is_clean: has("clean-shutdown") && !has("possible-loss") && !was_corrupt,
            _locks: locks,
        })
    }

    fn log(
        &self,
        name: &str,
        of: TopicIdPartition,
        observer: &Rc<dyn Observer>,
    ) -> Result<LogFiles, ToolError> {
        let start = self.log_starts.of(name, of).map_err(|error| {
            ToolError::failed(format!("cannot read {}: {error}.", self.path.display()))
        })?;
        let checkpoint = self.checkpoints.get(&of).map(|checkpoint| LogCheckpoint {
            clean: checkpoint.clean && self.is_clean,
            ..*checkpoint
        });
        LogFiles::open(
            (&self.path, self.log_starts.disk()),
            name,
            of,
            start,
            checkpoint,
            Rc::clone(observer),
        )
    }
}

/// Takes shared locks where a broker takes exclusive ones: on the directory and on its lock file.
fn lock(dir: &Path) -> Result<Vec<File>, ToolError> {
    let mut locks = Vec::new();
    // A copy may lack the lock file, and some network file systems cannot lock a directory.
    for file in [File::open(dir), File::open(dir.join("LOCK"))] {
        let Ok(file) = file else { continue };
        if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
            return Err(ToolError::failed(format!(
                "a broker is running on {}. Stop it first.",
                dir.display()
            )));
        }
        locks.push(file);
    }
    Ok(locks)
}

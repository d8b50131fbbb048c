//! The release that is installed on a machine, and what each of its broker processes did.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_sim_runtime::DiskEvent;
use highwater_types::ClusterLevel;

use crate::exec;
use crate::plan::release::NEW;

/// The software of one machine. It survives the loss of the data disk. Clones share the same state.
#[derive(Clone, Default)]
pub struct Installation(Arc<Lock<State>>);

#[derive(Default)]
struct State {
    level_max: ClusterLevel,
    /// By incarnation.
    processes: BTreeMap<u64, Process>,
    /// The incarnations whose rejection has not been checked yet.
    unchecked: Vec<u64>,
}

/// One incarnation of the broker.
#[derive(Clone, Debug, Default)]
pub(crate) struct Process {
    /// The highest level of its release.
    pub level_max: ClusterLevel,
    pub started_at: Duration,
    /// See `Node::disk_number`.
    pub disk: u32,
    pub has_registered: bool,
    /// Whether it exited because it does not support a level.
    pub is_rejected: bool,
    /// Its first change of any file before it registered.
    pub first_change: Option<String>,
    /// Its first change of a partition directory before it registered, apart from the journal replay.
    pub first_log_change: Option<String>,
    pub has_replayed: bool,
    /// Whether it has begun to make the recovered Raft log durable, which precedes any peer request.
    pub has_written_quorum: bool,
    /// The journal is replayed before the Raft log is opened.
    has_opened_quorum: bool,
}

impl Installation {
    /// Installs the release with the highest level `level_max`, for the next startup.
    pub fn install(&self, level_max: ClusterLevel) {
        self.0.lock().level_max = level_max;
    }

    /// Records a startup on the disk with the number `disk`, and returns the highest level of the process.
    pub fn on_start(&self, incarnation: u64, disk: u32) -> ClusterLevel {
        let mut state = self.0.lock();
        let (level_max, started_at) = (state.level_max, exec::now());
        state.processes.insert(
            incarnation,
            Process {
                level_max,
                started_at,
                disk,
                ..Process::default()
            },
        );
        level_max
    }

    /// Records that the latest process has registered, and may open its logs.
    pub fn on_registered(&self) {
        self.with_latest(|it| it.has_registered = true);
    }

    /// Records that the latest process has exited because of a level. The operator follows the advice
    /// of the error, and installs the new release.
    pub fn on_rejected(&self, incarnation: u64) {
        self.with_latest(|it| it.is_rejected = true);
        self.0.lock().unchecked.push(incarnation);
        self.install(NEW);
    }

    /// Records an operation on the machine's disk.
    pub fn on_disk_event(&self, event: &DiskEvent<'_>) {
        self.with_latest(|it| it.on_disk_event(event.op, event.path));
    }

    /// Whether the latest process runs the release with the highest level `level_max`.
    pub fn runs(&self, level_max: ClusterLevel) -> bool {
        self.with_latest(|it| it.level_max) == Some(level_max)
    }

    pub(crate) fn was_rejected(&self) -> bool {
        self.with_latest(|it| it.is_rejected) == Some(true)
    }

    pub(crate) fn process(&self, incarnation: u64) -> Option<Process> {
        self.0.lock().processes.get(&incarnation).cloned()
    }

    /// The incarnations that were rejected since the last call.
    pub(crate) fn take_rejected(&self) -> Vec<u64> {
        std::mem::take(&mut self.0.lock().unchecked)
    }

    fn with_latest<T>(&self, visit: impl FnOnce(&mut Process) -> T) -> Option<T> {
        self.0.lock().processes.values_mut().next_back().map(visit)
    }
}

impl Process {
    fn on_disk_event(&mut self, op: &str, path: &str) {
        if self.has_registered || self.is_rejected {
            return;
        }
        let dir = path.split('/').next().unwrap_or_default();
        self.has_opened_quorum |= dir == "quorum";
        if ["prefetch", "read", "view", "sync", "sync_dir"].contains(&op) {
            return;
        }
        self.has_written_quorum |= dir == "quorum";
        let describe = || format!("{op} of {path}");
        self.first_change.get_or_insert_with(describe);
        let is_partition = dir
            .rsplit_once('-')
            .is_some_and(|(_, index)| index.parse::<u32>().is_ok());
        if is_partition && op == "write" && !self.has_opened_quorum {
            self.has_replayed = true;
        } else if is_partition {
            self.first_log_change.get_or_insert_with(describe);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_journal_replay_may_change_a_partition_directory() {
        let changes_log = |events: &[(&str, &str)]| {
            let mut process = Process::default();
            events
                .iter()
                .for_each(|(op, path)| process.on_disk_event(op, path));
            process.first_log_change.is_some()
        };
        let (write, raft) = (("write", "t0-0/3.msg"), ("append", "quorum/1.raft"));
        assert!(!changes_log(&[write, ("sync", "t0-0/3.msg"), raft]));
        assert!(changes_log(&[raft, write]));
        assert!(changes_log(&[("truncate", "t0-0/3.msg")]));
        assert!(changes_log(&[("rename", "~id-0")]));
    }
}

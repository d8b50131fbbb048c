//! Background jobs that work on one partition at a time, and the runner that schedules them.

pub(crate) mod cleaner;
pub(crate) mod packer;
mod queue;
pub(crate) mod runner;
pub(crate) mod size_scanner;

use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{Partition, ReadySet};
use highwater_runtime::Backoff;

use crate::base::catalog::TopicEntry;

/// Work that local replicas need from time to time. A job never runs twice at once on a partition.
pub(crate) trait PartitionJob: 'static {
    /// The name of the tasks that run the job.
    const TASK_NAME: &str;

    /// For how long a partition is skipped after failures.
    const BACKOFF: Backoff = Backoff::OUTAGE;

    /// The maximum number of partitions on which the job runs at the same time.
    fn tasks_max(&self) -> usize {
        1
    }

    /// How often the partitions are checked while the job makes no progress.
    fn interval(&self) -> Duration {
        Duration::from_secs(1)
    }

    /// Notified when the partitions must be checked before the interval has passed.
    fn wakeup(&self) -> Arc<ReadySet> {
        ReadySet::new()
    }

    /// Called after each interval or wakeup, before the partitions are checked.
    fn begin_check(&self) {}

    /// Returns `None` if `partition` is not due. Partitions with a higher priority run first.
    fn priority(&self, topic: &TopicEntry, partition: &Partition) -> Option<u32>;

    /// Does one unit of work.
    async fn run(&self, partition: &Arc<Partition>, attempt: Attempt) -> Outcome;

    /// Called when a task finds no further partition waiting.
    async fn on_drained(&self) {}
}

/// Whether a [`PartitionJob::run`] repeats one that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attempt {
    First,
    /// A run on this partition has failed, and none has made progress since.
    Retry,
}

/// The result of one [`PartitionJob::run`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// More work may be due at once.
    Progress,
    /// There is nothing more to do before the next check, or the log changed meanwhile.
    Skipped,
    /// The partition backs off.
    Failed,
}

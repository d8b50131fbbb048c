//! One controller's attempt at a backup.
//!
//! ```text
//!  topics with positions --> all other topics --> common cut --> metadata snapshot --> check --> contents
//! ```
//! Each phase ends before the next begins, so no position is ahead of its data. If the check finds
//! a damaged copy, all phases are repeated without it.

mod common_cut;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_metadata::state::{OFFSETS_TOPIC, QUEUED_TOPIC, TRANSACTIONS_TOPIC};
use highwater_metadata::{MetadataState, Topic};
use highwater_protocol_peer::{BackupProgress, CopyPartition, CopyStep, Cut, PeerRejection};
use highwater_remote::BackupContents;
use highwater_runtime::task::timeout;
use highwater_runtime::{ObjectErrorKind, debug, info, interval};
use highwater_types::{
    BackupSummary, LeaderEpoch, LogCopy, RunningBackup, TopicIdPartition, plant,
};

use super::references::ReferenceCheck;
use super::{Backups, is_copying};
use crate::background::remote::RemoteError;
use crate::base::context::BrokerContext;

/// A backup fails if one step makes no progress for this long, plus `transaction.max.timeout.ms`.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a leader may take for one chunk, including the wait for its turn.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
/// A store that loses objects this often during one backup is broken.
const ROUNDS_MAX: usize = 3;

pub(super) type Copies = BTreeMap<TopicIdPartition, LogCopy>;

/// Why an attempt ended early.
pub(super) enum Stop {
    /// This node is no longer the controller, or the backup was cancelled.
    Superseded,
    /// The backup cannot complete, or has made no progress, for this reason.
    Failed(String),
}

/// The copy of one partition, while it is extended.
struct Job {
    partition: TopicIdPartition,
    copy: LogCopy,
    /// The last cut that a leader has returned, with its epoch.
    cut: Cell<Option<(LeaderEpoch, Cut)>>,
    is_done: bool,
}

/// What a copy does if its partition has an open transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnOpenTransaction {
    Return,
    Wait,
}

pub(super) struct Attempt<'a> {
    pub(super) backups: &'a Backups,
    ctx: &'a BrokerContext,
    pub(super) running: &'a RunningBackup,
}

/// The groups of topics, in the order in which they are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Their records refer to offsets in the others.
    Positions,
    Records,
    /// Retention moves unread messages there, also during the backup.
    Queued,
}

impl<'a> Attempt<'a> {
    pub(super) fn new(backups: &'a Backups, running: &'a RunningBackup) -> Self {
        Self {
            backups,
            ctx: &backups.ctx,
            running,
        }
    }

    /// Copies everything, and returns the summary to commit.
    pub(super) async fn run(&self) -> Result<BackupSummary, Stop> {
        let (ctx, id) = (self.ctx, self.running.id);
        info!(ctx.runtime, "backup {id} is running");
        *self.backups.progress.lock() = BackupProgress::default();
        let mut copies =
            Copies::from_iter(self.retry(async || self.previous().await).await?.partitions);
        for _ in 0..ROUNDS_MAX {
            copies = self.copy_all(copies).await?;
            let state = ctx.metadata.state();
            copies.retain(|key, _| state.partition_by_id(*key).is_some());
            let damaged = ReferenceCheck::new(self).run(&copies).await?;
            if damaged.is_empty() {
                return self.write_contents(state, copies).await;
            }
            copies.retain(|key, _| !damaged.contains(key));
        }
        Err(Stop::Failed(
            "objects are missing right after their upload. Check the object store, and that all \
             brokers have the same settings for it"
                .to_owned(),
        ))
    }

    /// Extends the `previous` copies, and adds those of the other partitions.
    async fn copy_all(&self, mut previous: Copies) -> Result<Copies, Stop> {
        let mut copies = Copies::new();
        self.backups.progress.lock().partitions_done = 0;
        let phases = [Phase::Positions, Phase::Records];
        plant!("backup-cuts-data-first" => let phases = [Phase::Records, Phase::Positions]);
        // Stale metadata could name a leader that lacks records from before a phase.
        self.confirm_controller().await?;
        for phase in phases {
            copies.extend(self.copy_phase(phase, &mut previous).await?);
            self.confirm_controller().await?;
        }
        if self.needs_common_cut() {
            copies = self.copy_to_common_cut(copies).await?;
            self.confirm_controller().await?;
        }
        if self.ctx.metadata.state().topic(QUEUED_TOPIC).is_some() {
            copies.extend(self.copy_phase(Phase::Queued, &mut previous).await?);
            self.confirm_controller().await?;
        }
        Ok(copies)
    }

    async fn copy_phase(&self, phase: Phase, previous: &mut Copies) -> Result<Copies, Stop> {
        self.ctx.runtime.mark("backup.phase");
        let state = self.ctx.metadata.state();
        let copied = state
            .topics()
            .filter(|topic| self.phase_of(topic).is_some());
        let total = copied.map(|topic| topic.partitions.len() as u64).sum();
        self.backups.progress.lock().partitions_total = total;
        let mut jobs = self.jobs_of(&state, phase, |key| previous.remove(&key));
        // Every partition has its pending cut before the first one waits, so all wait for the same
        // transactions.
        for on_open in [OnOpenTransaction::Return, OnOpenTransaction::Wait] {
            self.copy_each(&mut jobs, on_open).await?;
        }
        Ok(jobs
            .into_iter()
            .map(|job| (job.partition, job.copy))
            .collect())
    }

    /// `None` if `topic` is not copied.
    fn phase_of(&self, topic: &Topic) -> Option<Phase> {
        let mut positions = self.ctx.frontends.compacted_topics().chain([OFFSETS_TOPIC]);
        match &*topic.name {
            // A restore aborts all transactions, so it needs no coordinator state.
            TRANSACTIONS_TOPIC => None,
            QUEUED_TOPIC => Some(Phase::Queued),
            name if positions.any(|other| other == name) => Some(Phase::Positions),
            _ => Some(Phase::Records),
        }
    }

    /// A job for each partition of `phase`, which continues its `previous` copy.
    fn jobs_of(
        &self,
        state: &MetadataState,
        phase: Phase,
        mut previous: impl FnMut(TopicIdPartition) -> Option<LogCopy>,
    ) -> Vec<Job> {
        let topics = state
            .topics()
            .filter(|topic| self.phase_of(topic) == Some(phase));
        let jobs = topics
            .flat_map(|topic| keys_of(topic))
            .map(|partition| Job {
                partition,
                copy: previous(partition).unwrap_or_default(),
                cut: Cell::new(None),
                is_done: false,
            });
        jobs.collect()
    }

    async fn copy_each(&self, jobs: &mut [Job], on_open: OnOpenTransaction) -> Result<(), Stop> {
        let broker_count = self.ctx.metadata.state().brokers().count().max(1);
        let width = 2 * self.ctx.settings().remote.uploads_max * broker_count;
        let steps = stream::iter(jobs).map(|job| self.copy(job, on_open));
        steps.buffer_unordered(width).try_collect().await
    }

    async fn write_contents(
        &self,
        state: Arc<MetadataState>,
        copies: Copies,
    ) -> Result<BackupSummary, Stop> {
        let ctx = self.ctx;
        let id = self.running.id;
        let partitions = Vec::from_iter(copies);
        let topic_count = state.topics().filter(|topic| !topic.internal).count() as u64;
        let stored_len = partitions
            .iter()
            .map(|(_, copy)| copy.tiered.stored_len() + copy.log.stored_len())
            .sum();
        let contents = BackupContents {
            metadata: ctx
                .runtime
                .compute(move || state.to_backup_snapshot())
                .await,
            partitions,
        };
        let contents = self
            .retry(async || {
                Ok(self
                    .backups
                    .store
                    .open_backups()?
                    .write_backup_contents(id, &contents)
                    .await?)
            })
            .await?;
        Ok(BackupSummary {
            id,
            started_ms: self.running.started_ms,
            finished_ms: ctx.runtime.wall_ms(),
            is_scheduled: self.running.is_scheduled,
            topic_count,
            stored_len,
            uploaded_len: self.backups.progress.lock().uploaded_len,
            contents,
        })
    }

    /// The newest backup, unless this is a full one or that is damaged.
    async fn previous(&self) -> Result<BackupContents, RemoteError> {
        let store = self.backups.store.open_backups()?;
        let mut ids = store.backup_ids().await?.into_iter();
        let Some(id) = ids.rfind(|id| *id < self.running.id && !self.running.is_full) else {
            return Ok(BackupContents::default());
        };
        match async {
            store
                .backup_contents(&store.backup_summary(id).await?)
                .await
        }
        .await
        {
            Err(error) if matches!(error.kind, ObjectErrorKind::Unavailable(_)) => {
                Err(error.into())
            }
            contents => Ok(contents.unwrap_or_default()),
        }
    }

    /// Extends a copy to a new cut, on whichever broker leads the partition.
    async fn copy(&self, job: &mut Job, on_open: OnOpenTransaction) -> Result<(), Stop> {
        let partition = job.partition;
        let Job {
            copy, cut, is_done, ..
        } = job;
        while !*is_done {
            let step = async || {
                let state = self.ctx.metadata.state();
                let Some(leader_epoch) = state
                    .partition_by_id(partition)
                    .map(|state| state.leader_epoch)
                else {
                    return Ok(None);
                };
                let known = cut
                    .get()
                    .filter(|(epoch, _)| *epoch == leader_epoch)
                    .map(|(_, known_cut)| known_cut);
                let request = CopyPartition {
                    backup: self.running.id,
                    partition,
                    leader_epoch,
                    copy: copy.clone(),
                    cut: known,
                };
                let step = self
                    .call_leader(request)
                    .await
                    .inspect(|step| cut.set(Some((leader_epoch, step.cut))));
                let why = match step {
                    Ok(CopyStep {
                        cut: Cut::Pending(_),
                        ..
                    }) if on_open == OnOpenTransaction::Wait => "a transaction is open".to_owned(),
                    Ok(step) => return Ok(Some(step)),
                    Err(error) => error.to_string(),
                };
                Err(PeerRejection::Unavailable(format!(
                    "partition {}: {why}",
                    state.partition_name(partition)
                ))
                .into())
            };
            // There is no step if the topic was deleted.
            let Some(step) = self
                .retry(step)
                .await?
                .filter(|step| !matches!(step.cut, Cut::Pending(_)))
            else {
                break;
            };
            let mut progress = self.backups.progress.lock();
            progress.uploaded_len += step.uploaded_len;
            let done_count = progress.partitions_done + u64::from(step.is_done);
            progress.partitions_done = done_count.min(progress.partitions_total);
            *copy = step.copy;
            *is_done = step.is_done;
        }
        Ok(())
    }

    async fn call_leader(&self, request: CopyPartition) -> Result<CopyStep, PeerRejection> {
        let (ctx, key, epoch) = (self.ctx, request.partition, request.leader_epoch);
        let leader = || {
            ctx.metadata
                .state()
                .partition_by_id(key)
                .filter(|state| state.leader_epoch == epoch)?
                .leader
        };
        let to = leader().ok_or_else(|| PeerRejection::unavailable("it has no leader"))?;
        let mut response = Box::pin(ctx.call(to, request, STEP_TIMEOUT));
        while leader() == Some(to) && self.is_current() {
            if let Some(response) =
                timeout(&ctx.runtime, interval::OBJECT_STORE, &mut response).await
            {
                return response;
            }
        }
        Err(PeerRejection::unavailable("its leader has changed"))
    }

    /// Repeats `step` until it succeeds, and shows its error meanwhile.
    pub(super) async fn retry<T>(
        &self,
        step: impl AsyncFn() -> Result<T, RemoteError>,
    ) -> Result<T, Stop> {
        let (runtime, progress, mut shown) = (&self.ctx.runtime, &self.backups.progress, None);
        let transaction_timeout =
            Duration::from_millis(self.ctx.settings().transactions.timeout_ms_max.into());
        let deadline = runtime.mono() + STALL_TIMEOUT + transaction_timeout;
        while self.is_current() {
            match step().await {
                Ok(value) => {
                    progress
                        .lock()
                        .blocked_by
                        .take_if(|blocker| Some(&*blocker) == shown.as_ref());
                    return Ok(value);
                }
                Err(error) if runtime.mono() >= deadline => {
                    return Err(Stop::Failed(error.to_string()));
                }
                Err(error) => {
                    debug!(runtime, "backup {} waits: {error}", self.running.id);
                    shown = Some(error.to_string());
                }
            }
            progress.lock().blocked_by.clone_from(&shown);
            runtime.sleep(interval::OBJECT_STORE).await;
        }
        Err(Stop::Superseded)
    }

    async fn confirm_controller(&self) -> Result<(), Stop> {
        let confirm = async || {
            if self.ctx.metadata.is_still_controller().await {
                return Ok(());
            }
            Err(PeerRejection::unavailable("the controller cannot reach a majority").into())
        };
        self.retry(confirm).await
    }

    fn is_current(&self) -> bool {
        let metadata = &self.ctx.metadata;
        metadata.is_controller()
            && !self.ctx.is_stopping()
            && is_copying(metadata.state().backups(), self.running.id)
    }
}

fn keys_of(topic: &Topic) -> impl Iterator<Item = TopicIdPartition> {
    (0..topic.partitions.len() as u32).map(|index| TopicIdPartition::new(topic.id, index))
}

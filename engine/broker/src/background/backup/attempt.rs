//! One controller's attempt at a backup.
//!
//! ```text
//!  topics with positions --> all other topics --> metadata snapshot --> contents
//! ```
//! Each phase ends before the next begins, so no position is ahead of its data.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_metadata::Topic;
use highwater_metadata::state::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use highwater_protocol_peer::{BackupProgress, CopyPartition, CopyStep, Cut, PeerRejection};
use highwater_remote::{BackupContents, ObjectId};
use highwater_runtime::task::timeout;
use highwater_runtime::{ObjectErrorKind, debug, info};
use highwater_types::{BackupSummary, LogCopy, RemoteLog, RunningBackup, TopicIdPartition, plant};

use super::{Backups, is_copying};
use crate::background::remote::RemoteError;
use crate::base::context::BrokerContext;

/// A backup fails if one step makes no progress for this long, plus `transaction.max.timeout.ms`.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a leader may take for one chunk, including the wait for its turn.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// Why an attempt ended early.
pub(super) enum Stop {
    /// This node is no longer the controller, or the backup was cancelled.
    Superseded,
    /// The backup cannot complete, or has made no progress, for this reason.
    Failed(String),
}

pub(super) struct Attempt<'a> {
    backups: &'a Backups,
    ctx: &'a BrokerContext,
    running: &'a RunningBackup,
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
        let mut previous =
            BTreeMap::from_iter(self.retry(async || self.previous().await).await?.partitions);
        let mut partitions = Vec::new();
        for has_positions in [true, false] {
            plant!("backup-cuts-data-first" => let has_positions = !has_positions);
            ctx.runtime.mark("backup.phase");
            // Stale metadata could name a leader that lacks records from before this phase.
            self.confirm_controller().await?;
            let state = ctx.metadata.state();
            // A restore aborts all transactions, so it needs no coordinator state.
            let topics =
                Vec::from_iter(state.topics().filter(|it| &*it.name != TRANSACTIONS_TOPIC));
            self.backups.progress.lock().partitions_total =
                topics.iter().map(|it| it.partitions.len() as u64).sum();
            // The records of these topics refer to offsets in the others.
            let positions = Vec::from_iter(ctx.frontends.compacted_topics().chain([OFFSETS_TOPIC]));
            let topics = topics
                .into_iter()
                .filter(|it| positions.contains(&&*it.name) == has_positions);
            let copies = stream::iter(topics.flat_map(|it| keys_of(it)))
                .map(|key| self.copy(key, previous.remove(&key).unwrap_or_default()));
            let width = 2 * ctx.settings().remote.uploads_max * state.brokers().count().max(1);
            partitions.extend(
                copies
                    .buffer_unordered(width)
                    .try_collect::<Vec<_>>()
                    .await?,
            );
        }
        self.confirm_controller().await?;
        let state = ctx.metadata.state();
        partitions.retain(|(key, _)| state.partition_by_id(*key).is_some());
        partitions.sort_by_key(|(key, _)| *key);
        let topic_count = state.topics().filter(|it| !it.internal).count() as u64;
        let stored_len = partitions
            .iter()
            .map(|(_, it)| it.tiered.stored_len() + it.log.stored_len())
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
                    .open()?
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
        let store = self.backups.store.open()?;
        let Some(id) = store
            .newest_backup_id()
            .await?
            .filter(|_| !self.running.is_full)
        else {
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

    /// Extends `copy` to a new cut, on whichever broker leads the partition.
    async fn copy(
        &self,
        partition: TopicIdPartition,
        mut copy: LogCopy,
    ) -> Result<(TopicIdPartition, LogCopy), Stop> {
        let (progress, cut) = (&self.backups.progress, Cell::new(None));
        loop {
            let step = async || {
                let state = self.ctx.metadata.state();
                let Some(leader_epoch) = state.partition_by_id(partition).map(|it| it.leader_epoch)
                else {
                    return Ok(None);
                };
                let known = cut
                    .get()
                    .filter(|(epoch, _)| *epoch == leader_epoch)
                    .map(|(_, it)| it);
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
                    .inspect(|it| cut.set(Some((leader_epoch, it.cut))));
                let why = match step {
                    Ok(CopyStep {
                        cut: Cut::Pending(_),
                        ..
                    }) => "a transaction is open".to_owned(),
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
            let Some(step) = self.retry(step).await? else {
                break;
            };
            progress.lock().uploaded_len += step.uploaded_len;
            copy = step.copy;
            if step.is_done {
                break;
            }
        }
        self.check_tier(partition, &copy.tiered).await?;
        progress.lock().partitions_done += 1;
        Ok((partition, copy))
    }

    /// Fails if the manifest of `tier` is missing or, for a full backup, any of its objects. Otherwise
    /// backups that cannot be restored would replace those that can.
    async fn check_tier(&self, key: TopicIdPartition, tier: &RemoteLog) -> Result<(), Stop> {
        let Some(root) = tier.root else { return Ok(()) };
        let find = async || {
            let store = self.backups.store.open()?;
            if !self.running.is_full {
                return match store.manifest(key, root).await {
                    Err(error) if error.kind == ObjectErrorKind::NotFound => Ok(Some(root)),
                    read => Ok(read.map(|_| None)?),
                };
            }
            let names = BTreeSet::from_iter(store.names(key).await?);
            let mut missing = None;
            store
                .extents(key, tier.root, |it| {
                    let exists = names.contains(&it.object);
                    if !exists && it.end > tier.start {
                        missing = Some(*it);
                    }
                    exists
                })
                .await?;
            Ok(missing)
        };
        let Some(missing) = self.retry(find).await? else {
            return Ok(());
        };
        Err(Stop::Failed(format!(
            "the tiered object {} is missing. Put back a copy, or delete the records of {} before offset {} with \
             `highwater topic delete-records`",
            ObjectId(key, missing.object).path(),
            self.ctx.metadata.state().partition_name(key),
            missing.end
        )))
    }

    async fn call_leader(&self, request: CopyPartition) -> Result<CopyStep, PeerRejection> {
        let (ctx, key, epoch) = (self.ctx, request.partition, request.leader_epoch);
        let leader = || {
            ctx.metadata
                .state()
                .partition_by_id(key)
                .filter(|it| it.leader_epoch == epoch)?
                .leader
        };
        let to = leader().ok_or_else(|| PeerRejection::unavailable("it has no leader"))?;
        let mut response = Box::pin(async {
            match ctx.peers.as_ref().filter(|_| to != ctx.metadata.broker()) {
                Some(peers) => peers
                    .call(to, request, STEP_TIMEOUT)
                    .await
                    .map_err(PeerRejection::unavailable)?,
                None => ctx.call_local(request).await,
            }
        });
        while leader() == Some(to) && self.is_current() {
            if let Some(response) = timeout(&ctx.runtime, RETRY_BACKOFF, &mut response).await {
                return response;
            }
        }
        Err(PeerRejection::unavailable("its leader has changed"))
    }

    /// Repeats `step` until it succeeds, and shows its error meanwhile.
    async fn retry<T>(&self, step: impl AsyncFn() -> Result<T, RemoteError>) -> Result<T, Stop> {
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
                        .take_if(|it| Some(&*it) == shown.as_ref());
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
            runtime.sleep(RETRY_BACKOFF).await;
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

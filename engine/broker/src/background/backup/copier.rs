//! A leader's part of a backup: cuts its partition, and extends the copy by one chunk.
//!
//! Continuing the previous step, the previous leader's work and the previous backup are the same case.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_log::Log;
use highwater_partition::{CleaningPause, OffsetError, Partition};
use highwater_protocol_peer::{CopyPartition, CopyStep, Cut, PeerRejection};
use highwater_remote::LogEditor;
use highwater_replication::state_after_repair;
use highwater_runtime::Lock;
use highwater_runtime::task::Semaphore;
use highwater_types::{
    LeaderEpoch, LogCopy, ObjectWriter, Offset, RemoteLog, TopicIdPartition, plant,
};

use super::is_copying;
use crate::background::remote::{Activity, ChunkSource, RemoteError, RemoteStore};
use crate::base::context::BrokerContext;

pub(super) struct Copier {
    ctx: Arc<BrokerContext>,
    store: Arc<RemoteStore>,
    permits: Semaphore,
    /// The partitions that are being copied, each with the backup. The removal of a tombstone would
    /// make a copy start again.
    pauses: Lock<BTreeMap<TopicIdPartition, (u64, Vec<CleaningPause>)>>,
}

impl Copier {
    pub(super) fn new(ctx: &Arc<BrokerContext>, store: &Arc<RemoteStore>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            store: Arc::clone(store),
            permits: Semaphore::new(ctx.settings().remote.uploads_max),
            pauses: Lock::default(),
        }
    }

    /// Resumes the cleaning of the partitions that an earlier backup has not finished here.
    pub(super) fn release_idle(&self) {
        self.pauses.lock().retain(|_, (id, _)| self.is_running(*id));
    }

    fn is_running(&self, id: u64) -> bool {
        is_copying(self.ctx.metadata.state().backups(), id)
    }

    /// Handles [`CopyPartition`].
    pub(super) async fn step(&self, request: CopyPartition) -> Result<CopyStep, RemoteError> {
        let CopyPartition {
            backup,
            partition: key,
            leader_epoch: epoch,
            copy,
            cut: known,
        } = request;
        let _permit = self.permits.acquire().await;
        // A tier from before the start of the backup may refer to objects that are about to be deleted.
        if !self.is_running(backup) {
            return Err(PeerRejection::unavailable(
                "the leader's metadata does not have the backup",
            )
            .into());
        }
        let partition = self
            .ctx
            .catalog()
            .with_key(key)
            .cloned()
            .ok_or(OffsetError::NotLeader)?;
        // Before the high watermark is read, so that no pass of the cleaner relies on later records.
        let is_exact = matches!(known, Some(Cut::Now | Cut::Exactly(_)));
        let suspension = is_exact.then(|| partition.suspend_cleaning());
        let committed = partition.leader_reader(Some(epoch)).watermarks()?.offsets;
        let cut = match known.unwrap_or(Cut::Pending(committed.high_watermark)) {
            Cut::Pending(offset) if committed.last_stable >= offset => committed.high_watermark,
            Cut::Now => committed.high_watermark,
            Cut::At(offset) | Cut::Exactly(offset) => offset,
            cut @ Cut::Pending(_) => {
                return Ok(CopyStep {
                    copy,
                    cut,
                    uploaded_len: 0,
                    is_done: false,
                });
            }
        };
        let pauses = suspension.into_iter().chain([partition.pause_cleaning()]);
        self.pauses.lock().insert(key, (backup, pauses.collect()));
        plant!("backup-ignores-cleaner" => self.pauses.lock().clear());
        let is_first = !matches!(known, Some(Cut::At(_) | Cut::Exactly(_)));
        let (old_root, mut copy) = (
            copy.log.root,
            self.resume(&partition, copy, epoch, is_first)?,
        );
        let mut uploaded_len = 0;
        let (response_cut, end) = if is_exact {
            (Cut::Exactly(cut), cut)
        } else {
            (Cut::At(cut), committed.high_watermark)
        };
        if known == Some(Cut::Now) {
            return Ok(CopyStep {
                copy,
                cut: response_cut,
                uploaded_len,
                is_done: false,
            });
        }
        let has_deleted_chunks = copy
            .log
            .oldest
            .is_some_and(|oldest| oldest.end <= copy.log.start);
        let extend = async {
            if !is_complete(&copy, cut) || has_deleted_chunks {
                let end = end.max(copy.compaction.end().min(committed.high_watermark));
                return self.extend(&partition, backup, &mut copy, end).await;
            }
            Ok(0)
        };
        match extend.await {
            // The previous backup is damaged, so the next step copies the partition again.
            Err(RemoteError::Store(error)) if old_root.is_some() && error.is_damage() => {
                self.store.report(Activity::Backup, error);
                copy = LogCopy::default();
            }
            Err(error @ RemoteError::Store(_)) => {
                self.store.report(Activity::Backup, &error);
                return Err(error);
            }
            extended => uploaded_len = extended?,
        }
        let is_done = is_complete(&copy, cut);
        if is_done {
            self.pauses.lock().remove(&key);
        }
        partition.leader_reader(Some(epoch)).check_epoch()?;
        Ok(CopyStep {
            copy,
            cut: response_cut,
            uploaded_len,
            is_done,
        })
    }

    /// The part of `copy` that this leader can continue, which may be nothing. The first step drops
    /// what was deleted or tiered since the previous backup; later ones keep what they have copied.
    fn resume(
        &self,
        partition: &Partition,
        mut copy: LogCopy,
        epoch: LeaderEpoch,
        is_first: bool,
    ) -> Result<LogCopy, RemoteError> {
        let (start, compaction, is_valid) = partition.with_log(|log| {
            (
                log.start(),
                log.pending_compaction(),
                can_continue(&copy, log, epoch),
            )
        });
        let is_recompacted = copy.compaction != compaction;
        copy.leader_epoch = epoch;
        if is_valid && !is_first {
            return Ok(copy);
        }
        let tier = self
            .ctx
            .metadata
            .state()
            .tier(partition.key())
            .map(|tier| tier.log.clone());
        copy.tiered = tier.filter(|log| !log.is_empty()).unwrap_or_default();
        if !copy.tiered.is_empty() && copy.tiered.end < start {
            return Err(
                PeerRejection::unavailable("its tier does not reach the local log yet").into(),
            );
        }
        let start = start.max(copy.tiered.end);
        if !is_valid || is_recompacted || copy.log.start > start {
            (copy.log, copy.compaction) = (RemoteLog::default(), compaction);
        } else {
            self.ctx.runtime.mark("backup.incremental");
        }
        copy.log.advance_start(start);
        Ok(copy)
    }

    /// Adds at most one chunk of the records before `end` to `copy`, and returns its length.
    async fn extend(
        &self,
        partition: &Arc<Partition>,
        backup: u64,
        copy: &mut LogCopy,
        end: Offset,
    ) -> Result<u64, RemoteError> {
        let (runtime, from) = (&self.ctx.runtime, copy.log.end);
        // A sole replica that loses unsynced records may reuse their offsets in the same epoch.
        partition
            .await_synced(end)
            .await
            .map_err(PeerRejection::unavailable)?;
        let store = self.store.writable(self.store.backup_role()).await?;
        let mut editor = LogEditor::open(
            &store,
            partition.key(),
            ObjectWriter::Backup(backup),
            copy.log.clone(),
        )
        .await?;
        let chunk = ChunkSource {
            runtime,
            partition,
            epoch: copy.leader_epoch,
        }
        .build(from..end, false)
        .await?;
        // The cleaner may have removed records in favour of later ones, which the copy then needs too.
        let Some(compaction) = state_after_repair(
            copy.compaction,
            from,
            partition.with_log(Log::pending_compaction),
        ) else {
            runtime.mark("backup.missed-tombstones");
            *copy = LogCopy::default();
            return Ok(0);
        };
        let chunk = chunk.map(|chunk| chunk.finish(editor.new_chunk_id(), &[], runtime.wall_ms()));
        let len = chunk.as_ref().map_or(0, |chunk| chunk.extent.stored_len);
        match chunk {
            Some(chunk) => editor.append(chunk).await?,
            None if from < compaction.end().max(end) => {
                return Err(
                    PeerRejection::unavailable("its next batch is not committed yet").into(),
                );
            }
            None => {}
        }
        (copy.log, copy.compaction) = (editor.finish().await?, compaction);
        self.store.counters.uploaded_bytes.add(len);
        runtime.mark("backup.uploaded");
        Ok(len)
    }
}

/// Whether the leader of `epoch` has the records after `copy`. Offset and epoch identify a record,
/// but replicas are compacted differently.
fn can_continue(copy: &LogCopy, log: &Log, epoch: LeaderEpoch) -> bool {
    let end = copy.log.end;
    let has_last_record = || log.epochs().epoch_at(Offset(end.0 - 1)) == copy.log.last_epoch();
    let is_compacted = copy
        .compaction
        .basis
        .or(log.pending_compaction().basis)
        .is_some();
    !copy.log.is_empty()
        && (log.start()..=log.end()).contains(&end)
        && (copy.leader_epoch == epoch || !is_compacted && has_last_record())
}

fn is_complete(copy: &LogCopy, cut: Offset) -> bool {
    plant!("backup-ignores-cleaner" => return copy.log.end >= cut);
    copy.log.end >= cut.max(copy.compaction.end())
}

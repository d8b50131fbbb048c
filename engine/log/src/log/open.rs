//! Opening a log: lists its directory, loads and recovers the segments, and rebuilds the derived
//! state.

use highwater_runtime::{Kv, Runtime};
use highwater_types::{Offset, SegmentNo, TopicPartition};

use super::Log;
use super::meta_file::MetaFile;
use super::recover::Recovery;
use super::segment_loader::SegmentLoader;
use super::sync_progress::SyncPoint;
use super::unsynced_acks::UnsyncedAcksFile;
use crate::checkpoint::LogCheckpoint;
use crate::config::OpenOptions;
use crate::error::LogError;
use crate::partition_dir::Files;
use crate::report::RecoveryReport;
use crate::segments::Segments;

/// Startup.
impl Log {
    /// Opens and recovers a log. Synced records are kept; unsynced batches are kept up to the first
    /// torn or corrupt one. Recovery's changes are not durable yet: run [`Log::begin_sync`] before
    /// acknowledging anything above [`Log::synced`].
    ///
    /// # Errors
    /// [`LogError::Disk`] with `NotFound` if the directory does not exist: create the log. After
    /// any other error the partition stays offline; see [`LogError`].
    pub fn open(
        rt: &Runtime,
        kv: Option<&Kv>,
        name: &TopicPartition,
        options: OpenOptions,
        now_ms: i64,
    ) -> Result<(Self, RecoveryReport), LogError> {
        let OpenOptions {
            topic_id,
            config,
            clean,
            checkpoint,
            page_cache_trusted,
        } = options;
        let mut log = Self::without_segments(rt, kv, name, topic_id, config);
        let mut report = RecoveryReport::default();
        let mut files = Files::of(&log.local.dir.disk.list(&log.local.dir.path)?);
        for name in &files.temporaries {
            // A failed removal is harmless; the next startup retries.
            log.local
                .dir
                .try_remove(&format!("{}/{name}", log.local.dir.path));
        }
        let meta =
            log.local
                .dir
                .read_meta(&files, &log.local.config.packing.blocks, &mut report)?;
        if files.meta {
            log.meta = MetaFile::found(meta.as_ref());
        }
        if files.unsynced_acks {
            log.unsynced_acks = UnsyncedAcksFile::Durable;
        }
        let next_no = files
            .next_segment()
            .max(meta.as_ref().map_or(SegmentNo(0), |meta| meta.next_segment))
            .max(checkpoint.map_or(SegmentNo(0), |checkpoint| checkpoint.next_segment));
        log.local.segments.skip_to(next_no);
        // After a reset to a lower offset, an older checkpoint's log start offset is too high.
        log.local.start = match (&meta, checkpoint) {
            (None, Some(checkpoint)) => checkpoint.log_start,
            _ => log.meta.durable_start(),
        };
        let mut loader = SegmentLoader {
            local: &mut log.local,
            dirty: &mut log.dirty,
            removals: &mut log.removals,
        };
        loader.load_segments(&files, checkpoint.as_ref(), meta.as_ref(), &mut report)?;

        let mut recovery = Recovery::new(checkpoint, page_cache_trusted, now_ms, report);

        if clean && ends_at_clean_checkpoint(&log.local.segments, checkpoint.as_ref()) {
            recovery.report.clean = true;
            recovery.snapshots_synced = Offset::MAX;
            let checkpoint = checkpoint.expect("a clean log has a checkpoint");
            log.local.restore_from_checkpoint(&checkpoint, now_ms);
            log.sync.start_at(SyncPoint::of_checkpoint(&checkpoint));
        } else {
            if let Some(checkpoint) = checkpoint {
                log.sync.pin_checkpoint(checkpoint);
            }
            log.recover(&files, &mut recovery)?;
        }
        if log.end() < log.local.start {
            // The log ends before its start offset: reset it to an empty log there.
            log.reset_segments(log.local.segments.next_no(), log.local.start, now_ms)?;
        }
        log.epochs = recovery.load_epochs(meta.as_ref(), &log.local);
        log.load_compaction(meta.as_ref(), &mut files, recovery.report.clean);
        log.load_producers(&files, &mut recovery)?;
        log.replay(&mut recovery)?;
        if meta.is_none() && log.compaction.state.basis.is_some() {
            // The epochs were unknown until the replay.
            log.compaction.state.basis = Some(log.epochs.epoch_end_at(log.compaction.state.end()));
        }
        log.restore_log_start(&mut recovery);
        log.local.estimate_compression();
        for segment in log.local.segments.sealed_mut() {
            segment.cache_mut().file = None;
        }
        if recovery.report.no_space {
            log.sync.mark_tail_unverified();
        }
        log.check_structure();
        let report = recovery.report;
        let marks = [
            ("log.tail-truncated", report.truncated_bytes > 0),
            ("log.tail-rewritten", report.rewritten_bytes > 0),
            ("log.awaits-space", report.no_space),
        ];
        for (event, _) in marks.iter().filter(|(_, happened)| *happened) {
            rt.mark(event);
        }
        Ok((log, report))
    }

    /// Accepts the loss of the head of the log, because this replica is now the leader or the
    /// leader's log starts no earlier. `partition.meta` then gets the current log start offset.
    pub fn accept_head_loss(&mut self) {
        self.meta.accept_head_loss();
    }

    /// Carries over in-memory state from `failed`, the instance of this log before it was reopened.
    /// Truncated records can still reappear until a sync job succeeds, and producers' in-flight
    /// batches can still arrive.
    pub fn inherit_from(&mut self, failed: &Self) {
        if failed.sync.blocks_appends() {
            self.sync.block_appends();
        }
        self.producers.inherit_from(&failed.producers);
    }

    /// Advances the log start offset to the start of the first segment if earlier records were
    /// lost.
    fn restore_log_start(&mut self, recovery: &mut Recovery) {
        let first = self.local.segments[0].start;
        if self.local.start < first {
            // If `recover` has reported a lost tail, it moves to `missing_tail`.
            recovery.report.missing_tail =
                recovery.report.missing.replace((self.local.start, first));
            self.meta.on_head_loss(self.local.start, first);
            self.local.start = first;
        }
        self.epochs.truncate_start(self.local.start);
        if !recovery.report.clean {
            // The previous run may have ended before the rename of `partition.meta` was durable.
            // Only the checkpoint's log start offset is known to be durable.
            let durable_start = recovery
                .checkpoint
                .map_or(Offset::ZERO, |checkpoint| checkpoint.log_start);
            self.meta.limit_durable_start(durable_start);
        }
        self.meta
            .mark_dirty_if(self.local.start != self.meta.durable_start());
    }
}

/// Whether the last segment ends exactly at the checkpoint of a clean shutdown.
fn ends_at_clean_checkpoint(segments: &Segments, checkpoint: Option<&LogCheckpoint>) -> bool {
    let (Some(last), Some(checkpoint)) = (segments.last(), checkpoint) else {
        return false;
    };
    let has_same_end = last.no == checkpoint.segment && last.len == checkpoint.position;
    checkpoint.clean && has_same_end && last.broken.is_none() && last.packed.is_none()
}

//! The log's compaction state, and how followers, truncation and readers deal with it (ADR 23).

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use highwater_record::{BatchEdit, BatchHead, BatchRewriter, StoredBatch, write_placeholder};
use highwater_types::{CompactionState, Offset, Position};

use super::Log;
use super::meta_file::MetaFile;
use crate::cleaner::FirstTombstone;
use crate::error::ReadError;
use crate::meta::PartitionMeta;
use crate::partition_dir::Files;
use crate::producer_state::ALL_FORGOTTEN;

/// The compaction state of a log.
///
/// Only valid states are set, and `in_flight` is `None` unless a sync job is in progress.
#[derive(Debug)]
pub(super) struct Compaction {
    /// The state that the next sync job writes to `partition.meta`.
    pub(super) state: CompactionState,
    /// The state that is known to be durable; `None` after a crash until the first sync job.
    pub(super) published: Option<CompactionState>,
    /// The state that the sync job in progress writes, if any.
    pub(super) in_flight: Option<CompactionState>,
    /// The last offset and delete horizon of the first batch with a tombstone or marker below
    /// `state.clean`. A pass is due when that may be removed.
    pub(super) first_tombstone: Option<FirstTombstone>,
    /// Replaced whenever a pass in progress becomes invalid.
    pub(super) version: Arc<()>,
}

impl Default for Compaction {
    fn default() -> Self {
        Self {
            state: CompactionState::default(),
            published: Some(CompactionState::default()),
            in_flight: None,
            first_tombstone: None,
            version: Arc::default(),
        }
    }
}

impl Compaction {
    /// The state, with `clean` and `purged` limited to what is durable.
    pub(super) fn durable(&self) -> CompactionState {
        let Compaction {
            state, published, ..
        } = *self;
        let clean = published.map_or(state.clean, |published| published.clean.min(state.clean));
        CompactionState {
            clean,
            // Only an empty follower raises both at once, and it appends nothing before the fsync.
            purged: state.purged.min(clean),
            ..state
        }
    }

    /// Changes the state, for the next sync job to write. Returns whether `state` is durable already.
    pub(super) fn set(&mut self, state: CompactionState, meta: &mut MetaFile) -> bool {
        assert!(state.is_valid(), "invalid compaction state {state:?}");
        if state.clean < self.state.clean {
            self.invalidate_passes();
        }
        if state != self.state {
            self.state = state;
            meta.mark_dirty();
        }
        // A sync job in progress may be writing another state.
        self.published == Some(state) && self.in_flight.is_none_or(|in_flight| in_flight == state)
    }

    /// Makes the cleaner passes in progress fail with `CleanError::Changed`.
    pub(super) fn invalidate_passes(&mut self) {
        self.version = Arc::default();
    }

    /// Whether `partition.meta` may claim that more of the log is clean than is.
    pub(super) fn is_overstated(&self) -> bool {
        self.published
            .is_none_or(|published| published.clean > self.state.clean)
    }
}

/// The offsets that bound a [`Log::resolved_read`].
#[derive(Clone, Copy, Debug)]
pub struct ResolveLimits {
    /// The reader may not know the outcome of the transactions below this offset.
    pub resolve_below: Offset,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub committed: Offset,
}

/// The compaction state.
impl Log {
    /// What compaction has done to this log. `clean` counts only once it is durable.
    #[must_use]
    pub fn compaction(&self) -> CompactionState {
        self.compaction.durable()
    }

    /// Whether the topic is compacted or the log holds compacted batches. Its segments may then
    /// differ from those of other replicas.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        self.local.config.compaction.is_some() || self.compaction.state.basis.is_some()
    }

    /// Whether the log has neither batches nor open transactions.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.producers.transactions.first_open().is_none()
            && self.local.segments.iter().all(|segment| segment.is_empty())
    }

    /// The compaction state including changes that are not durable yet.
    #[must_use]
    pub fn pending_compaction(&self) -> CompactionState {
        self.compaction.state
    }

    /// Changes the compaction state ahead of batches from another replica. Returns whether it is
    /// durable; if not, run a sync job and call this again before storing the batches.
    ///
    /// # Panics
    /// If `state` is not valid.
    pub fn adopt_compaction(&mut self, state: CompactionState) -> bool {
        if state.end() > self.end() {
            // The batches of expired producers have lost their producer fields.
            self.producers.allow_unknown_up_to(ALL_FORGOTTEN);
        }
        if state.clean > self.compaction.state.clean {
            // The inherited range may have tombstones, which only a pass can find.
            self.compaction.first_tombstone = Some(FirstTombstone {
                offset: Offset::ZERO,
                delete_horizon: 0,
            });
        }
        self.compaction.set(state, &mut self.meta)
    }

    /// Limits the compaction state to the records below `end`, after later ones were lost or
    /// discarded. New records must wait until that is durable, or a crash would declare them clean.
    pub(super) fn clamp_compaction(&mut self, end: Offset) {
        let state = self.compaction.state;
        if state.end() <= end {
            return;
        }
        self.compaction
            .first_tombstone
            .take_if(|first| first.offset >= end);
        let clamped = CompactionState {
            clean: state.clean.min(end),
            purged: state.purged.min(end),
            basis: (end > Offset::ZERO).then(|| self.epochs.epoch_end_at(end)),
            ..state
        };
        self.compaction.set(clamped, &mut self.meta);
        self.sync.block_appends();
        self.sync.invalidate_job();
    }

    /// Restores the compaction state from `meta`, after the segments were loaded.
    pub(super) fn load_compaction(
        &mut self,
        meta: Option<&PartitionMeta>,
        files: &mut Files,
        is_clean: bool,
    ) {
        let rewritten = self
            .local
            .segments
            .iter()
            .rposition(|segment| segment.generation > 0);
        if let Some(meta) = meta {
            self.compaction.state = meta.compaction;
            self.compaction.first_tombstone = meta.first_tombstone;
        } else if let Some(next) = rewritten.and_then(|at| self.local.segments.get(at + 1)) {
            // The whole log counts as dirty again. Older snapshots may list aborted transactions
            // whose markers were removed, which would hide later committed records.
            let end = next.start;
            self.compaction.state.basis = Some(self.epochs.epoch_end_at(end));
            for offset in files.snapshots.extract_if(.., |offset| *offset <= end) {
                self.local
                    .dir
                    .try_remove(&self.local.dir.snapshot_path(offset));
            }
        }
        self.compaction.published = Some(self.compaction.state);
        if self.compaction.state.basis.is_some() && (!is_clean || meta.is_none()) {
            // The renames of `partition.meta` and of a swapped segment may not be durable.
            self.compaction.published = None;
            self.meta.mark_dirty();
            self.dirty.mark_dir();
        }
    }

    /// Returns the offset at which a read from `from` finds a record or marker, if compaction or
    /// a link has left a gap up to there. If none is left below `limit`, returns an offset in the last batch,
    /// so that the reader still reaches `limit`. Some clients never advance past a response that has
    /// only empty batches.
    #[must_use]
    pub fn skip_removed(&self, mut from: Offset, limit: Offset) -> Offset {
        // The read that follows reports any error.
        while let Ok(found) = self.local.seek(self.local.segments.containing(from), from) {
            if found.head.end_offset() >= limit
                || found.has_frame_from(from, self.local.dir.crc_seed)
            {
                break;
            }
            from = found.head.end_offset();
        }
        from
    }

    /// If the leader's `bytes` start with a placeholder that this log ends in, returns them with the
    /// placeholder cut to start at the log end offset.
    pub(super) fn trim_leading_placeholder(&self, bytes: &[u8]) -> Option<BytesMut> {
        if self.compaction.state.end() <= self.end() || self.local.start == self.end() {
            return None;
        }
        let head = BatchHead::parse(bytes, Position(0), self.local.dir.crc_seed).ok()??;
        let (end, epoch) = (self.end(), head.facts.leader_epoch);
        if !head.is_gap() || end <= head.base_offset() || end >= head.end_offset() {
            return None;
        }
        let mut trimmed = BytesMut::with_capacity(bytes.len());
        write_placeholder(
            self.local.dir.crc_seed,
            end..head.end_offset(),
            epoch,
            None,
            &mut trimmed,
        );
        trimmed.extend_from_slice(bytes.get(head.len()..)?);
        Some(trimmed)
    }

    /// Like [`Log::repair_read`], for a replica that may not know the outcome of the transactions
    /// below `resolve_below`: there, aborted batches become placeholders and committed ones lose
    /// their transactional flag. Batches beyond `stable`, the last stable offset, are returned
    /// unchanged, but only once the high watermark `committed` has reached `resolve_below`. So the
    /// result may be empty. Also returns the compaction state of the result.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn resolved_read(
        &self,
        from: Offset,
        limits: ResolveLimits,
        max_bytes: usize,
    ) -> Result<(Bytes, CompactionState), ReadError> {
        let ResolveLimits {
            resolve_below,
            stable,
            committed,
        } = limits;
        let bytes = self.repair_read(from, max_bytes)?;
        let (mut state, mut rest) = (self.compaction.durable(), &bytes[..]);
        let (mut out, mut rewriter) = (BytesMut::new(), BatchRewriter::default());
        while let Ok(Some(batch)) = StoredBatch::parse(rest, Position(0), self.local.dir.crc_seed) {
            rest = &rest[batch.bytes.len()..];
            let (base, end) = (batch.head.base_offset(), batch.head.end_offset());
            let producer = batch.head.facts.transactional_producer();
            // No replica can have resolved this batch with the markers below `resolve_below`. Waiting
            // could deadlock: a coordinator writes no marker until it has loaded the corrupt segment.
            let is_unresolved = end > stable && committed >= resolve_below;
            let Some(producer) = producer.filter(|_| base < resolve_below && !is_unresolved) else {
                out.extend_from_slice(batch.bytes);
                continue;
            };
            if end > stable {
                break;
            }
            let aborted = self.aborted_transactions(base, end)?;
            let is_aborted = aborted
                .iter()
                .any(|transaction| transaction.producer == producer.id);
            let survivors: Vec<_> = batch.frames().flatten().filter(|_| !is_aborted).collect();
            let edit = BatchEdit {
                is_committed: true,
                ..BatchEdit::unchanged(&batch.head.facts)
            };
            rewriter.write(&batch, &survivors, edit, &mut out);
            state.extend_basis(Some(self.epochs.epoch_end_at(committed)));
        }
        Ok((out.freeze(), state))
    }
}

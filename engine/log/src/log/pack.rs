//! The steps of packing that need the log: choosing a segment, and swapping the packed file in. The
//! rest is in `crate::packed`.
//!
//! ```text
//!  3.msg (plain)  --write, fsync-->  3.packed  --rename-->  3.msg (packed)
//! ```
//! Both files are durable and have the same content, so it does not matter which of them has the
//! name after a crash. Startup removes the temporary file.

use std::sync::Arc;

use highwater_record::BatchFacts;
use highwater_runtime::DiskErrorKind;
use highwater_types::{Knob, Offset};

use super::{Log, TempFile};
use crate::cleaner::{CleanError, SegmentId};
use crate::config::SegmentCompression;
use crate::packed::{self, Goal, PackInput, PackedSegment, SegmentFile, SegmentPacker};
use crate::scan::BatchScanner;
use crate::segment::{FIRST_BATCH_AT, Segment};

/// The plain size of a block, unless one batch is larger. Smaller blocks compress worse than the
/// large batches of librdkafka's producers.
const BLOCK_BYTES: Knob<u64> = Knob::new("log.pack.block.bytes", 512 << 10);

/// A segment that will be packed rolls at this size, or at the size of the log divided by
/// `ROLL_DIVISOR` if that is more. The plain active segment thus stays a small part of the log, while
/// the number of segments grows only with the logarithm of its size, until `segment.bytes` applies.
const ROLL_BYTES_MIN: Knob<u64> = Knob::new("log.pack.roll.bytes", 8 << 20);
const ROLL_DIVISOR: u64 = 8;
/// After `segment.compression.delay.ms`, it already rolls at that size divided by this.
const LATE_ROLL_DIVISOR: u64 = 4;

impl Log {
    /// Whether a sealed segment that ends at or below `committed` is due for packing.
    #[must_use]
    pub fn has_segment_to_pack(&self, committed: Offset, now_ms: i64) -> bool {
        self.segment_to_pack(committed, now_ms).is_some()
    }

    /// Whether this process has written a segment that ends at or below `end` and is due for packing, at
    /// the latest after its fsync. While space is short, older segments count too.
    #[must_use]
    pub fn has_packing_backlog(&self, end: Offset, now_ms: i64) -> bool {
        let counts_all = self.config.packing.is_space_short;
        self.due_for_packing(end, now_ms)
            .any(|it| it.is_backlog || counts_all)
    }

    /// The plain bytes of the active segment and of those that this process has written, as far as they
    /// will be packed.
    #[must_use]
    pub fn packing_backlog_bytes(&self) -> u64 {
        let backlog = self
            .segments
            .iter()
            .filter(|it| (it.is_backlog || it.no == self.last().no) && !it.is_empty());
        backlog
            .filter(|it| self.awaits_packing(it))
            .map(|it| it.len)
            .sum()
    }

    /// The largest file that packing or compaction may write, also if space gets short.
    #[must_use]
    pub fn pass_bytes_max(&self) -> u64 {
        let is_compacted = self.config.compaction.is_some();
        let rewritten = self
            .segments
            .iter()
            .filter(|it| is_compacted || self.may_shrink(it));
        rewritten.map(|it| it.len).max().unwrap_or(0)
    }

    /// Whether `segment` is plain, and packing it is allowed and not known to be futile.
    pub(super) fn may_shrink(&self, segment: &Segment) -> bool {
        let packing = &self.config.packing;
        let was_tried = packing.is_space_short || segment.size.packed_estimate.is_some();
        packing.compression != SegmentCompression::None
            && segment.packed.is_none()
            && segment.broken.is_none()
            && !(segment.stays_plain && was_tried)
    }

    /// Starts packing a segment that is due, if any: the oldest of the backlog, or else the oldest. At
    /// most one packing per log may be in progress.
    ///
    /// # Errors
    /// [`CleanError::Read`].
    pub fn begin_packing(
        &mut self,
        committed: Offset,
        now_ms: i64,
    ) -> Result<Option<SegmentPacker>, CleanError> {
        let Some(segment) = self.segment_to_pack(committed, now_ms) else {
            return Ok(None);
        };
        let config = &self.config.packing;
        let must_probe = config.compression == SegmentCompression::Producer
            && !config.is_space_short
            && segment.arrived_compressed.is_none();
        let at = self.index_of_version(&segment.version)?;
        self.new_packer(at, Goal::Complete { must_probe }).map(Some)
    }

    /// Starts a pass over the segment with the index `at`, which continues its partial file.
    pub(super) fn new_packer(
        &mut self,
        at: usize,
        goal: Goal,
    ) -> Result<SegmentPacker, CleanError> {
        let output = self.segments[at].partial.take();
        let segment = &self.segments[at];
        let block_bytes = (self.config.segment_bytes / 2).min(BLOCK_BYTES.get()) as usize;
        Ok(SegmentPacker::new(
            PackInput {
                id: segment.id(),
                version: Arc::clone(&segment.version),
                file: self.healthy_file(segment)?,
                path: segment.path(&self.dir),
                seed: self.crc_seed,
            },
            block_bytes,
            self.config.packing.batch_codec,
            goal,
            output,
        ))
    }

    /// Checks that the segment of `packer` has not been truncated, repaired, compacted or deleted.
    ///
    /// # Errors
    /// [`CleanError::Changed`].
    pub fn check_packer(&self, packer: &SegmentPacker) -> Result<(), CleanError> {
        match packer.goal {
            Goal::Complete { .. } => self.unchanged(packer.id, &packer.version).map(drop),
            Goal::Extend { .. } => self.index_of_version(&packer.version).map(drop),
        }
    }

    /// Creates the temporary file of `packer`, unless it has one.
    ///
    /// # Errors
    /// [`CleanError::Changed`], [`CleanError::Write`].
    pub fn create_packed_file(&self, packer: &mut SegmentPacker) -> Result<(), CleanError> {
        self.check_packer(packer)?;
        if !packer.output.is_created() {
            let created = TempFile::create(&self.disk, &self.dir, packer.id.no, packed::SUFFIX);
            let (temporary, file) = created.map_err(CleanError::Write)?;
            packer.output.set_created(temporary, file);
        }
        Ok(())
    }

    /// Excludes the segment of `packer` from packing until it is repaired, the settings change or
    /// the log is reopened. A pass that only extends the partial file decides nothing.
    pub fn keep_plain(&mut self, packer: &SegmentPacker) {
        if let Goal::Complete { .. } = packer.goal
            && let Ok(at) = self.unchanged(packer.id, &packer.version)
        {
            self.segments[at].stays_plain = true;
            self.segments[at].size.packed_estimate = packer
                .estimated_len()
                .or(self.segments[at].size.packed_estimate);
        }
    }

    /// Serves `new` in place of its plain file. Readers that have that file open keep it.
    ///
    /// # Errors
    /// [`CleanError::Changed`]. After [`CleanError::Write`] the log is offline, because it is
    /// unknown which file has the name, unless the packed file was missing.
    pub fn swap_packed(&mut self, mut new: PackedSegment) -> Result<(), CleanError> {
        let at = self.unchanged(new.id, &new.version)?;
        let path = self.segments[at].path(&self.dir);
        let file = match new.temporary.rename() {
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                return Err(CleanError::Write(error));
            }
            renamed => renamed.and_then(|()| self.disk.open(&path)),
        };
        let file = file.map_err(|error| {
            self.fail(error.clone());
            CleanError::Write(error)
        })?;
        let (segment, blocks) = (&mut self.segments[at], &self.config.packing.blocks);
        segment.set_file(SegmentFile::packed(file, &path, new.id.len, blocks));
        // The block table replaces the index, and the file is opened again on demand.
        let cache = segment.cache_mut();
        cache.drop_index();
        (cache.file, cache.is_partial) = (None, false);
        self.dirty.mark_dir();
        Ok(())
    }

    /// The size at which the active segment rolls because it will be packed, if it will.
    #[must_use]
    pub fn packed_roll_bytes(&self) -> Option<u64> {
        self.will_pack_active().then(|| self.plain_bytes_max())
    }

    /// The largest plain file that a log with packed segments writes.
    pub(super) fn plain_bytes_max(&self) -> u64 {
        // Otherwise a backlog would enlarge the next segments, which every later copy writes plain.
        let settled = self.segments.iter().filter(|it| !self.awaits_packing(it));
        (settled.map(Segment::stored_len).sum::<u64>() / ROLL_DIVISOR).max(ROLL_BYTES_MIN.get())
    }

    pub(super) fn will_pack_active(&self) -> bool {
        self.awaits_packing(self.last())
    }

    /// Whether the batches of the active segment arrived compressed; `None` if that is unknown.
    pub(super) fn active_arrived_compressed(&self) -> Option<bool> {
        let active = self.last();
        let known = &active.size.batches;
        if active.unmeasured_end().is_none() || known.frames() > active.len / 4 * 3 {
            Some(known.arrived_compressed())
        } else {
            (self.active.began_compressed || known.arrived_compressed()).then_some(true)
        }
    }

    /// How long after its first append the active segment rolls because it will be packed.
    pub(super) fn packed_roll_ms(&self) -> Option<u64> {
        let len = self.last().len.saturating_mul(LATE_ROLL_DIVISOR);
        let is_large = len >= ROLL_BYTES_MIN.get() && len >= self.packed_roll_bytes()?;
        is_large.then_some(self.config.packing.delay_ms)
    }

    /// Estimates from its first batch how the active segment's batches arrived, after a restart.
    pub(super) fn probe_active_segment(&mut self) {
        let last = self.last();
        // A smaller segment would not roll early, and later appends soon outweigh it.
        if last.len < ROLL_BYTES_MIN.get() / LATE_ROLL_DIVISOR {
            return;
        }
        if let Ok(file) = self.healthy_file(last)
            && let Ok(Some((_, head))) =
                BatchScanner::new(&file, FIRST_BATCH_AT, last.len, self.crc_seed).next()
        {
            self.active.began_compressed = head.facts.attributes & BatchFacts::CODEC != 0;
        }
    }

    pub(super) fn awaits_packing(&self, segment: &Segment) -> bool {
        self.is_packed_by_settings(segment)
            || self.config.packing.is_space_short && self.may_shrink(segment)
    }

    /// Whether `segment` is plain, and will be packed however much space is free.
    pub(super) fn is_packed_by_settings(&self, segment: &Segment) -> bool {
        let is_wanted = match self.config.packing.compression {
            SegmentCompression::Producer if segment.no == self.last().no => {
                self.active_arrived_compressed() == Some(true)
            }
            SegmentCompression::Producer => segment.arrived_compressed != Some(false),
            SegmentCompression::Zstd => true,
            SegmentCompression::None => false,
        };
        is_wanted && segment.packed.is_none() && !segment.stays_plain && segment.broken.is_none()
    }

    fn due_for_packing(&self, committed: Offset, now_ms: i64) -> impl Iterator<Item = &Segment> {
        let delay_ms = i64::try_from(self.config.packing.delay_ms).unwrap_or(i64::MAX);
        let due = self.segments.windows(2).filter(move |pair| {
            let segment = &pair[0];
            self.awaits_packing(segment)
                && segment.start.max(self.start) < segment.end
                && segment.end <= committed
                && pair[1].created_ms.saturating_add(delay_ms) <= now_ms
        });
        due.map(|pair| &pair[0])
    }

    fn segment_to_pack(&self, committed: Offset, now_ms: i64) -> Option<&Segment> {
        let due = self.due_for_packing(committed, now_ms);
        due.filter(|it| self.is_settled(it))
            .min_by_key(|it| !it.is_backlog)
    }

    /// Whether `segment` and the header of the next one are durable, and no truncation is pending.
    fn is_settled(&self, segment: &Segment) -> bool {
        self.sync.is_past(segment.last_no)
            && segment.broken.is_none()
            && !self.removals.has_leftovers()
            && self.failed.is_none()
    }

    /// The index of segment `id`, if its file is still the one of `version` and may be replaced.
    fn unchanged(&self, id: SegmentId, version: &Arc<()>) -> Result<usize, CleanError> {
        let at = self.position_of(&[id])?;
        let segment = &self.segments[at];
        let is_same = Arc::ptr_eq(&segment.version, version) && self.is_settled(segment);
        is_same.then_some(at).ok_or(CleanError::Changed)
    }
}

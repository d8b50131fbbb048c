//! The steps of packing that need the log: choosing a segment, and swapping the packed file in. The
//! rest is in `crate::packed`.
//!
//! ```text
//!  3.msg (plain)  --write, fsync-->  3.packed  --rename-->  3.msg (packed)
//! ```
//! Both files are durable and have the same content, so it does not matter which of them has the
//! name after a crash. Startup removes the temporary file.

use std::sync::Arc;

use highwater_runtime::DiskErrorKind;
use highwater_types::Offset;

use super::Log;
use super::replace::TempFile;
use crate::cleaner::{CleanError, SegmentId};
use crate::config::SegmentCompression;
use crate::packed::{self, Goal, PackedSegment, SegmentFile, SegmentPacker};
use crate::segment::Segment;

/// Packing.
impl Log {
    /// Whether a sealed segment that ends at or below `committed` is due for packing.
    #[must_use]
    pub fn has_segment_to_pack(&self, committed: Offset, now_ms: i64) -> bool {
        self.segment_to_pack(committed, now_ms).is_some()
    }

    /// Starts packing a segment that is due, if any: the oldest of the backlog, or else the oldest.
    /// At most one packing per log may be in progress.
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
        let config = &self.local.config.packing;
        let must_probe = config.compression == SegmentCompression::Producer
            && !config.is_space_short
            && segment.arrived_compressed.is_none();
        let at = self.local.index_of_version(&segment.version)?;
        self.local
            .new_packer(at, Goal::Complete { must_probe })
            .map(Some)
    }

    /// Whether [`Log::begin_extending`] has work.
    #[must_use]
    pub fn has_partial_file_to_extend(&self, committed: Offset) -> bool {
        self.local.packing().segment_to_extend(committed).is_some()
    }

    /// Starts a pass that adds the batches below `committed` to the partial file of the oldest
    /// segment that lacks some. Unless it ends with [`Log::pause_packing`], that file is not
    /// extended any more. At most one pass per log may be in progress, including those of
    /// [`Log::begin_packing`].
    ///
    /// # Errors
    /// [`CleanError::Read`].
    pub fn begin_extending(
        &mut self,
        committed: Offset,
    ) -> Result<Option<SegmentPacker>, CleanError> {
        let Some(at) = self.local.packing().segment_to_extend(committed) else {
            return Ok(None);
        };
        let is_sealed = at + 1 < self.local.segments.len();
        let goal = Goal::Extend {
            committed,
            is_sealed,
        };
        self.local.new_packer(at, goal).map(Some)
    }

    /// Keeps the file of a pass that has caught up for the next one, unless its segment has changed.
    pub fn pause_packing(&mut self, packer: SegmentPacker) {
        if let Ok(at) = self.local.index_of_version(&packer.version) {
            self.local.segments[at].partial.put_back(packer.output);
        }
    }

    /// Checks that the segment of `packer` has not been truncated, repaired, compacted or deleted.
    ///
    /// # Errors
    /// [`CleanError::Changed`].
    pub fn check_packer(&self, packer: &SegmentPacker) -> Result<(), CleanError> {
        match packer.goal {
            Goal::Complete { .. } => self.index_to_replace(packer.id, &packer.version).map(drop),
            Goal::Extend { .. } => self.local.index_of_version(&packer.version).map(drop),
        }
    }

    /// Creates the temporary file of `packer`, unless it has one.
    ///
    /// # Errors
    /// [`CleanError::Changed`], [`CleanError::Write`].
    pub fn create_packed_file(&self, packer: &mut SegmentPacker) -> Result<(), CleanError> {
        self.check_packer(packer)?;
        if !packer.output.is_created() {
            let created = TempFile::create(
                &self.local.dir.disk,
                &self.local.dir.path,
                packer.id.no,
                packed::SUFFIX,
            );
            let (temporary, file) = created.map_err(CleanError::Write)?;
            packer.output.set_created(temporary, file);
        }
        Ok(())
    }

    /// Excludes the segment of `packer` from packing until it is repaired, the settings change or
    /// the log is reopened. A pass that only extends the partial file decides nothing.
    pub fn keep_plain(&mut self, packer: &SegmentPacker) {
        if let Goal::Complete { .. } = packer.goal
            && let Ok(at) = self.index_to_replace(packer.id, &packer.version)
        {
            self.local.segments[at].stays_plain = true;
            self.local.segments[at].size.packed_estimate =
                packer
                    .estimated_len()
                    .or(self.local.segments[at].size.packed_estimate);
        }
    }

    /// Serves `new` in place of its plain file. Readers that have that file open keep it.
    ///
    /// # Errors
    /// [`CleanError::Changed`]. After [`CleanError::Write`] the log is offline, because it is
    /// unknown which file has the name, unless the packed file was missing.
    pub fn swap_packed(&mut self, mut new: PackedSegment) -> Result<(), CleanError> {
        let at = self.index_to_replace(new.id, &new.version)?;
        let path = self.local.segments[at].path();
        let file = match new.temporary.rename() {
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                return Err(CleanError::Write(error));
            }
            renamed => renamed.and_then(|()| self.local.dir.disk.open(&path)),
        };
        let file = file.map_err(|error| {
            self.fail(error.clone());
            CleanError::Write(error)
        })?;
        let (segment, blocks) = (
            &mut self.local.segments[at],
            &self.local.config.packing.blocks,
        );
        segment.set_file(SegmentFile::packed(file, &path, new.id.len, blocks));
        // The block table replaces the index, and the file is opened again on demand.
        let cache = segment.cache_mut();
        cache.drop_index();
        (cache.file, cache.is_partial) = (None, false);
        self.dirty.mark_dir();
        Ok(())
    }

    fn segment_to_pack(&self, committed: Offset, now_ms: i64) -> Option<&Segment> {
        let due = self.local.packing().due_for_packing(committed, now_ms);
        due.filter(|segment| self.is_settled(segment))
            .min_by_key(|segment| !segment.is_backlog)
    }

    /// Whether `segment` and the header of the next one are durable, and no truncation is pending.
    fn is_settled(&self, segment: &Segment) -> bool {
        self.sync.is_past(segment.last_no)
            && segment.broken.is_none()
            && !self.removals.has_leftovers()
            && self.local.failed.is_none()
    }

    /// The index of segment `id`, if its file is still the one of `version` and may be replaced.
    fn index_to_replace(&self, id: SegmentId, version: &Arc<()>) -> Result<usize, CleanError> {
        let at = self.local.index_of_inputs(&[id])?;
        let segment = &self.local.segments[at];
        let is_same = Arc::ptr_eq(&segment.version, version) && self.is_settled(segment);
        is_same.then_some(at).ok_or(CleanError::Changed)
    }
}

//! Replaces sealed segments with a rewritten file, for the cleaner and for the repair of a
//! compacted log.
//!
//! ```text
//!  3.msg 4.msg 5.msg      3.msg 4.msg 5.msg       3.msg (last_no 5)           3.msg (last_no 5)
//!                write,   3.cleaned       rename  4.msg 5.msg       fsync the
//!                fsync                                              directory, remove
//! ```
//! The rename is the commit point. After a crash, startup removes a temporary file, and the files
//! that a header's `last_no` covers. The new file takes the number of the first input, because a
//! higher number would supersede all later segments.

use highwater_types::SegmentNo;

use super::Log;
use super::pending_removals::Restorable;
use crate::cleaner::{CleanError, RewrittenSegment, SegmentWriter};
use crate::packed::SegmentFile;
use crate::partition_dir::REPAIR_SUFFIX;
use crate::segment::Segment;
use crate::segment_size::SegmentSize;

/// Why sealed segments are replaced with a rewritten file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwapReason {
    /// The log cleaner has compacted them.
    Cleaning,
    /// The segment is corrupt, and the new file has the batches of another replica.
    Repair,
}

/// Swapping in rewritten segments.
impl Log {
    /// Creates the file that replaces the corrupt sealed segment `no` of a compacted log.
    ///
    /// # Errors
    /// [`CleanError::Changed`], [`CleanError::Write`].
    pub fn repair_output(&self, no: SegmentNo) -> Result<SegmentWriter, CleanError> {
        let segment = self
            .local
            .segments
            .find_sealed(no)
            .ok_or(CleanError::Changed)?;
        self.local.segment_writer(&[segment.id()], REPAIR_SUFFIX)
    }

    /// Whether [`Log::swap_segment`] may be called for `new`: its inputs and the header of the next
    /// segment are durable, and no earlier swap or truncation is pending. If not, run a sync job.
    #[must_use]
    pub fn may_swap(&self, new: &RewrittenSegment) -> bool {
        self.sync.is_past(new.header.last_no) && !self.removals.has_leftovers()
    }

    /// Serves `new` in place of its inputs. Readers that have an old file open keep it. Durable
    /// after the next sync job.
    ///
    /// # Errors
    /// [`CleanError::Changed`]. After [`CleanError::Write`] the log is offline, because it is
    /// unknown which file has the name.
    ///
    /// # Panics
    /// Unless [`Log::may_swap`].
    pub fn swap_segment(
        &mut self,
        mut new: RewrittenSegment,
        reason: SwapReason,
    ) -> Result<(), CleanError> {
        assert!(self.may_swap(&new), "the inputs of a swap are not durable");
        let (at, offsets, header) = (
            self.local.index_of_inputs(&new.inputs)?,
            new.offsets(),
            new.header,
        );
        let no = header.segment_no;
        let renamed = new.temporary.rename();
        let file = renamed.and_then(|()| self.local.dir.disk.open(&self.local.segments[at].path()));
        let file = file.map_err(|error| {
            self.fail(error.clone());
            CleanError::Write(error)
        })?;
        let file = SegmentFile::plain(file);
        let mut segment = Segment::new(
            &self.local.dir,
            no,
            offsets.start,
            header.created_ms,
            new.len,
            file,
        );
        (segment.end, segment.generation) = (offsets.end, header.generation);
        segment.last_no = header.last_no;
        segment.size = SegmentSize::complete(new.sizes);
        segment.arrived_compressed = Some(new.sizes.arrived_compressed());
        segment.is_backlog = self.local.segments[at..at + new.inputs.len()]
            .iter()
            .any(|input| input.packed.is_some());
        let max_timestamp = new.max_timestamp.max(-1);
        for input in &new.inputs {
            self.local.index_store.delete_from(input.no, 0);
        }
        for entry in new.index.entries() {
            self.local.index_store.put(no, *entry);
        }
        self.local
            .index_store
            .put_summary(no, segment.summary_tag(), max_timestamp);
        let cache = segment.cache_mut();
        (cache.index, cache.max_timestamp) = (Some(new.index), Some(max_timestamp));
        let inputs = at..at + new.inputs.len();
        for old in self.local.segments.replace(inputs, segment).iter().skip(1) {
            self.removals.add_file(old.path(), Restorable::Nothing);
        }
        self.local.store_size(at);
        self.dirty.mark_dir();
        if self.removals.has_leftovers() {
            // A sync job in progress does not cover the rename, so it must not remove the inputs.
            self.sync.invalidate_job();
        }
        if reason == SwapReason::Repair {
            self.compaction.invalidate_passes();
            self.merge_epochs(&new.epochs, no, offsets.start, offsets.end);
        }
        self.check_structure();
        Ok(())
    }
}

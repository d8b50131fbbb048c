//! Tracks the changes to a log's files, other than appends, that the next sync job must fsync.

use highwater_types::SegmentNo;

/// The directories and truncated files that are not durable. A sync job takes the whole value.
#[derive(Debug, Default)]
pub(crate) struct DirtyFiles {
    /// Segments whose files were truncated since their last fsync.
    truncated: Vec<SegmentNo>,
    /// The partition directory's entries changed since its last fsync.
    has_dir: bool,
    /// The partition directory's entry in the data directory may not be durable. Implies `has_dir`.
    has_root: bool,
}

impl DirtyFiles {
    pub(super) fn is_empty(&self) -> bool {
        self.truncated.is_empty() && !self.has_dir
    }

    pub(super) fn has_dir(&self) -> bool {
        self.has_dir
    }

    pub(super) fn has_root(&self) -> bool {
        self.has_root
    }

    pub(super) fn has_truncated(&self, no: SegmentNo) -> bool {
        self.truncated.contains(&no)
    }

    /// Records that a file in the partition directory was created, renamed or removed.
    pub(crate) fn mark_dir(&mut self) {
        self.has_dir = true;
    }

    /// Records that neither the partition directory nor its entries are known to be durable.
    pub(super) fn mark_new_dir(&mut self) {
        (self.has_dir, self.has_root) = (true, true);
    }

    pub(super) fn mark_truncated(&mut self, no: SegmentNo) {
        self.truncated.push(no);
    }

    /// Returns the changes for a new sync job. Later changes wait for the next job.
    pub(super) fn take(&mut self) -> Self {
        self.check();
        std::mem::take(self)
    }

    #[track_caller]
    fn check(&self) {
        assert!(self.has_dir || !self.has_root, "a new directory is clean");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_during_a_sync_job_waits_for_the_next_job() {
        let mut dirty = DirtyFiles::default();
        dirty.mark_new_dir();
        let first = dirty.take();
        assert!(first.has_dir() && first.has_root() && dirty.is_empty());
        dirty.mark_truncated(SegmentNo(3));
        assert!(!dirty.is_empty());
        let second = dirty.take();
        assert!(second.has_truncated(SegmentNo(3)) && !second.has_dir());
    }
}

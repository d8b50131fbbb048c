//! Drops what is cached about segments: open files, indexes, verified ranges and partial files.

use highwater_runtime::FileBackend;
use highwater_types::SegmentNo;

use super::LocalLog;
use crate::segment::read_header;
use crate::verified::VerifiedRanges;

impl LocalLog {
    /// Makes readers verify the current content of the active segment again. Called by the
    /// scheduler.
    pub fn reset_verified(&self) {
        self.segments.active().reset_verified();
    }

    /// Closes the files and drops the indexes of sealed segments that were unused since the last
    /// call. Returns their number. Called at each retention check.
    pub fn release_idle(&mut self) -> usize {
        self.segments
            .sealed_mut()
            .iter_mut()
            .map(|segment| usize::from(segment.release_idle()))
            .sum()
    }

    /// Records that segment `no` is corrupt, so that its bytes are verified before they are served.
    pub fn invalidate_segment_cache(&mut self, no: SegmentNo) {
        if let Some(segment) = self.segments.find_mut(no) {
            let cache = segment.cache_mut();
            cache.verified = VerifiedRanges::default();
            // The index may end early because of the corruption, or may predate it.
            cache.drop_index();
        }
    }

    /// Removes the partial files. Call it before the directory can get another owner.
    pub fn discard_partial_files(&mut self) {
        (self.segments.iter_mut()).for_each(|segment| segment.partial.discard());
    }

    /// Removes the partial files that will not replace their plain ones.
    pub fn discard_unwanted_partial_files(&mut self) {
        for at in 0..self.segments.len() {
            if !self.packing().awaits_packing(&self.segments[at]) {
                self.segments[at].partial.discard();
            }
        }
    }

    /// Drops all cached state of segment `no`, whose file may have been replaced. `len` is the
    /// length of its valid data, if known.
    pub(crate) fn reload_segment(&mut self, no: SegmentNo, len: Option<u64>) {
        let file = self.dir.open_segment_file(no, &self.config.packing.blocks);
        let header = file
            .as_ref()
            .map(|file| read_header(file, file.len()).ok().flatten());
        let segment = self.segments.find_mut(no);
        let segment = segment.expect("the caller checked that the segment exists");
        let mut len = len;
        let was_packed = segment.packed.is_some();
        match file.clone() {
            Ok(file) => {
                len = file.packed_len().map_or(len, |_| Some(file.len()));
                segment.set_file(file);
            }
            // A repair writes a plain file. If this is wrong, reads fail and cause a scrub.
            Err(_) => segment.packed = None,
        }
        segment.forget_content();
        segment.is_backlog |= was_packed;
        if let Some(len) = len
            && let Ok(Some(header)) = header
        {
            segment.broken = None;
            segment.created_ms = header.created_ms;
            segment.generation = header.generation;
            segment.len = len;
        }
        let cache = segment.cache_mut();
        cache.drop_index();
        (cache.file, cache.max_timestamp) = (None, None);
        cache.verified = VerifiedRanges::default();
        self.index_store.delete_from(no, 0);
    }
}

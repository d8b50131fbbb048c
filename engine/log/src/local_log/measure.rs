//! The sizes of a log's segments for `retention.bytes` (ADR 48).
//!
//! A size follows from the batches and the settings, so all replicas arrive at the same one. What is
//! not known yet counts as nothing: that can delay a deletion, but never cause one.

use std::sync::Arc;

use highwater_record::Packing;

use super::LocalLog;
use crate::cleaner::{SegmentId, SegmentReader};
use crate::packed::{BlockEncoder, CODEC};
use crate::segment::Segment;
use crate::segment_size::{SegmentSize, SizeScan, StoredSize};

impl LocalLog {
    /// Whether [`LocalLog::begin_measuring`] has work. `can_pack` is set if the packer is running,
    /// and will find the packed lengths.
    #[must_use]
    pub fn has_segment_to_measure(&self, can_pack: bool) -> bool {
        self.segments_to_measure(can_pack).next().is_some()
    }

    /// Starts the scan of the newest segment whose size retention needs, and that can be opened.
    #[must_use]
    pub fn begin_measuring(&self, can_pack: bool) -> Option<SizeScan> {
        let (segment, file) = self
            .segments_to_measure(can_pack)
            .find_map(|segment| Some((segment, segment.healthy_file().ok()?)))?;
        let unmeasured_end = segment.unmeasured_end();
        let id = SegmentId {
            end: unmeasured_end.unwrap_or(segment.end),
            ..segment.id()
        };
        Some(SizeScan {
            id,
            version: Arc::clone(&segment.version),
            reader: SegmentReader::new(file.clone(), segment.path(), id, self.dir.crc_seed),
            file,
            encoder: BlockEncoder::new(self.dir.crc_seed, self.config.packing.batch_codec, CODEC),
            store: self
                .index_store
                .reader()
                .map(|(kv, keys)| (kv, keys.size_key(id.no))),
            found: StoredSize {
                generation: id.generation,
                end: id.start,
                packed_estimate: unmeasured_end.is_none().then_some(0),
                ..StoredSize::default()
            },
        })
    }

    /// Adopts what `scan` has found, also after an error, unless its segment has changed. At most one
    /// scan per log may be in progress.
    pub fn finish_measuring(&mut self, scan: &SizeScan) {
        let active = self.segments.active().no;
        let Some(segment) = self
            .segments
            .iter_mut()
            .find(|segment| Arc::ptr_eq(&segment.version, &scan.version))
        else {
            return;
        };
        let packed_estimate = scan.found.packed_estimate.or(segment.size.packed_estimate);
        let mut batches = segment.size.batches;
        if segment.unmeasured_end().is_some() {
            batches.merge(&scan.found.batches);
        }
        segment.size = SegmentSize {
            packed_estimate,
            ..SegmentSize::complete(batches)
        };
        if segment.no != active {
            segment.arrived_compressed = Some(batches.arrived_compressed());
        }
    }

    /// See [`crate::SegmentInfo::retention_bytes`].
    pub(crate) fn retention_len(&self, segment: &Segment) -> u64 {
        let packed_len = match segment.packed {
            _ if segment.unmeasured_end().is_some() => 0,
            Some(_) => segment.stored_len(),
            None => segment.size.packed_estimate.unwrap_or(0),
        };
        segment
            .size
            .batches
            .retention_len(self.packing_of(segment), packed_len)
    }

    /// Queues the sums of the segment `at` for the index store, if they are complete.
    pub(crate) fn store_size(&mut self, at: usize) {
        let segment = &self.segments[at];
        if segment.size.batches.frames() + crate::segment::FIRST_BATCH_AT == segment.len {
            let size = StoredSize {
                generation: segment.generation,
                end: segment.end,
                batches: segment.size.batches,
                packed_estimate: None,
            };
            self.index_store.put_size(segment.no, &size);
        }
    }

    fn packing_of(&self, segment: &Segment) -> Packing {
        if segment.packed.is_some() || self.packing().is_packed_by_settings(segment) {
            Packing::Packed
        } else {
            Packing::Plain
        }
    }

    fn segments_to_measure(&self, can_pack: bool) -> impl Iterator<Item = &Segment> {
        let plain_len = || self.segments.iter().map(|segment| segment.len).sum::<u64>();
        let is_needed = self.failed.is_none()
            && self
                .config
                .measured_above_bytes
                .is_some_and(|threshold| plain_len() > threshold);
        let segments = if is_needed { &self.segments[..] } else { &[] };
        segments.iter().rev().filter(move |segment| {
            let lacks_estimate = !self.segments.is_active(segment)
                && segment.packed.is_none()
                && segment.size.packed_estimate.is_none()
                && !(can_pack && self.packing().awaits_packing(segment))
                && segment
                    .size
                    .batches
                    .needs_packed_len(self.packing_of(segment));
            segment.broken.is_none() && (segment.unmeasured_end().is_some() || lacks_estimate)
        })
    }
}

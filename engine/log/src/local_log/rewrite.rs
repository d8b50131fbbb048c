//! Starts to rewrite segments, for the log cleaner, for repair and for packing, and detects whether
//! they have changed since.

use std::sync::Arc;

use highwater_record::SegmentHeader;
use highwater_types::{Knob, SegmentNo};

use super::LocalLog;
use crate::cleaner::{CleanError, SegmentId, SegmentWriter};
use crate::log::TempFile;
use crate::packed::{Goal, PackInput, SegmentPacker};
use crate::segment::Segment;

/// The plain size of a block, unless one batch is larger. Smaller blocks compress worse than the
/// large batches of librdkafka's producers.
const BLOCK_BYTES: Knob<u64> = Knob::new("log.pack.block.bytes", 512 << 10);

impl LocalLog {
    /// Creates the temporary file with `suffix` that is to replace the sealed segments `inputs`.
    pub(crate) fn segment_writer(
        &self,
        inputs: &[SegmentId],
        suffix: &'static str,
    ) -> Result<SegmentWriter, CleanError> {
        let at = self.index_of_inputs(inputs)?;
        let (first, next) = (&self.segments[at], &self.segments[at + inputs.len()]);
        let header = SegmentHeader {
            generation: first.generation.saturating_add(1),
            last_no: SegmentNo(next.no.0 - 1),
            ..self.dir.header(first.no, first.start, first.created_ms)
        };
        TempFile::create(&self.dir.disk, &self.dir.path, first.no, suffix)
            .and_then(|(temporary, file)| {
                SegmentWriter::new(temporary, file, inputs.to_vec(), header, self.dir.crc_seed)
            })
            .map_err(CleanError::Write)
    }

    /// Starts a pass over the segment with the index `at`, which continues its partial file.
    pub(crate) fn new_packer(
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
                file: segment.healthy_file()?,
                path: segment.path(),
                seed: self.dir.crc_seed,
            },
            block_bytes,
            self.config.packing.batch_codec,
            goal,
            output,
        ))
    }

    /// The index of the segment whose content is still that of `version`, apart from appends.
    pub(crate) fn index_of_version(&self, version: &Arc<()>) -> Result<usize, CleanError> {
        let mut segments = self.segments.iter();
        let at = segments.rposition(|segment| Arc::ptr_eq(&segment.version, version));
        at.filter(|_| self.failed.is_none())
            .ok_or(CleanError::Changed)
    }

    /// The index of the first of `inputs`, if they are still consecutive sealed segments.
    pub(crate) fn index_of_inputs(&self, inputs: &[SegmentId]) -> Result<usize, CleanError> {
        let sealed = self.segments.sealed();
        let at = sealed.partition_point(|segment| segment.no < inputs[0].no);
        let found = sealed[at..].iter().take(inputs.len()).map(Segment::id);
        if found.eq(inputs.iter().copied()) && self.failed.is_none() {
            Ok(at)
        } else {
            Err(CleanError::Changed)
        }
    }
}

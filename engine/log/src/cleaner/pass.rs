//! The state of one cleaning pass, and its steps.

use std::ops::Range;
use std::sync::Arc;

use highwater_record::{BatchKind, BatchRewriter, Check};
use highwater_types::{EpochEnd, Offset, plant};

use super::filter::{Aborts, Filter};
use super::offset_map::{OffsetMap, OffsetMapConfig};
use super::{CleanError, Rules, SegmentId, SegmentReader, SegmentWriter};
use crate::AbortedTransaction;

/// One pass over a log. Created by [`crate::Log::plan_cleaning`].
pub struct CleanerPass {
    /// Identifies the version of the log that the pass was planned for.
    pub(crate) version: Arc<()>,
    /// The segments to clean, in order. Each group becomes one segment.
    pub(crate) groups: Vec<Vec<SegmentId>>,
    /// The start of the range whose keys are mapped.
    pub(crate) dirty_from: Offset,
    pub(crate) rules: Rules,
    /// The high watermark when the pass was planned.
    pub(crate) committed: EpochEnd,
    /// The end of the last mapped batch, or `committed` if the outcome of a transaction was used.
    pub(crate) basis: Option<EpochEnd>,
    map: OffsetMap,
}

/// A segment that a pass reads, with the aborted transactions in it.
pub struct PassInput {
    reader: SegmentReader,
    aborts: Aborts,
}

/// The progress of a pass in one group of segments.
pub struct GroupRewrite {
    /// The new file. Without it, the group is only probed for changes.
    pub writer: Option<SegmentWriter>,
    /// What the pass has found so far.
    pub stats: CleanerStats,
    /// Whether any batch has changed so far.
    pub has_changes: bool,
    rewriter: BatchRewriter,
    /// Set if the output is only measured: the bytes so far.
    measured_len: Option<u64>,
}

/// The counts of a pass, or of a part of it. Kafka: `CleanerStats`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanerStats {
    /// The number of application records that were read.
    pub records_before: u64,
    /// The number of those that were kept.
    pub records_after: u64,
    /// The offset after the last tombstone or marker that was removed; 0 if none was.
    pub purged: Offset,
    /// The first batch that kept a tombstone or marker.
    pub first_tombstone: Option<FirstTombstone>,
}

/// The first batch that holds a tombstone or marker. It determines when a pass can remove one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstTombstone {
    /// The last offset of the batch.
    pub offset: Offset,
    /// Its delete horizon in ms since the Unix epoch (KIP-534); 0 if it has none yet.
    pub delete_horizon: i64,
}

impl CleanerStats {
    /// Adds the counts of the next part of the pass.
    pub fn add(&mut self, next: &Self) {
        self.records_before += next.records_before;
        self.records_after += next.records_after;
        self.purged = self.purged.max(next.purged);
        self.first_tombstone = self.first_tombstone.or(next.first_tombstone);
    }
}

impl PassInput {
    pub(crate) fn new(reader: SegmentReader, aborted: Vec<AbortedTransaction>) -> Self {
        let aborts = Aborts::new(aborted);
        Self { reader, aborts }
    }
}

impl GroupRewrite {
    /// Filters the whole group without writing, to find the length of its file.
    #[must_use]
    pub fn measuring() -> Self {
        Self {
            measured_len: Some(0),
            ..Self::new(None)
        }
    }

    /// The length that [`GroupRewrite::measuring`] has found, without the placeholders for gaps.
    #[must_use]
    pub fn measured_len(&self) -> u64 {
        self.measured_len.unwrap_or(0)
    }

    /// Starts to write a group to `writer`, or to probe it.
    #[must_use]
    pub fn new(writer: Option<SegmentWriter>) -> Self {
        Self {
            writer,
            stats: CleanerStats::default(),
            has_changes: false,
            rewriter: BatchRewriter::default(),
            measured_len: None,
        }
    }
}

impl CleanerPass {
    pub(crate) fn new(
        version: Arc<()>,
        groups: Vec<Vec<SegmentId>>,
        dirty_from: Offset,
        committed: EpochEnd,
        rules: Rules,
        map_config: OffsetMapConfig,
    ) -> Self {
        let key_count = rules.end.0.saturating_sub(dirty_from.0);
        Self {
            version,
            groups,
            dirty_from,
            rules,
            committed,
            basis: None,
            map: OffsetMap::new(key_count, map_config),
        }
    }

    /// The offsets whose keys are mapped. The range shrinks if the map fills up.
    #[must_use]
    pub fn dirty(&self) -> Range<Offset> {
        self.dirty_from..self.rules.end
    }

    /// The groups of segments that start below the end of [`CleanerPass::dirty`], in order.
    #[must_use]
    pub fn groups(&self) -> Vec<Vec<SegmentId>> {
        let is_needed = |segment: &&SegmentId| segment.start < self.rules.end;
        let needed = |group: &Vec<SegmentId>| group.iter().filter(is_needed).copied().collect();
        let groups = self.groups.iter().map(needed);
        groups.filter(|group: &Vec<_>| !group.is_empty()).collect()
    }

    /// Maps the keys in the next chunk of `input`. Returns whether the segment is done.
    ///
    /// # Errors
    /// [`CleanError::Read`].
    pub fn map_step(&mut self, input: &mut PassInput) -> Result<bool, CleanError> {
        let (rules, aborts, mut reached) = (&mut self.rules, &input.aborts, Offset::ZERO);
        input.reader.read(|batch| {
            let (head, facts) = (&batch.head, &batch.head.facts);
            reached = head.end_offset();
            if reached <= self.dirty_from || head.base_offset() >= rules.end {
                return Ok(());
            }
            if facts.transactional_producer().is_some() {
                self.basis = Some(self.committed);
            } else if self.basis != Some(self.committed) {
                let (epoch, end_offset) = (facts.leader_epoch, reached);
                self.basis = Some(EpochEnd { epoch, end_offset });
            }
            let is_aborted = aborts.contains(head);
            plant!("aborted-supersedes" => let is_aborted = false);
            if facts.kind != BatchKind::Records || is_aborted {
                return Ok(());
            }
            let mut frames = batch.verified_frames();
            while let Some(frame) = frames.step(Check::Head).transpose()? {
                if let Some(key) = frame.key
                    && (self.dirty_from..rules.end).contains(&frame.offset)
                    && !self.map.insert(key, frame.offset)
                {
                    rules.end = frame.offset;
                }
            }
            Ok(())
        })?;
        Ok(input.reader.is_done() || reached >= self.rules.end)
    }

    /// Filters the next chunk of `input` into `group`. Returns whether the segment is done, or a
    /// probe has found a change.
    ///
    /// # Errors
    /// [`CleanError::Read`], [`CleanError::Write`].
    pub fn rewrite_step(
        &self,
        input: &mut PassInput,
        group: &mut GroupRewrite,
    ) -> Result<bool, CleanError> {
        let filter = Filter {
            rules: &self.rules,
            map: &self.map,
            aborts: &input.aborts,
        };
        let mut survivors = Vec::new();
        input.reader.read(|batch| {
            let edit = filter.apply(batch, &mut survivors, &mut group.stats)?;
            group.has_changes |= edit.is_some();
            if let Some(len) = &mut group.measured_len {
                let mut output = bytes::BytesMut::new();
                *len += match edit {
                    None => batch.bytes.len(),
                    Some(edit) if survivors.is_empty() && edit.producer.is_none() => 0,
                    Some(edit) => {
                        group.rewriter.write(batch, &survivors, edit, &mut output);
                        output.len()
                    }
                } as u64;
                return Ok(());
            }
            let Some(writer) = &mut group.writer else {
                return Ok(());
            };
            match edit {
                None if batch.head.is_gap() => writer.push_gap(&batch.head),
                None => writer.buffer().extend_from_slice(batch.bytes),
                Some(edit) if survivors.is_empty() && edit.producer.is_none() => {
                    writer.push_gap(&batch.head);
                }
                Some(edit) => group
                    .rewriter
                    .write(batch, &survivors, edit, writer.buffer()),
            }
            Ok(())
        })?;
        match &mut group.writer {
            Some(writer) => writer.flush()?,
            None if group.has_changes && group.measured_len.is_none() => return Ok(true),
            None => {}
        }
        Ok(input.reader.is_done())
    }
}

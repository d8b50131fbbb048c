//! Decides which segments are packed, and when (ADR 29).

use highwater_record::BatchFacts;
use highwater_types::{Knob, Offset};

use super::LocalLog;
use crate::config::SegmentCompression;
use crate::packed::PROBED_BATCHES;
use crate::scan::BatchScanner;
use crate::segment::{FIRST_BATCH_AT, Segment};

/// A segment that will be packed rolls at this size, or at the size of the log divided by
/// `ROLL_DIVISOR` if that is more. The plain active segment thus stays a small part of the log, while
/// the number of segments grows only with the logarithm of its size, until `segment.bytes` applies.
const ROLL_BYTES_MIN: Knob<u64> = Knob::new("log.pack.roll.bytes", 8 << 20);
const ROLL_DIVISOR: u64 = 8;
/// After `segment.compression.delay.ms`, it already rolls at that size divided by this.
const LATE_ROLL_DIVISOR: u64 = 4;

/// The packer extends the partial file of the active segment once this many plain bytes are new.
/// Each pass ends a block.
const EXTEND_BYTES_MIN: Knob<u64> = Knob::new("log.pack.extend.bytes", 64 << 10);

/// Which segments of a log are packed and when, by its settings and the way its batches arrived.
#[derive(Clone, Copy)]
pub struct PackingPolicy<'a> {
    local: &'a LocalLog,
}

impl LocalLog {
    /// Which segments are packed, and when.
    #[must_use]
    pub fn packing(&self) -> PackingPolicy<'_> {
        PackingPolicy { local: self }
    }

    /// Estimates from their first batches how the newest plain segments' batches arrived, after a restart.
    /// If consumers get them compressed, the packer writes the partial files again.
    pub(crate) fn estimate_compression(&mut self) {
        let active = self.segments.active();
        // A smaller segment would get no partial file, and later appends soon outweigh it.
        if active.len >= EXTEND_BYTES_MIN.get() {
            let (began_compressed, is_encoded) = self.probe(active);
            self.active.began_compressed = began_compressed;
            let active = self.segments.active_mut();
            active.partial.wanted_len = if is_encoded { active.len } else { 0 };
            if !is_encoded {
                return;
            }
        }
        // The search ends at the first segment that does not await packing, so an uncompressed log costs
        // one read.
        for at in (0..self.segments.len() - 1).rev() {
            let segment = &self.segments[at];
            if !self.packing().is_packed_by_settings(segment) || !self.probe(segment).1 {
                return;
            }
            let segment = &mut self.segments.sealed_mut()[at];
            segment.partial.wanted_len = segment.len;
        }
    }

    /// Whether the first batch of `segment` arrived compressed, and whether a block would hold one of
    /// its first batches encoded.
    fn probe(&self, segment: &Segment) -> (bool, bool) {
        let Ok(file) = segment.healthy_file() else {
            return (false, false);
        };
        let mut scanner = BatchScanner::new(&file, FIRST_BATCH_AT, segment.len, self.dir.crc_seed);
        let mut batches = std::iter::from_fn(|| Some(scanner.next().ok()??.1.facts)).peekable();
        let is_compressed = |first: &BatchFacts| first.attributes & BatchFacts::CODEC != 0;
        let began_compressed = batches.peek().is_some_and(is_compressed);
        let codec = self.config.packing.batch_codec;
        // A producer's first batches are often small.
        let mut probed = batches.take(if began_compressed { PROBED_BATCHES } else { 1 });
        (
            began_compressed,
            probed.any(|facts| codec.of(&facts).is_some()),
        )
    }
}

impl<'a> PackingPolicy<'a> {
    /// Whether this process has written a segment that ends at or below `end` and is due for
    /// packing, at the latest after its fsync. While space is short, older segments count too.
    #[must_use]
    pub fn has_backlog(self, end: Offset, now_ms: i64) -> bool {
        let counts_all = self.local.config.packing.is_space_short;
        self.due_for_packing(end, now_ms)
            .any(|segment| segment.is_backlog || counts_all)
    }

    /// The plain bytes of the active segment and of those that this process has written, as far as
    /// they will be packed.
    #[must_use]
    pub fn backlog_bytes(self) -> u64 {
        let backlog = self.local.segments.iter().filter(|segment| {
            (segment.is_backlog || self.local.segments.is_active(segment)) && !segment.is_empty()
        });
        backlog
            .filter(|segment| self.awaits_packing(segment))
            .map(|segment| segment.len)
            .sum()
    }

    /// The largest file that packing or compaction may write, also if space gets short.
    #[must_use]
    pub fn pass_bytes_max(self) -> u64 {
        let is_compacted = self.local.config.compaction.is_some();
        let rewritten = self
            .local
            .segments
            .iter()
            .filter(|segment| is_compacted || self.may_shrink(segment));
        rewritten.map(|segment| segment.len).max().unwrap_or(0)
    }

    /// The size at which the active segment rolls because it will be packed, if it will.
    #[must_use]
    pub fn roll_bytes(self) -> Option<u64> {
        self.awaits_packing(self.local.segments.active())
            .then(|| self.plain_bytes_max())
    }

    /// How long after its first append the active segment rolls because it will be packed.
    pub(crate) fn roll_ms(self) -> Option<u64> {
        let len = self
            .local
            .segments
            .active()
            .len
            .saturating_mul(LATE_ROLL_DIVISOR);
        let is_large = len >= ROLL_BYTES_MIN.get() && len >= self.roll_bytes()?;
        is_large.then_some(self.local.config.packing.delay_ms)
    }

    /// The largest plain file that a log with packed segments writes.
    pub(crate) fn plain_bytes_max(self) -> u64 {
        // Otherwise a backlog would enlarge the next segments, which every later copy writes plain.
        let settled = self
            .local
            .segments
            .iter()
            .filter(|segment| !self.awaits_packing(segment));
        (settled.map(Segment::stored_len).sum::<u64>() / ROLL_DIVISOR).max(ROLL_BYTES_MIN.get())
    }

    /// Whether `segment` is plain, and packing it is allowed and not known to be futile.
    pub(crate) fn may_shrink(self, segment: &Segment) -> bool {
        let packing = &self.local.config.packing;
        let was_tried = packing.is_space_short || segment.size.packed_estimate.is_some();
        packing.compression != SegmentCompression::None
            && segment.packed.is_none()
            && segment.broken.is_none()
            && !(segment.stays_plain && was_tried)
    }

    pub(crate) fn awaits_packing(self, segment: &Segment) -> bool {
        self.is_packed_by_settings(segment)
            || self.local.config.packing.is_space_short && self.may_shrink(segment)
    }

    /// Whether `segment` is plain, and will be packed however much space is free.
    pub(crate) fn is_packed_by_settings(self, segment: &Segment) -> bool {
        let is_wanted = match self.local.config.packing.compression {
            SegmentCompression::Producer if self.local.segments.is_active(segment) => {
                self.active_arrived_compressed() == Some(true)
            }
            SegmentCompression::Producer => segment.arrived_compressed != Some(false),
            SegmentCompression::Zstd => true,
            SegmentCompression::None => false,
        };
        is_wanted && segment.packed.is_none() && !segment.stays_plain && segment.broken.is_none()
    }

    /// Whether the batches of the active segment arrived compressed; `None` if that is unknown.
    pub(crate) fn active_arrived_compressed(self) -> Option<bool> {
        let active = self.local.segments.active();
        let known = &active.size.batches;
        if active.unmeasured_end().is_none() || known.frames() > active.len / 4 * 3 {
            Some(known.arrived_compressed())
        } else {
            (self.local.active.began_compressed || known.arrived_compressed()).then_some(true)
        }
    }

    pub(crate) fn due_for_packing(
        self,
        committed: Offset,
        now_ms: i64,
    ) -> impl Iterator<Item = &'a Segment> {
        let delay_ms = i64::try_from(self.local.config.packing.delay_ms).unwrap_or(i64::MAX);
        let due = self.local.segments.windows(2).filter(move |pair| {
            let segment = &pair[0];
            self.awaits_packing(segment)
                && segment.start.max(self.local.start) < segment.end
                && segment.end <= committed
                && pair[1].created_ms.saturating_add(delay_ms) <= now_ms
        });
        due.map(|pair| &pair[0])
    }

    pub(crate) fn segment_to_extend(self, committed: Offset) -> Option<usize> {
        let active = self.local.segments.active().no;
        let at = self.local.segments.iter().position(|segment| {
            let len_min = if segment.no == active {
                EXTEND_BYTES_MIN.get()
            } else {
                1
            };
            segment.partial.is_behind(len_min, segment.start, committed)
                && segment.end > self.local.start
                && self.is_packed_by_settings(segment)
        });
        at.filter(|_| self.local.failed.is_none())
    }
}

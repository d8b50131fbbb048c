//! Decoding and verification of stored batches.

use highwater_types::{LeaderEpoch, Offset, Position};

use crate::frame::{Expected, Head, unverified_record};
use crate::{
    BatchFacts, BatchKind, Check, Corrupt, CorruptReason, CrcSeed, Flags, FrameView, NewRecord,
};

/// The header of a stored batch, read from its first frame. Sufficient to skip to the next batch
/// without reading the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchHead {
    /// Offset of the first stored frame.
    pub first_offset: Offset,
    /// The batch header fields.
    pub facts: BatchFacts,
}

impl BatchHead {
    /// A read size that suffices for [`BatchHead::parse`] unless the first record has a large key
    /// or large headers. In that case `parse` returns `Ok(None)` and needs more input.
    pub const PROBE_BYTES: usize = 512;

    /// Parses the batch header at the start of `input` and verifies the first frame's `frame_crc`
    /// for the partition of `seed`. `input` need not contain the whole batch, nor the data of the
    /// first frame.
    ///
    /// Returns `Ok(None)` if `input` ends inside the header or starts with zeros.
    ///
    /// # Errors
    /// [`Corrupt`]: no batch of this partition starts at `at`.
    #[inline]
    pub fn parse(input: &[u8], at: Position, seed: CrcSeed) -> Result<Option<Self>, Corrupt> {
        Ok(Self::parse_with_extra(input, at, seed)?.map(|(head, _)| head))
    }

    /// Like [`BatchHead::parse`], but also returns the kind-specific data after the batch facts.
    pub(crate) fn parse_with_extra(
        input: &[u8],
        at: Position,
        seed: CrcSeed,
    ) -> Result<Option<(Self, &[u8])>, Corrupt> {
        let corrupt = |reason| Corrupt { at, reason };
        let Some(frame) = Head::decode(input, at, Some(Expected { seed, epoch: None }))? else {
            return Ok(None);
        };
        let (facts, extra) =
            BatchFacts::decode(frame.protocol_data, frame.offset).map_err(corrupt)?;
        let is_data = facts.kind == BatchKind::Records;
        let frame_len = frame.data_at + frame.data_len;
        let is_last = facts.record_count == 1;
        let fits = if is_last {
            facts.frames_len as usize == frame_len
        } else {
            facts.frames_len as usize > frame_len
        };
        let is_single = matches!(
            facts.kind,
            BatchKind::Placeholder | BatchKind::SegmentHeader
        );
        if is_data == frame.flags.has(Flags::CONTROL) || !fits || (is_single && !is_last) {
            return Err(corrupt(CorruptReason::Facts));
        }
        Ok(Some((
            Self {
                first_offset: frame.offset,
                facts,
            },
            extra,
        )))
    }

    /// Returns the offset originally assigned to the batch's first record.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        let base = self
            .first_offset
            .0
            .checked_sub(u64::from(self.facts.base_delta));
        Offset(base.expect("parse checked that the base offset is not negative"))
    }

    /// Returns the batch's last offset, whether or not a frame is still stored for it.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        self.base_offset().plus(u64::from(self.facts.last_delta))
    }

    /// Returns the offset after the batch. A segment header occupies no offset, so its end equals
    /// its start.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        match self.facts.kind {
            BatchKind::SegmentHeader => self.first_offset,
            _ => self.last_offset().plus(1),
        }
    }

    /// Returns the size of the whole stored batch in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.facts.frames_len as usize
    }

    /// Always false: a batch has at least one frame.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        false
    }
}

/// One complete stored batch, borrowing its bytes.
#[derive(Clone, Debug)]
pub struct StoredBatch<'a> {
    /// The batch header.
    pub head: BatchHead,
    /// The bytes of all frames.
    pub bytes: &'a [u8],
    /// The position of the batch in its segment.
    pub at: Position,
    /// The seed of the partition that every frame must belong to.
    pub seed: CrcSeed,
}

impl<'a> StoredBatch<'a> {
    /// Parses the batch at the start of `input`; `at` is the position of `input` in its segment.
    /// Verifies only the first frame's CRC, for the partition of `seed`; [`StoredBatch::verify`]
    /// checks the rest.
    ///
    /// Returns `Ok(None)` if `input` ends inside the batch (a torn tail) or starts with zeros.
    ///
    /// # Errors
    /// [`Corrupt`]: no batch of this partition starts at `at`.
    pub fn parse(input: &'a [u8], at: Position, seed: CrcSeed) -> Result<Option<Self>, Corrupt> {
        let Some(head) = BatchHead::parse(input, at, seed)? else {
            return Ok(None);
        };
        let Some(bytes) = input.get(..head.len()) else {
            return Ok(None);
        };
        Ok(Some(Self {
            head,
            bytes,
            at,
            seed,
        }))
    }

    /// Verifies every frame: lengths, both CRCs, increasing offsets, and consistency with the batch
    /// facts.
    ///
    /// # Errors
    /// [`Corrupt`] with the position of the first corrupt frame.
    pub fn verify(&self) -> Result<(), Corrupt> {
        let mut frames = self.verified_frames();
        while frames.next().transpose()?.is_some() {
            while frames.step_fast::<true>().is_some() {}
            while frames.step_fast::<false>().is_some() {}
        }
        Ok(())
    }

    /// Iterates over the frames, validating lengths but not CRCs.
    #[must_use]
    pub fn frames(&self) -> Frames<'a> {
        Frames {
            rest: self.bytes,
            at: self.at,
        }
    }

    /// Iterates over the records without any check but that of bounds, at which it ends. Serve them
    /// only if their encoding has the [`BatchFacts::records_crc`].
    #[inline(always)]
    pub fn unverified_records(&self) -> impl Iterator<Item = NewRecord<'a>> {
        let mut rest = self.bytes;
        std::iter::from_fn(
            #[inline(always)]
            move || {
                let (record, frame_len) = unverified_record(rest)?;
                prefetch_after(rest, frame_len);
                rest = &rest[frame_len..];
                Some(record)
            },
        )
    }

    /// Iterates over the frames, verifying each as [`StoredBatch::verify`] does. The yielded frames
    /// are safe to serve.
    #[must_use]
    pub fn verified_frames(&self) -> VerifiedFrames<'a> {
        let facts = &self.head.facts;
        VerifiedFrames {
            rest: self.bytes,
            at: self.at,
            seed: self.seed,
            epoch: facts.leader_epoch,
            last: self.head.last_offset(),
            from: self.head.first_offset,
            has_gaps: facts.has_gaps(),
            flags: 0,
            max_timestamp: facts.max_timestamp,
            left: facts.record_count,
            is_first: true,
        }
    }
}

/// Iterates over the frames of a stored batch; ends after the first error.
#[derive(Clone, Debug)]
pub struct Frames<'a> {
    /// The frames not yet yielded.
    pub(crate) rest: &'a [u8],
    /// Where `rest` starts in its segment.
    pub(crate) at: Position,
}

impl<'a> Iterator for Frames<'a> {
    type Item = Result<FrameView<'a>, Corrupt>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let lengths = Corrupt {
            at: self.at,
            reason: CorruptReason::Lengths,
        };
        let frame = FrameView::decode(self.rest, self.at).and_then(|f| f.ok_or(lengths));
        match &frame {
            Ok(frame) => {
                self.rest = &self.rest[frame.frame_len..];
                self.at = Position(self.at.0 + frame.frame_len as u64);
            }
            Err(_) => self.rest = &[],
        }
        Some(frame)
    }
}

/// Iterates over the frames of a stored batch, verifying each; ends after the first error.
#[derive(Clone, Debug)]
pub struct VerifiedFrames<'a> {
    rest: &'a [u8],
    at: Position,
    seed: CrcSeed,
    epoch: LeaderEpoch,
    last: Offset,
    /// The smallest offset that the next frame may have.
    from: Offset,
    has_gaps: bool,
    /// The first frame's batch-level flags, which all frames must share.
    flags: u16,
    max_timestamp: i64,
    /// The number of frames still expected.
    left: u32,
    is_first: bool,
}

impl<'a> VerifiedFrames<'a> {
    /// Returns the next frame, validated according to `check`. A reader that skips the frame needs
    /// no CRC check, and one that ignores the data need not verify it.
    /// In a batch with gaps, only the frame CRC proves the frame's offset.
    #[inline(always)]
    pub fn step(&mut self, check: Check) -> Option<Result<FrameView<'a>, Corrupt>> {
        if self.rest.is_empty() {
            return None;
        }
        match self.check(check) {
            Ok(frame) => {
                self.rest = &self.rest[frame.frame_len..];
                self.at = Position(self.at.0 + frame.frame_len as u64);
                self.from = Offset(frame.offset.0 + 1);
                self.left -= 1;
                self.is_first = false;
                Some(Ok(frame))
            }
            Err(reason) => {
                self.rest = &[];
                Some(Err(Corrupt {
                    at: self.at,
                    reason,
                }))
            }
        }
    }

    /// Fast path of `step(Check::All)`, for a frame that has no protocol data, follows its
    /// predecessor without a gap and is not the last. After `None`, call [`VerifiedFrames::step`].
    /// With `IS_BARE`, the frame must also have a value, a null key and no headers.
    #[inline(always)]
    pub fn step_fast<const IS_BARE: bool>(&mut self) -> Option<FrameView<'a>> {
        if self.is_first || self.left <= 1 || self.from > self.last.min(Offset::MAX) {
            return None;
        }
        let frame =
            FrameView::decode_fast::<IS_BARE>(self.rest, (self.seed, self.epoch), self.flags)?;
        let rest = &self.rest[frame.frame_len..];
        if frame.offset != self.from || frame.timestamp > self.max_timestamp || rest.is_empty() {
            return None;
        }
        prefetch_after(self.rest, frame.frame_len);
        self.rest = rest;
        self.at.0 += frame.frame_len as u64;
        self.from.0 += 1;
        self.left -= 1;
        Some(frame)
    }

    #[inline(always)]
    fn check(&mut self, check: Check) -> Result<FrameView<'a>, CorruptReason> {
        let expected = (check != Check::Lengths).then_some(Expected {
            seed: self.seed,
            epoch: (!self.is_first).then_some(self.epoch),
        });
        // The batch is complete, so a frame that extends past its end has a corrupt length.
        let frame = FrameView::decode_with(self.rest, self.at, expected, check == Check::All)
            .map_err(|corrupt| corrupt.reason)?
            .ok_or(CorruptReason::Lengths)?;
        if frame.flags.has(Flags::FIRST_OF_BATCH) != self.is_first {
            return Err(CorruptReason::BatchStart);
        }
        let is_in_place = if self.has_gaps {
            (self.from..=self.last).contains(&frame.offset)
        } else {
            frame.offset == self.from
        };
        if !is_in_place {
            return Err(CorruptReason::Offsets);
        }
        let flags = frame.flags.0 & Flags::OF_BATCH;
        if self.is_first {
            self.flags = flags;
        }
        // Exactly the last frame must end at the end of the batch.
        let is_last = self.rest.len() == frame.frame_len;
        if flags != self.flags
            || frame.timestamp > self.max_timestamp
            || is_last != (self.left == 1)
        {
            return Err(CorruptReason::Facts);
        }
        Ok(frame)
    }
}

impl<'a> Iterator for VerifiedFrames<'a> {
    type Item = Result<FrameView<'a>, Corrupt>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.step(Check::All)
    }
}

/// Asks the CPU to load `len` bytes, one page after the start of `bytes`. Its own prefetcher stops
/// at page boundaries, and a scan of the page cache would otherwise mostly wait for memory.
#[inline(always)]
fn prefetch_after(bytes: &[u8], len: usize) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T1, _mm_prefetch};
        const PAGE_BYTES: usize = 4096;
        const CACHE_LINE_BYTES: usize = 64;
        let (start, mut at) = (bytes.as_ptr().wrapping_add(PAGE_BYTES), 0);
        loop {
            // SAFETY: a prefetch is a hint, which never faults, whatever the address.
            let load = |at| unsafe { _mm_prefetch::<_MM_HINT_T1>(start.wrapping_add(at).cast()) };
            load(at);
            load(at + CACHE_LINE_BYTES);
            load(at + 2 * CACHE_LINE_BYTES);
            at += 3 * CACHE_LINE_BYTES;
            if at >= len || at >= PAGE_BYTES {
                break;
            }
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = (bytes, len);
}

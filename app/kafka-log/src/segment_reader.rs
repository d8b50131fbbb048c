//! Splits one `.log` file into batches, and verifies each on its own.
//!
//! In every message format, a batch starts with an offset (8 bytes) and the length of the rest
//! (4 bytes), and has its magic at byte 16.

use std::path::Path;

use highwater_record::crc;
use highwater_types::Position;

use crate::decoder::{DecodeError, Decoded, Decoder};
use crate::window::{Window, take};
use crate::{Batch, FaultKind, ReadError, UNVERIFIED_BYTES_MAX};

const READ_AHEAD_BYTES: usize = 128 << 10;

/// The offset and length fields.
const PREFIX_BYTES: u64 = 12;

/// The bytes up to and including the magic.
const FRAME_BYTES: usize = 17;

/// The smallest value of the length field in v0, v1 and v2.
const LENGTH_MIN: [i32; 3] = [14, 22, 49];

/// A length that reaches past the end of the file and exceeds this is no torn write.
const TORN_LENGTH_MAX: i32 = 128 << 20;

/// What is at a position of a segment.
pub(crate) enum Entry {
    /// A valid batch.
    Batch(Decoded),
    /// No valid batch, and why.
    Invalid(FaultKind, String),
    /// The end of the file.
    End,
}

/// Reads the batches of one file. It knows nothing of their order.
pub(crate) struct SegmentReader {
    window: Window,
    decoder: Decoder,
    /// Where the next entry starts.
    pub(crate) position: u64,
    /// How many more bytes [`SegmentReader::find_batch_after`] may checksum.
    search_budget: u64,
}

impl SegmentReader {
    pub(crate) fn open(path: &Path) -> Result<Self, ReadError> {
        let window = Window::open(path, READ_AHEAD_BYTES)?;
        Ok(Self {
            search_budget: window.len().saturating_mul(4).saturating_add(64 << 20),
            window,
            decoder: Decoder::default(),
            position: 0,
        })
    }

    /// Reads the entry at `position` and moves past it: to the end of the file if its length is
    /// unusable.
    pub(crate) fn next_entry(&mut self) -> Result<Entry, ReadError> {
        let (start, file_len) = (self.position, self.window.len());
        if start >= file_len {
            return Ok(Entry::End);
        }
        self.position = file_len;
        let frame = Frame::parse(self.window.read(start, FRAME_BYTES)?);
        let Some(frame) = frame.filter(|frame| frame.fits(file_len - start)) else {
            return self.explain_length(start, frame);
        };
        self.position = start + frame.size();
        let invalid = |kind, detail| Ok(Entry::Invalid(kind, detail));
        if frame.magic > 2 {
            let detail = format!("unknown message format {}", frame.magic);
            return invalid(FaultKind::Magic, detail);
        }
        let size = frame.size() as usize;
        self.decoder.make_room(size);
        if size <= UNVERIFIED_BYTES_MAX {
            // One read serves both the checksum and the decoder.
            self.window.read(start, size)?;
        }
        if !self.crc_matches(start, frame)? {
            let detail = format!("the checksum of a batch of {size} bytes does not match");
            return invalid(FaultKind::Crc, detail);
        }
        let raw = self.window.read(start, size)?;
        match self.decoder.decode(raw, frame.magic) {
            Ok(decoded) => Ok(Entry::Batch(decoded)),
            Err(DecodeError::TooLarge(max)) => {
                let what = "decompressed bytes in one batch";
                Err(ReadError::too_many(&self.window.path, what, max))
            }
            Err(error) => invalid(FaultKind::Records, error.to_string()),
        }
    }

    /// The batch that [`SegmentReader::next_entry`] has just returned as `decoded`.
    pub(crate) fn batch(&self, decoded: &Decoded) -> Batch<'_> {
        let size = decoded.header.wire_len();
        let start = self.position - size as u64;
        Batch {
            position: Position(start),
            ..self
                .decoder
                .batch(decoded, self.window.buffered(start, size))
        }
    }

    /// The offset field that follows the batch `decoded`, which remains available.
    pub(crate) fn next_offset(&mut self, decoded: &Decoded) -> Result<Option<i64>, ReadError> {
        let size = decoded.header.wire_len();
        let bytes = self.window.read(self.position - size as u64, size + 8)?;
        Ok(take(&mut &bytes[size..]).map(i64::from_be_bytes))
    }

    /// Moves to the end of the file.
    pub(crate) fn skip_rest(&mut self) {
        self.position = self.window.len();
    }

    /// Searches byte by byte, after `position`, for a batch with a matching checksum and an offset
    /// of at least `offset_min`. This tells corruption inside a file from its torn end.
    ///
    /// The work is linear in the size of the file: if too many candidates fail their checksum, the
    /// current one counts as found, which errs on the side of reporting corruption.
    pub(crate) fn find_batch_after(
        &mut self,
        position: u64,
        offset_min: i64,
    ) -> Result<Option<u64>, ReadError> {
        let file_len = self.window.len();
        let offsets = offset_min..=offset_min.saturating_add(u32::MAX.into());
        let mut start = position + 1;
        while start + FRAME_BYTES as u64 <= file_len {
            let piece = self.window.read(start, 4096)?;
            let candidate = piece
                .windows(FRAME_BYTES)
                .zip(start..)
                .find_map(|(bytes, at)| {
                    let frame = Frame::parse(bytes)?;
                    let is_plausible = frame.magic <= 2 && offsets.contains(&frame.offset);
                    (is_plausible && frame.fits(file_len - at)).then_some((at, frame))
                });
            let Some((at, frame)) = candidate else {
                start += (piece.len() - FRAME_BYTES + 1) as u64;
                continue;
            };
            self.search_budget = self.search_budget.saturating_sub(frame.size());
            if self.search_budget == 0 || self.crc_matches(at, frame)? {
                return Ok(Some(at));
            }
            start = at + 1;
        }
        Ok(None)
    }

    /// Whether [`SegmentReader::find_batch_after`] still verifies what it finds.
    pub(crate) fn may_search(&self) -> bool {
        self.search_budget > 0
    }

    /// The fault at `start`, where no batch with a usable length starts.
    fn explain_length(&mut self, start: u64, frame: Option<Frame>) -> Result<Entry, ReadError> {
        let rest = self.window.len() - start;
        if self.window.is_zero(start, start + rest)? {
            let detail = format!("the file ends with {rest} zero bytes");
            return Ok(Entry::Invalid(FaultKind::Zeros, detail));
        }
        Ok(match frame {
            Some(frame) if !(frame.length_min()..=TORN_LENGTH_MAX).contains(&frame.length) => {
                let length = frame.length;
                let detail = format!("invalid length {length}; {rest} bytes are unreadable");
                Entry::Invalid(FaultKind::Length, detail)
            }
            _ => Entry::Invalid(
                FaultKind::Torn,
                format!("the file ends {rest} bytes into a batch"),
            ),
        })
    }

    /// Verifies the checksum in pieces, so that a corrupt length does not decide how much memory
    /// is used.
    fn crc_matches(&mut self, start: u64, frame: Frame) -> Result<bool, ReadError> {
        let crc_at = start + if frame.magic == 2 { 17 } else { 12 };
        let claimed = take(&mut self.window.read(crc_at, 4)?).map(u32::from_be_bytes);
        let covered = (crc_at + 4, start + frame.size());
        let computed = if frame.magic == 2 {
            let mut sum = 0;
            self.window.visit(covered, &mut |piece| {
                sum = crc::append(sum, piece);
                true
            })?;
            sum
        } else {
            let mut sum = flate2::Crc::new();
            self.window.visit(covered, &mut |piece| {
                sum.update(piece);
                true
            })?;
            sum.sum()
        };
        Ok(claimed == Some(computed))
    }
}

/// The fields that all message formats have in the same place.
#[derive(Clone, Copy)]
struct Frame {
    offset: i64,
    length: i32,
    /// 0 if the file ends before the magic.
    magic: u8,
}

impl Frame {
    #[inline]
    fn parse(mut bytes: &[u8]) -> Option<Self> {
        Some(Self {
            offset: i64::from_be_bytes(take(&mut bytes)?),
            length: i32::from_be_bytes(take(&mut bytes)?),
            magic: bytes.get(4).copied().unwrap_or(0),
        })
    }

    fn length_min(self) -> i32 {
        let known = LENGTH_MIN.get(usize::from(self.magic));
        *known.unwrap_or(&LENGTH_MIN[0])
    }

    /// Whether the length is valid for a batch that has `rest` bytes up to the end of the file.
    fn fits(self, rest: u64) -> bool {
        self.length >= self.length_min() && self.size() <= rest
    }

    fn size(self) -> u64 {
        PREFIX_BYTES + self.length as u64
    }
}

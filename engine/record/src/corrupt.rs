//! Errors for corrupt on-disk records.

use highwater_types::Position;

/// A frame that this release cannot have written. The segment must not be served past
/// `at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} record at byte {at}: {reason}", if self.is_unknown_format() { "unreadable" } else { "corrupt" })]
pub struct Corrupt {
    /// The position of the corrupt frame in its segment.
    pub at: Position,
    /// The check that failed.
    pub reason: CorruptReason,
}

impl Corrupt {
    /// Whether the frame is intact: see [`CorruptReason::UnknownFormat`].
    #[must_use]
    pub fn is_unknown_format(&self) -> bool {
        self.reason == CorruptReason::UnknownFormat
    }
}

/// The reason why a frame is considered corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CorruptReason {
    /// The section lengths do not add up, or a length exceeds its limit.
    #[error("inconsistent length fields")]
    Lengths,
    /// The device returned a read error.
    #[error("read error from the device")]
    Unreadable,
    /// The frame CRC is valid, but a version, flag or batch kind is unknown, so another release wrote
    /// the frame. It must not be truncated or repaired.
    #[error("its format is unknown to this release; run the release that wrote it")]
    UnknownFormat,
    /// The frame CRC does not match: the frame was modified, or it was written for another
    /// partition, offset or leader epoch.
    #[error("frame CRC mismatch")]
    FrameCrc,
    /// The data CRC does not match.
    #[error("data CRC mismatch")]
    DataCrc,
    /// A frame at a batch boundary is not flagged as first, or a frame inside a batch is.
    #[error("misplaced batch boundary")]
    BatchStart,
    /// The batch facts are inconsistent with the batch's frames.
    #[error("the batch header does not match its records")]
    Facts,
    /// Offsets within the batch are not increasing, or are outside the batch's range.
    #[error("offsets are out of order")]
    Offsets,
    /// The key or header lengths do not fit the frame metadata.
    #[error("the metadata is malformed")]
    Metadata,
    /// A block of a packed segment fails its checksum.
    #[error("the compressed block is corrupt")]
    Block,
    /// The preamble or the block table of a packed segment fails its checksum.
    #[error("the block table of the packed file is corrupt")]
    BlockTable,
}

//! Serves producers' original batches to consumers that read the tail of the log.
//!
//! The CRC of a v2 batch covers neither the base offset nor the leader epoch, so the batch that a
//! producer sent stays valid, and compressed, if only those two fields are patched. Serving it
//! costs one copy instead of decoding and re-encoding, and consumers benefit from the producer's
//! compression.
//!
//! A batch qualifies if [`super::Decoded::is_original`] holds: the log keeps the producer's
//! timestamps, the batch's maximum timestamp was correct, and every client can read the batch. A
//! consumer that does not support the batch's codec (zstd before Fetch version 10) must get the
//! re-encoded batch. So must one whose range starts or ends inside a larger stored batch, because
//! batches are cached whole.

use bytes::{Bytes, BytesMut};
use highwater_types::{LeaderEpoch, Offset, ProducerId};

use super::header::{self, at};
use super::record::RawRecord;
use super::{BatchError, BatchHeader, Codec, Decoded, HEADER_BYTES, Scratch, framing};

/// A producer's batch that has the same content as the log's frames.
#[derive(Clone, Debug)]
pub struct Original {
    /// Offset of its first record.
    pub base: Offset,
    /// Offset after its last record.
    pub end: Offset,
    /// The batch's codec, which the consumer must support.
    pub codec: Codec,
    /// The v2 batch.
    pub bytes: Bytes,
}

/// Copies the batch at the start of `wire` and sets its base offset and leader epoch. Returns
/// `None` if its content differs from the frames, in which case the re-encoded batch must be
/// served.
///
/// `decoded` must be the result of decoding `wire`; `base` and `epoch` are the values that the log
/// assigned.
#[must_use]
pub fn copy_patched(
    wire: &[u8],
    decoded: &Decoded,
    base: Offset,
    epoch: LeaderEpoch,
) -> Option<Original> {
    if !decoded.is_original {
        return None;
    }
    let mut batch = BytesMut::from(&wire[..decoded.wire_len]);
    patch(&mut batch, base, epoch);
    let end = base.plus(u64::from(decoded.batch.facts().last_delta) + 1);
    Some(Original {
        base,
        end,
        codec: decoded.codec,
        bytes: batch.freeze(),
    })
}

/// Sets the base offset and leader epoch of a v2 batch, which leaves its CRC valid. `batch` may be
/// just the header.
///
/// # Panics
/// When `batch` is shorter than a batch's header.
pub fn patch(batch: &mut [u8], base: Offset, epoch: LeaderEpoch) {
    batch[..size_of::<i64>()].copy_from_slice(&base.wire().to_be_bytes());
    let epoch_end = at::LEADER_EPOCH + size_of::<i32>();
    batch[at::LEADER_EPOCH..epoch_end].copy_from_slice(&epoch.wire().to_be_bytes());
}

/// Replaces the producer id of the v2 batch `wire`, without reading its records.
///
/// # Errors
/// As [`BatchHeader::parse`].
pub fn set_producer_id(wire: &mut [u8], id: ProducerId) -> Result<(), BatchError> {
    let old = BatchHeader::parse(wire)?;
    let new = BatchHeader {
        producer_id: id.0,
        ..old
    };
    header::seal(&new, old.combine_crc(old.crc), &mut wire[..old.wire_len()]);
    Ok(())
}

/// Whether every client can decompress the v2 batch `wire`, which the caller has decompressed to
/// `records_len` bytes.
#[must_use]
pub fn has_portable_framing(wire: &[u8], codec: Codec, records_len: usize) -> bool {
    let payload = wire.get(HEADER_BYTES..).unwrap_or_default();
    // A gzip member ends with the length of its content.
    let is_one_member = payload.ends_with(&(records_len as u32).to_le_bytes());
    framing::is_portable(codec, payload) && (codec != Codec::Gzip || is_one_member)
}

/// The offset and timestamp of each record of the v2 batch `wire`, which has the records of stored
/// frames. Returns `None` if it is malformed, or its records are longer than `len_max` bytes.
#[must_use]
pub fn timestamps(wire: &[u8], len_max: usize) -> Option<Vec<(Offset, i64)>> {
    let (header, mut scratch) = (BatchHeader::parse(wire).ok()?, Scratch::new());
    let mut rest = &wire[HEADER_BYTES..header.wire_len()];
    let codec = header.codec().ok()?;
    if codec != Codec::None {
        scratch.inflate_all(codec, rest, len_max).ok()?;
        rest = scratch.inflated();
    }
    let mut found = Vec::new();
    while !rest.is_empty() {
        found.push(RawRecord::take(&mut rest)?.offset_and_timestamp(&header)?);
    }
    Some(found)
}

/// Whether `records`, the decompressed part of a v2 batch, has at least one record, and all have their
/// shortest encoding.
#[must_use]
pub fn are_canonical(mut records: &[u8]) -> bool {
    while RawRecord::take(&mut records).is_some_and(|record| record.is_canonical) {
        if records.is_empty() {
            return true;
        }
    }
    false
}

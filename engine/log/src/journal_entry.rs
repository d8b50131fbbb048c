//! The encoded entries of the journal: a compressed batch as its producer sent it, in the form of an
//! encoded block of a packed segment (`docs/format/journal.md`).

use bytes::{BufMut, BytesMut};
use highwater_record::{BatchOutline, CrcSeed, StoredBatch};
use highwater_runtime::{Disk, DiskError};
use highwater_types::{Position, strict_checks};

use crate::packed::{EncodedBlock, Item, decompress_batches};

/// The most bytes that an entry restores.
const PLAIN_BYTES_MAX: usize = 1 << 20;

/// Whether the files on `disk` may lack bytes that only the journal holds, as after a crash. Changes
/// nothing, and is exact only if no broker runs on `disk`.
///
/// # Errors
/// The journal cannot be read.
pub fn needs_replay(disk: &Disk) -> Result<bool, DiskError> {
    highwater_journal::needs_replay(disk, decode_entry)
}

/// The [`highwater_journal::Decode`] of a data directory.
#[must_use]
pub fn decode_entry(entry: &[u8]) -> Option<Vec<u8>> {
    decompress_batches(entry, PLAIN_BYTES_MAX)
}

/// Returns the entry for the stored batch `frames`, if it was decoded from the compressed v2 batch
/// `original`. That must have the same records, as a batch for the tail cache has.
pub(crate) fn encode_entry(frames: &[u8], original: &[u8], seed: CrcSeed) -> Option<Vec<u8>> {
    let batch = StoredBatch::parse(frames, Position(0), seed).ok()??;
    let (facts, outline) = (&batch.head.facts, BatchOutline::of(&batch)?);
    // A batch that the broker has compressed has no such length, and may have several parts.
    let is_source = facts
        .compressed_len
        .is_some_and(|len| len as usize == original.len());
    if !is_source || frames.len() > PLAIN_BYTES_MAX || u8::try_from(outline.facts.len()).is_err() {
        return None;
    }
    let mut item = BytesMut::new();
    Item::put_prefix(0, outline, &mut item);
    let start = item.len();
    item.put_slice(original);
    highwater_batch::original::patch(
        &mut item[start..],
        batch.head.base_offset(),
        facts.leader_epoch,
    );
    let entry = EncodedBlock::encode(frames, seed, &[], &item);
    if strict_checks::are_enabled() {
        let restored = decode_entry(&entry);
        assert!(
            restored.is_some_and(|bytes| bytes == frames),
            "the original of {facts:?} has other records"
        );
    }
    Some(entry)
}

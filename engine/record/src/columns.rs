//! Rearranges stored batches so that a general-purpose compressor can compress them well.
//!
//! ```text
//! seed u32 | 4 x column_len u32 | heads | timestamps | data lengths | protocol data | bodies
//! heads:  for each frame: flags, offset delta, key_len, headers_len, protocol_data_len,
//!         and in the first frame of a batch the leader epoch
//! bodies: for each frame: key, headers, data
//! ```
//! Numbers in the columns are LEB128 varints; deltas to the previous frame are zigzag-encoded. The
//! two CRCs of a frame are random bytes that do not compress, so they are omitted and recomputed.
//! The restored CRCs therefore prove nothing: the caller must check a CRC of the original bytes.
//! Specified in `docs/format/packed.md`.

use highwater_types::{LeaderEpoch, Offset, Position};

use crate::frame::{METADATA_FIXED_BYTES, METADATA_VERSION, at, frame_crc};
use crate::{BatchFacts, BatchKind, Corrupt, CorruptReason, CrcSeed};
use crate::{FIXED_BYTES, Flags, FrameView, StoredBatch, crc};

/// The size of the seed and the column lengths.
pub const PREFIX_BYTES: usize = 20;

/// Verifies the complete stored batches in `batches` and returns them as columns, which are never
/// more than 20 bytes longer. `at` is their position, for errors.
///
/// # Errors
/// [`Corrupt`] if a batch is corrupt or incomplete.
pub fn to_columns(batches: &[u8], at: Position, seed: CrcSeed) -> Result<Vec<u8>, Corrupt> {
    let [mut heads, mut timestamps, mut lengths, mut protocol] = [const { Vec::new() }; 4];
    let mut bodies = Vec::with_capacity(PREFIX_BYTES + batches.len());
    let (mut rest, mut offset, mut timestamp) = (batches, 0_u64, 0_i64);
    while !rest.is_empty() {
        let at = Position(at.0 + (batches.len() - rest.len()) as u64);
        let reason = CorruptReason::Lengths;
        let batch = StoredBatch::parse(rest, at, seed)?.ok_or(Corrupt { at, reason })?;
        batch.verify()?;
        let mut frames = batch.bytes;
        while let Some(frame) = FrameView::decode(frames, at)? {
            let key = frame.key.unwrap_or_default();
            let value = frame.value.unwrap_or_default();
            put(&mut heads, frame.flags.0.into());
            put_delta(&mut heads, frame.offset.0.wrapping_sub(offset) as i64);
            for part in [key, frame.headers, frame.protocol_data] {
                put(&mut heads, part.len() as u64);
            }
            if frame.flags.has(Flags::FIRST_OF_BATCH) {
                put(&mut heads, batch.head.facts.leader_epoch.0.into());
            }
            put_delta(&mut timestamps, frame.timestamp.wrapping_sub(timestamp));
            put(&mut lengths, value.len() as u64);
            protocol.extend_from_slice(frame.protocol_data);
            for part in [key, frame.headers, value] {
                bodies.extend_from_slice(part);
            }
            (offset, timestamp) = (frame.offset.0, frame.timestamp);
            frames = &frames[frame.frame_len..];
        }
        rest = &rest[batch.bytes.len()..];
    }
    let columns = [heads, timestamps, lengths, protocol];
    let mut front = Vec::from(seed.0.to_be_bytes());
    for column in &columns {
        let len = u32::try_from(column.len()).expect("a segment is below 4 GiB");
        front.extend_from_slice(&len.to_be_bytes());
    }
    for column in &columns {
        front.extend_from_slice(column);
    }
    // In place, so that a large record is not held twice.
    bodies.splice(..0, front);
    Ok(bodies)
}

/// Restores the `len` bytes that [`to_columns`] was given. Returns `None` if `columns` is malformed
/// or describes another length. Any input is safe.
#[must_use]
pub fn from_columns(columns: &[u8], len: usize) -> Option<Vec<u8>> {
    let (prefix, mut bodies) = columns.split_first_chunk::<PREFIX_BYTES>()?;
    let seed = CrcSeed(word(prefix, 0));
    let [mut heads, mut timestamps, mut lengths, mut protocol] = split(prefix, &mut bodies)?;
    let mut out = Vec::with_capacity(len);
    let (mut offset, mut timestamp, mut epoch) = (0_u64, 0_i64, LeaderEpoch(0));
    while !heads.is_empty() {
        let flags = Flags(u16::try_from(take(&mut heads)?).ok()?);
        offset = offset.wrapping_add_signed(take_delta(&mut heads)?);
        timestamp = timestamp.wrapping_add(take_delta(&mut timestamps)?);
        let key = take_part(&mut heads, &mut bodies)?;
        let headers = take_part(&mut heads, &mut bodies)?;
        let protocol_data = take_part(&mut heads, &mut protocol)?;
        let data = take_part(&mut lengths, &mut bodies)?;
        let is_first = flags.has(Flags::FIRST_OF_BATCH);
        if is_first {
            epoch = LeaderEpoch(u32::try_from(take(&mut heads)?).ok()?);
        }
        let metadata_len = METADATA_FIXED_BYTES + key.len() + headers.len();
        let total_len = metadata_len + protocol_data.len() + data.len();
        let start = out.len();
        if start + FIXED_BYTES + total_len > len {
            return None;
        }
        let mut fixed = [0; at::KEY];
        let mut set = |at: usize, field: &[u8]| fixed[at..][..field.len()].copy_from_slice(field);
        set(0, &offset.to_be_bytes());
        set(at::TOTAL_LEN, &(total_len as u32).to_be_bytes());
        set(at::METADATA_LEN, &(metadata_len as u32).to_be_bytes());
        set(at::METADATA, &[METADATA_VERSION]);
        set(at::FLAGS, &flags.0.to_be_bytes());
        set(at::TIMESTAMP, &timestamp.to_be_bytes());
        set(at::DATA_CRC, &crc::crc32c(data).to_be_bytes());
        set(at::KEY_LEN, &(key.len() as u32).to_be_bytes());
        out.extend_from_slice(&fixed);
        out.extend_from_slice(key);
        out.extend_from_slice(headers);
        out.extend_from_slice(&(protocol_data.len() as u32).to_be_bytes());
        out.extend_from_slice(protocol_data);
        out.extend_from_slice(&(data.len() as u32).to_be_bytes());
        let mask = seed.mask(Offset(offset), (!is_first).then_some(epoch));
        let crc = frame_crc(&out[start..]) ^ mask;
        out[start + at::FRAME_CRC..start + at::KEY_LEN].copy_from_slice(&crc.to_be_bytes());
        out.extend_from_slice(data);
    }
    (out.len() == len).then_some(out)
}

/// The length of the columns between `prefix` and the bodies.
#[must_use]
pub fn len_before_bodies(prefix: &[u8; PREFIX_BYTES]) -> u64 {
    (1..=4).map(|index| u64::from(word(prefix, index))).sum()
}

/// The offset, timestamp and leader epoch of the first record from offset `from` on whose timestamp
/// is `>= since`. `columns` follow `prefix`, and may end before the bodies. Returns `None` if there is
/// no such record, or if they are malformed. Any input is safe.
#[must_use]
pub fn first_since(
    prefix: &[u8; PREFIX_BYTES],
    mut columns: &[u8],
    from: Offset,
    since: i64,
) -> Option<(Offset, i64, LeaderEpoch)> {
    let [mut heads, mut timestamps, _, mut protocol] = split(prefix, &mut columns)?;
    let (mut offset, mut timestamp) = (Offset::ZERO, 0_i64);
    // `None` in a batch that has no such record.
    let mut epoch = None;
    loop {
        let flags = Flags(u16::try_from(take(&mut heads)?).ok()?);
        offset = Offset(offset.0.wrapping_add_signed(take_delta(&mut heads)?));
        timestamp = timestamp.wrapping_add(take_delta(&mut timestamps)?);
        let (_key_len, _headers_len) = (take(&mut heads)?, take(&mut heads)?);
        let protocol_data = take_part(&mut heads, &mut protocol)?;
        if flags.has(Flags::FIRST_OF_BATCH) {
            let _epoch = take(&mut heads)?;
            let (facts, _) = BatchFacts::decode(protocol_data, offset).ok()?;
            let has_records = matches!(facts.kind, BatchKind::Records | BatchKind::Control);
            epoch = (has_records && facts.max_timestamp >= since).then_some(facts.leader_epoch);
        }
        if let Some(epoch) = epoch
            && offset >= from
            && timestamp >= since
        {
            return Some((offset, timestamp, epoch));
        }
    }
}

fn word(prefix: &[u8; PREFIX_BYTES], index: usize) -> u32 {
    u32::from_be_bytes(prefix.as_chunks().0[index])
}

/// Takes the four columns before the bodies from `columns`.
fn split<'a>(prefix: &[u8; PREFIX_BYTES], columns: &mut &'a [u8]) -> Option<[&'a [u8]; 4]> {
    let mut column = |index| columns.split_off(..word(prefix, index) as usize);
    Some([column(1)?, column(2)?, column(3)?, column(4)?])
}

#[inline]
fn put(column: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        column.push(number as u8 | 0x80);
        number >>= 7;
    }
    column.push(number as u8);
}

#[inline]
fn put_delta(column: &mut Vec<u8>, delta: i64) {
    put(column, ((delta << 1) ^ (delta >> 63)) as u64);
}

#[inline]
fn take(column: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *column.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[inline]
fn take_delta(column: &mut &[u8]) -> Option<i64> {
    take(column).map(|number| (number >> 1) as i64 ^ -((number & 1) as i64))
}

/// Takes a length from `lengths`, and that many bytes from `bytes`.
#[inline]
fn take_part<'a>(lengths: &mut &[u8], bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    bytes.split_off(..usize::try_from(take(lengths)?).ok()?)
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;
    use crate::{BatchBuilder, NewRecord};

    fn seed() -> CrcSeed {
        CrcSeed::new(TopicId([7; 16]), 3)
    }

    /// Two batches with null, empty and long fields, and extreme timestamps.
    fn batches() -> Vec<u8> {
        let (headers, long) = ([2, 2, b'h', 0], [b'x'; 300]);
        let fields: [Option<&[u8]>; 4] = [None, Some(b""), Some(b"k"), Some(&long)];
        let mut bytes = Vec::new();
        for (base, epoch) in [(1 << 40, 0), ((1 << 40) + 4, 900)] {
            let mut builder = BatchBuilder::new(Flags::default(), 0, None, 256);
            for (index, timestamp) in [5, -1, i64::MAX, 0].into_iter().enumerate() {
                builder.push(&NewRecord {
                    timestamp,
                    key: fields[index],
                    value: fields[3 - index],
                    headers: if index == 2 { &headers } else { &[] },
                });
            }
            let mut batch = builder.finish();
            batch.assign(seed(), Offset(base), LeaderEpoch(epoch));
            bytes.extend_from_slice(batch.bytes());
        }
        bytes
    }

    #[test]
    fn columns_restore_the_exact_bytes() {
        let bytes = batches();
        let columns = to_columns(&bytes, Position(0), seed()).expect("they are valid");
        assert_eq!(from_columns(&columns, bytes.len()), Some(bytes));
    }

    #[test]
    fn a_search_by_timestamp_needs_no_bodies() {
        let columns = to_columns(&batches(), Position(0), seed()).expect("they are valid");
        let (prefix, rest) = columns.split_first_chunk().expect("it has a prefix");
        let front = &rest[..len_before_bodies(prefix) as usize];
        let at = |index: u64| Offset((1 << 40) + index);
        let find = |from, since| first_since(prefix, front, at(from), since);
        assert_eq!(find(0, 5), Some((at(0), 5, LeaderEpoch(0))));
        assert_eq!(find(0, 6), Some((at(2), i64::MAX, LeaderEpoch(0))));
        assert_eq!(find(3, 1), Some((at(4), 5, LeaderEpoch(900))));
        assert_eq!(find(7, 1), None);
    }

    #[test]
    fn a_corrupt_batch_is_rejected_instead_of_getting_new_crcs() {
        for at in 0..batches().len() {
            let mut bytes = batches();
            bytes[at] ^= 4;
            assert!(to_columns(&bytes, Position(0), seed()).is_err(), "{at}");
        }
    }

    #[test]
    fn cut_or_modified_columns_never_restore_the_bytes_or_panic() {
        let bytes = batches();
        let columns = to_columns(&bytes, Position(0), seed()).expect("they are valid");
        for at in 0..columns.len() {
            assert_eq!(from_columns(&columns[..at], bytes.len()), None, "cut {at}");
            let mut modified = columns.clone();
            modified[at] ^= 0x81;
            let restored = from_columns(&modified, bytes.len());
            assert_ne!(restored.as_ref(), Some(&bytes), "byte {at}");
        }
    }
}

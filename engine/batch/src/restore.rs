//! Converts a v2 batch of a packed block back to the frames from which it was encoded.

use bytes::BytesMut;
use highwater_record::{BatchOutline, CrcSeed, NewRecord};
use highwater_types::LeaderEpoch;

use super::record::RawRecord;
use super::{BatchHeader, HEADER_BYTES, Scratch};

/// Appends the frames of the v2 batch `wire` to `out`. Returns `None` if it is malformed, or if `out` would
/// get longer than `len_max` bytes. Any input is safe.
///
/// Unlike [`super::decode`], it applies no rule of a topic and checks no CRC. It is part of a stored
/// format (`docs/format/packed.md`), so its result must never change.
pub fn restore(
    wire: &[u8],
    (mut outline, seed): (BatchOutline<'_>, CrcSeed),
    len_max: usize,
    scratch: &mut Scratch,
    out: &mut BytesMut,
) -> Option<()> {
    let header = BatchHeader::parse(wire).ok()?;
    let epoch = LeaderEpoch::from_wire(header.leader_epoch)?;
    let payload = &wire[HEADER_BYTES..header.wire_len()];
    // A record is shorter than its frame.
    let inflated = scratch.inflate_all(header.codec().ok()?, payload, len_max);
    inflated.ok()?;
    let mut rest = scratch.inflated();
    while !rest.is_empty() {
        let raw = RawRecord::take(&mut rest)?;
        let (offset, timestamp) = raw.offset_and_timestamp(&header)?;
        let record = NewRecord {
            timestamp,
            key: raw.key,
            value: raw.value,
            headers: raw.headers,
        };
        outline.put_frame((seed, offset, epoch), &record, len_max, out)?;
    }
    Some(())
}

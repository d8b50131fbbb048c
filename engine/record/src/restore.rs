//! Writes the frames of a stored batch again, from its records and its [`BatchOutline`].

use bytes::BytesMut;
use highwater_types::{LeaderEpoch, Offset};

use crate::frame::{METADATA_FIXED_BYTES, toggle_mask};
use crate::new_frame::NewFrame;
use crate::{CrcSeed, FIXED_BYTES, Flags, NewRecord, SECTIONS_BYTES_MAX, StoredBatch, crc};

/// What the frames of a batch from a Kafka client have besides their records, offsets and leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchOutline<'a> {
    /// The flags that are equal in all frames.
    pub flags: u8,
    /// The protocol data of the first frame. Empty once that frame is written.
    pub facts: &'a [u8],
}

impl<'a> BatchOutline<'a> {
    /// The outline of `batch`; `None` if its frames have more, as those of an MQTT client do.
    #[must_use]
    pub fn of(batch: &StoredBatch<'a>) -> Option<Self> {
        let first = batch.frames().next()?.ok()?;
        let outline = Self {
            flags: u8::try_from(first.flags.0 & Flags::OF_BATCH).ok()?,
            facts: first.protocol_data,
        };
        (!first.flags.has(Flags::ORIGIN_MQTT)).then_some(outline)
    }

    /// Appends the next frame to `out`. Returns `None` instead if `out` would get longer than `len_max`
    /// bytes. Any input is safe.
    ///
    /// The CRCs are computed, so they prove nothing: the caller must check a CRC of the original bytes.
    #[inline]
    pub fn put_frame(
        &mut self,
        (seed, offset, epoch): (CrcSeed, Offset, LeaderEpoch),
        record: &NewRecord<'_>,
        len_max: usize,
        out: &mut BytesMut,
    ) -> Option<()> {
        let facts = std::mem::take(&mut self.facts);
        let (key, value) = (
            record.key.unwrap_or_default(),
            record.value.unwrap_or_default(),
        );
        let total_len =
            METADATA_FIXED_BYTES + key.len() + record.headers.len() + facts.len() + value.len();
        let start = out.len();
        if total_len > SECTIONS_BYTES_MAX || start + FIXED_BYTES + total_len > len_max {
            return None;
        }
        let first = u16::from(!facts.is_empty()) * Flags::FIRST_OF_BATCH;
        let frame = NewFrame {
            offset,
            batch_flags: u16::from(self.flags) & Flags::OF_BATCH | first,
            timestamp: record.timestamp,
            data_crc: crc::crc32c(value),
            key: record.key,
            headers: record.headers,
            protocol_data: facts,
            value: record.value,
        };
        frame.put(out);
        let mask = seed.mask(offset, facts.is_empty().then_some(epoch));
        toggle_mask(&mut out[start..], mask);
        Some(())
    }
}

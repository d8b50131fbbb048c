//! Rewrites a stored batch with some of its records removed, for log compaction.
//!
//! Offsets are preserved, so the batch may have gaps. The first remaining frame carries the batch
//! facts. A batch with no records left becomes a placeholder, which preserves the producer's
//! sequence number and the log end offset.

use bytes::{BufMut, BytesMut};

use crate::frame::toggle_mask;
use crate::new_frame::NewFrame;
use crate::{BatchFacts, BatchKind, Corrupt, Flags, FrameView, StagedBatch, StoredBatch, wire_len};

impl StoredBatch<'_> {
    /// Returns the on-disk form of the batch with only the frames for which `keep` returns true.
    ///
    /// The batch must already be verified: value CRCs are copied, not recomputed.
    ///
    /// # Errors
    /// [`Corrupt`] if the batch would not pass [`StoredBatch::verify`].
    pub fn retain(
        &self,
        delete_horizon: Option<i64>,
        mut keep: impl FnMut(&FrameView<'_>) -> bool,
    ) -> Result<BytesMut, Corrupt> {
        let mut survivors = Vec::new();
        for frame in self.frames() {
            let frame = frame?;
            let is_application = self.head.facts.kind != BatchKind::Placeholder;
            if is_application && keep(&frame) {
                survivors.push(frame);
            }
        }
        let mut facts = BatchFacts {
            delete_horizon,
            ..self.head.facts.clone()
        };
        let base = self.head.base_offset();
        let Some(first) = survivors.first() else {
            let mut placeholder = StagedBatch::placeholder(&facts);
            placeholder.assign(self.seed, base, facts.leader_epoch);
            return Ok(placeholder.into_bytes());
        };

        facts.record_count = survivors.len() as u32;
        facts.base_delta = (first.offset.0 - base.0) as u32;
        facts.wire_len = wire_len::of_batch(&facts, base, survivors.iter().copied());
        // The first frame stores the total length, so encode the later frames first.
        let mut later = BytesMut::with_capacity(self.bytes.len());
        for frame in &survivors[1..] {
            self.put(frame, None, &mut later);
        }
        let mut out = BytesMut::with_capacity(later.len() + first.frame_len);
        self.put(first, Some(&facts), &mut out);
        facts.frames_len = (out.len() + later.len()) as u32;
        out.clear();
        self.put(first, Some(&facts), &mut out);
        out.put_slice(&later);
        Ok(out)
    }

    /// Appends `frame` to `out`. With `facts`, it becomes the first frame of the new batch.
    fn put(&self, frame: &FrameView<'_>, facts: Option<&BatchFacts>, out: &mut BytesMut) {
        let own_data = frame.own_protocol_data();
        let with_facts = facts.map(|facts| [&facts.encoded()[..], own_data].concat());
        let first = u16::from(facts.is_some()) * Flags::FIRST_OF_BATCH;
        let start = out.len();
        let new = NewFrame {
            offset: frame.offset,
            batch_flags: frame.flags.0 & Flags::OF_BATCH | first,
            timestamp: frame.timestamp,
            data_crc: frame.data_crc,
            key: frame.key,
            headers: frame.headers,
            protocol_data: with_facts.as_deref().unwrap_or(own_data),
            value: frame.value,
        };
        new.put(out);
        let epoch = facts.is_none().then_some(self.head.facts.leader_epoch);
        toggle_mask(&mut out[start..], self.seed.mask(frame.offset, epoch));
    }
}

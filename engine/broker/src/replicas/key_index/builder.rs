//! Collects the keys of a range of the log in memory, and sorts them into an index file.

use std::ops::Range;

use hashbrown::HashTable;
use highwater_record::{Check, CrcSeed, Flags, StoredBatch};
use highwater_types::{Knob, Offset, Position};
use siphasher::sip::SipHasher13;

use super::format::{Encoder, FileName, KEY_BYTES_MAX};
use super::time_spans::{RESERVED, SpanBuilder};

/// A builder is full at any of these limits, which bound its memory to about 24 MiB.
const RECORDS_MAX: Knob<usize> = Knob::new("key.index.builder.records", 500_000);
const KEYS_MAX: usize = 200_000;
const KEY_BYTES_TOTAL_MAX: usize = 6 << 20;
const LOG_BYTES_MAX: u64 = 256 << 20;

/// The keys of the records up to [`Builder::end`].
///
/// Invariants: `table` has one entry for each of `keys`, which cover `key_bytes`, and each record has
/// a key and an offset.
pub(crate) struct Builder {
    /// The offsets that are still to be added.
    rest: Range<Offset>,
    /// The size of the batches that were added.
    pub(super) log_len: u64,
    /// Keyed, because clients choose the keys.
    hasher: SipHasher13,
    /// Indexes into `keys`. Never iterated, so its order has no effect.
    table: HashTable<u32>,
    /// The distinct keys, as ranges of `key_bytes`.
    keys: Vec<Range<u32>>,
    key_bytes: Vec<u8>,
    /// For each record, its index into `keys` and its offset.
    record_keys: Vec<u32>,
    offsets: Vec<Offset>,
    spans: SpanBuilder,
}

impl Builder {
    pub(crate) fn new(range: Range<Offset>, hash_key: u64) -> Self {
        Self {
            spans: SpanBuilder::new(range.start),
            rest: range,
            log_len: 0,
            hasher: SipHasher13::new_with_keys(hash_key, 0),
            table: HashTable::new(),
            keys: Vec::new(),
            key_bytes: Vec::new(),
            record_keys: Vec::new(),
            offsets: Vec::new(),
        }
    }

    #[allow(
        clippy::misnamed_getters,
        reason = "the added offsets end where the rest starts"
    )]
    pub(crate) fn end(&self) -> Offset {
        self.rest.start
    }

    /// Whether the builder is full, or has reached the end of its range.
    pub(crate) fn is_done(&self) -> bool {
        self.rest.is_empty()
            || self.offsets.len() >= RECORDS_MAX.get()
            || self.keys.len() >= KEYS_MAX
            || self.key_bytes.len() >= KEY_BYTES_TOTAL_MAX
            || self.log_len >= LOG_BYTES_MAX
    }

    /// Adds the unverified batches of a read at [`Builder::end`], up to the first corrupt frame.
    pub(crate) fn add_batches(&mut self, mut bytes: &[u8], seed: CrcSeed) {
        while !self.is_done()
            && let Ok(Some(batch)) = StoredBatch::parse(bytes, Position(0), seed)
            && (batch.head.base_offset()..batch.head.end_offset()).contains(&self.rest.start)
        {
            let mut frames = batch.verified_frames();
            while let Some(frame) = frames.step(Check::Head) {
                let Ok(frame) = frame else { return };
                if !self.rest.contains(&frame.offset) || frame.flags.has(Flags::CONTROL) {
                    continue;
                }
                self.spans.add(frame.offset, frame.timestamp);
                self.rest.start = frame.offset.plus(1);
                if let Some(key) = frame.key.filter(|key| key.first() != Some(&RESERVED)) {
                    self.add(key, frame.offset);
                }
            }
            self.rest.start = batch.head.end_offset().min(self.rest.end);
            self.log_len += batch.bytes.len() as u64;
            bytes = &bytes[batch.bytes.len()..];
        }
    }

    pub(super) fn add(&mut self, key: &[u8], offset: Offset) {
        let key = &key[..key.len().min(KEY_BYTES_MAX)];
        let key_of = |id: &u32| slice(&self.key_bytes, &self.keys[*id as usize]);
        let (hash, new_id) = (|key| self.hasher.hash(key), self.keys.len() as u32);
        let entry = self
            .table
            .entry(hash(key), |id| key_of(id) == key, |id| hash(key_of(id)));
        let id = *entry.or_insert(new_id).get();
        if id == new_id {
            let at = self.key_bytes.len() as u32;
            self.keys.push(at..at + key.len() as u32);
            self.key_bytes.extend_from_slice(key);
        }
        self.record_keys.push(id);
        self.offsets.push(offset);
        self.rest.start = offset.plus(1);
    }

    /// Encodes the file `name`.
    pub(crate) fn finish(self, name: FileName) -> Vec<u8> {
        self.check();
        // A counting sort groups the offsets by key. `bounds[id]` moves from the end of a group to
        // its start.
        let mut bounds = vec![0u32; self.keys.len() + 1];
        for id in &self.record_keys {
            bounds[*id as usize] += 1;
        }
        for id in 1..bounds.len() {
            bounds[id] += bounds[id - 1];
        }
        let mut grouped = vec![Offset::ZERO; self.offsets.len()];
        for (id, offset) in self.record_keys.into_iter().zip(self.offsets).rev() {
            bounds[id as usize] -= 1;
            grouped[bounds[id as usize] as usize] = offset;
        }
        let key_of = |id: usize| slice(&self.key_bytes, &self.keys[id]);
        let mut ids: Vec<usize> = (0..self.keys.len()).collect();
        ids.sort_by_key(|id| key_of(*id));
        let mut encoder = Encoder::new(name);
        for id in ids {
            encoder.push(key_of(id), slice(&grouped, &(bounds[id]..bounds[id + 1])));
        }
        for span in self.spans.finish(name.end) {
            encoder.push(&span.key(), &[span.offsets.start]);
        }
        encoder.finish()
    }

    fn check(&self) {
        assert_eq!(
            self.table.len(),
            self.keys.len(),
            "the table has an entry for each key"
        );
        let keys_end = self.keys.last().map_or(0, |key| key.end as usize);
        assert_eq!(
            keys_end,
            self.key_bytes.len(),
            "the last key ends where the key bytes end"
        );
        assert_eq!(
            self.record_keys.len(),
            self.offsets.len(),
            "each record has a key and an offset"
        );
    }
}

fn slice<'a, T>(all: &'a [T], range: &Range<u32>) -> &'a [T] {
    &all[range.start as usize..range.end as usize]
}

//! The layout of an encoded block, which holds large batches in the form that Fetch sends.
//!
//! ```text
//! block: kind u8 (16) | plain_len u32 | plain_crc u32 | seed u32 | columns_len u32 | column block | item...
//! item:  preceding_len u32 | flags u8 | facts_len u8 | facts | v2 batch
//! ```
//! The column block, if there is one, holds the other batches. `preceding_len` of its plain bytes come
//! between the previous item and this one. Specified in `docs/format/packed.md`.

use bytes::{BufMut, BytesMut};
use highwater_batch::{BatchHeader, Scratch, restore};
use highwater_codec::Input;
use highwater_record::crc::crc32c;
use highwater_record::{BatchOutline, CrcSeed};

use super::codec::{Decompressed, decompress_columns};

const KIND: u8 = 16;

/// Whether `block` is an encoded block, and not a column block.
#[must_use]
pub fn is_encoded(block: &[u8]) -> bool {
    block.first() == Some(&KIND)
}

/// A parsed block.
pub(crate) struct EncodedBlock<'a> {
    plain_len: usize,
    plain_crc: u32,
    pub(super) seed: CrcSeed,
    /// The frames of the batches that have no item.
    pub(super) others: Vec<u8>,
    items: &'a [u8],
}

/// One v2 batch. The pieces of a stored batch after the first have no facts.
pub(crate) struct Item<'a> {
    pub(super) preceding_len: usize,
    pub(super) outline: BatchOutline<'a>,
    pub(super) header: BatchHeader,
    pub(super) wire: &'a [u8],
}

impl<'a> EncodedBlock<'a> {
    /// Returns `None` if `block` is malformed, or its batches are longer than `len_max` bytes.
    pub(super) fn parse(block: &'a [u8], len_max: usize) -> Option<Self> {
        let mut input = Input::new(block.strip_prefix(&[KIND])?);
        let plain_len = Some(input.u32().ok()? as usize).filter(|len| *len <= len_max)?;
        let (plain_crc, seed) = (input.u32().ok()?, CrcSeed(input.u32().ok()?));
        let columns_len = input.u32().ok()? as usize;
        let (columns, items) = input.rest().split_at_checked(columns_len)?;
        let others = match columns {
            [] => Vec::new(),
            _ => decompress_columns(columns, plain_len)?.batches,
        };
        Some(Self {
            plain_len,
            plain_crc,
            seed,
            others,
            items,
        })
    }

    /// The items in order. `None` stands for a malformed one, and is the last.
    pub(super) fn items(&self) -> impl Iterator<Item = Option<Item<'a>>> + use<'a> {
        let mut rest = self.items;
        std::iter::from_fn(move || {
            let mut bytes = Some(std::mem::take(&mut rest)).filter(|rest| !rest.is_empty())?;
            Some(Item::take(&mut bytes).inspect(|_| rest = bytes))
        })
    }

    /// Returns the stored batches, and the CRC that they must have.
    pub(super) fn restore(&self, scratch: &mut Scratch) -> Option<Decompressed> {
        let (len, mut others) = (self.plain_len, &self.others[..]);
        let mut out = BytesMut::with_capacity(len);
        for item in self.items() {
            let item = item?;
            out.put_slice(others.split_off(..item.preceding_len)?);
            restore(item.wire, (item.outline, self.seed), len, scratch, &mut out)?;
        }
        out.put_slice(others);
        (out.len() == len).then(|| Decompressed {
            batches: out.into(),
            expected_crc: self.plain_crc,
        })
    }

    /// Returns the block for the stored batches `plain`.
    pub(crate) fn encode(plain: &[u8], seed: CrcSeed, columns: &[u8], items: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(17 + columns.len() + items.len());
        out.put_u8(KIND);
        out.put_u32(len_u32(plain.len()));
        out.put_u32(crc32c(plain));
        out.put_u32(seed.0);
        out.put_u32(len_u32(columns.len()));
        out.put_slice(columns);
        out.put_slice(items);
        out
    }
}

impl<'a> Item<'a> {
    fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let &[a, b, c, d, flags, facts_len] = bytes.split_off(..6)? else {
            return None;
        };
        let facts = bytes.split_off(..usize::from(facts_len))?;
        let header = BatchHeader::parse(bytes).ok()?;
        Some(Self {
            preceding_len: u32::from_be_bytes([a, b, c, d]) as usize,
            outline: BatchOutline { flags, facts },
            header,
            wire: bytes.split_off(..header.wire_len())?,
        })
    }

    /// Appends the fields of an item that precede its v2 batch.
    pub(crate) fn put_prefix(preceding_len: usize, outline: BatchOutline<'_>, out: &mut BytesMut) {
        out.put_u32(len_u32(preceding_len));
        out.put_u8(outline.flags);
        out.put_u8(u8::try_from(outline.facts.len()).expect("the encoder checks the length"));
        out.put_slice(outline.facts);
    }
}

fn len_u32(len: usize) -> u32 {
    u32::try_from(len).expect("a segment is below 4 GiB")
}

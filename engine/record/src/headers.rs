//! A record's header block, in Kafka's v2 encoding. MQTT user properties are stored there too.
//!
//! ```text
//! count varint | (name_len varint | name | value_len varint, -1 for null | value)*
//! ```
//!
//! Source: Kafka documentation, "Message Format". Varints are zigzag-encoded.

/// The longest varint of a 32-bit number, in bytes.
const VARINT_BYTES_MAX: usize = 5;

/// Iterates over the names and values of a header block. Ends early if the block is malformed.
#[derive(Clone, Debug)]
pub struct Headers<'a> {
    rest: &'a [u8],
}

impl<'a> Headers<'a> {
    /// Reads `block`, which is empty for a record without headers.
    #[must_use]
    pub fn new(block: &'a [u8]) -> Self {
        Self {
            rest: split_count(block).1,
        }
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        let mut rest = std::mem::take(&mut self.rest);
        let name_len = usize::try_from(take_varint(&mut rest)?).ok()?;
        let name = rest.split_off(..name_len)?;
        let value = match usize::try_from(take_varint(&mut rest)?) {
            Ok(len) => Some(rest.split_off(..len)?),
            Err(_) => None,
        };
        self.rest = rest;
        Some((name, value))
    }
}

/// Writes header blocks into a buffer that is reused from record to record.
#[derive(Debug, Default)]
pub struct HeadersBuilder {
    /// Space for the count, then the entries.
    bytes: Vec<u8>,
    count: usize,
}

impl HeadersBuilder {
    /// Starts a new block with the headers of `block`, which may be empty.
    pub fn start(&mut self, block: &[u8]) {
        let (count, entries) = split_count(block);
        self.count = count;
        self.bytes.clear();
        self.bytes.extend([0; VARINT_BYTES_MAX]);
        self.bytes.extend_from_slice(entries);
    }

    /// Appends a header whose name is the concatenation of `name`.
    pub fn push(&mut self, name: &[&[u8]], value: &[u8]) {
        for parts in [name, &[value]] {
            let (varint, len) = varint(parts.iter().map(|part| part.len()).sum());
            self.bytes.extend_from_slice(&varint[..len]);
            for part in parts {
                self.bytes.extend_from_slice(part);
            }
        }
        self.count += 1;
    }

    /// Returns the block, which is empty if it has no header.
    pub fn finish(&mut self) -> &[u8] {
        if self.count == 0 {
            return &[];
        }
        let (varint, len) = varint(self.count);
        let block = &mut self.bytes[VARINT_BYTES_MAX - len..];
        block[..len].copy_from_slice(&varint[..len]);
        block
    }
}

/// Splits a header block into its count and its entries.
pub(crate) fn split_count(mut block: &[u8]) -> (usize, &[u8]) {
    let count = take_varint(&mut block).and_then(|count| usize::try_from(count).ok());
    (count.unwrap_or(0), block)
}

/// Encodes a length or count. Returns the bytes and how many of them are used.
fn varint(value: usize) -> ([u8; VARINT_BYTES_MAX], usize) {
    let (mut bytes, mut len, mut zigzag) = ([0; VARINT_BYTES_MAX], 0, value << 1);
    while zigzag >= 0x80 {
        bytes[len] = zigzag as u8 | 0x80;
        zigzag >>= 7;
        len += 1;
    }
    bytes[len] = zigzag as u8;
    (bytes, len + 1)
}

fn take_varint(rest: &mut &[u8]) -> Option<i32> {
    let mut zigzag = 0_u32;
    for index in 0..VARINT_BYTES_MAX {
        let byte = *rest.split_off_first()?;
        zigzag |= u32::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_appended_to_an_existing_block_in_kafkas_encoding() {
        let mut builder = HeadersBuilder::default();
        builder.start(b"\x02\x02a\x01");
        builder.push(&[b"b", b"c"], b"");
        let block = builder.finish();
        assert_eq!(block, b"\x04\x02a\x01\x04bc\x00");
        let expected: [(&[u8], Option<&[u8]>); 2] = [(b"a", None), (b"bc", Some(b""))];
        assert_eq!(Headers::new(block).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn counts_and_lengths_of_several_bytes_round_trip_and_a_cut_block_ends_early() {
        let mut builder = HeadersBuilder::default();
        builder.start(&[]);
        assert_eq!(builder.finish(), b"");
        (0..70).for_each(|len| builder.push(&[b"k"], &vec![7; len]));
        let block = builder.finish();
        assert_eq!(split_count(block).0, 70);
        let lens = Headers::new(block).map(|(_, value)| value.map(<[u8]>::len));
        assert!(lens.eq((0..70).map(Some)));
        for cut in 0..block.len() {
            assert!(Headers::new(&block[..cut]).count() < 70, "cut at {cut}");
        }
    }
}

//! Field encodings of the peer protocol: integers, strings, lists, and zero-copy byte strings.

use bytes::{Buf, BufMut, Bytes};
use highwater_types::{
    BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, SegmentNo, TopicId,
};

use super::BadReason;

/// Shorter byte strings are copied: a separate part would cost more.
const SHARED_BYTES_MIN: usize = 1 << 10;

/// Initial buffer capacity, enough for most frames.
const OWN_BYTES: usize = 128;

/// A frame that is being written.
pub(super) struct Output {
    own: Vec<u8>,
    /// Bytes that are not copied, each with the number of bytes in `own` that come before it.
    shared: Vec<(usize, Bytes)>,
    shared_len: usize,
}

impl Output {
    pub(super) fn new() -> Self {
        Self {
            own: Vec::with_capacity(OWN_BYTES),
            shared: Vec::new(),
            shared_len: 0,
        }
    }

    /// The number of bytes written so far.
    pub(super) fn len(&self) -> usize {
        self.own.len() + self.shared_len
    }

    /// Overwrites the first four bytes with `value`. They must already be written and not be
    /// shared.
    pub(super) fn patch(&mut self, value: u32) {
        self.own[..4].copy_from_slice(&value.to_be_bytes());
    }

    /// Returns the written bytes as parts, in order.
    pub(super) fn into_parts(self) -> Vec<Bytes> {
        let own = Bytes::from(self.own);
        if self.shared.is_empty() {
            return vec![own];
        }
        let mut parts = Vec::with_capacity(2 * self.shared.len() + 1);
        let mut at = 0;
        for (place, bytes) in self.shared {
            if at < place {
                parts.push(own.slice(at..place));
            }
            parts.push(bytes);
            at = place;
        }
        if at < own.len() {
            parts.push(own.slice(at..));
        }
        parts
    }
}

/// A frame that is being read.
pub(super) struct Input {
    rest: Bytes,
    len: usize,
}

impl Input {
    pub(super) fn new(frame: Bytes) -> Self {
        Self {
            len: frame.len(),
            rest: frame,
        }
    }

    /// The number of bytes consumed.
    pub(super) fn at(&self) -> usize {
        self.len - self.rest.len()
    }

    /// The number of bytes remaining.
    pub(super) fn left(&self) -> usize {
        self.rest.len()
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], BadReason> {
        let array = *self.rest.first_chunk().ok_or(BadReason::Short)?;
        self.rest.advance(N);
        Ok(array)
    }

    /// Reads a count of items. Fails if the rest of the frame is too short for so many items of
    /// `each` bytes.
    fn count(&mut self, each: usize) -> Result<usize, BadReason> {
        let count = u32::take(self)? as usize;
        if count > self.left() / each {
            return Err(BadReason::Short);
        }
        Ok(count)
    }

    fn bytes(&mut self) -> Result<Bytes, BadReason> {
        let len = self.count(1)?;
        Ok(self.rest.split_to(len))
    }
}

/// A value that can be part of a frame.
pub(super) trait Field: Sized {
    /// The minimum encoded size, never 0. Used to reject a list that cannot fit into the frame
    /// before allocating for it.
    const LEN_MIN: usize;

    fn put(&self, out: &mut Output);

    fn take(input: &mut Input) -> Result<Self, BadReason>;
}

/// An enum that is encoded as a tag byte followed by the variant's fields.
pub(super) trait Tagged: Sized {
    fn tag(&self) -> u8;

    /// Writes the fields that follow the tag.
    fn put_fields(&self, out: &mut Output);

    fn take_fields(tag: u8, input: &mut Input) -> Result<Self, BadReason>;
}

impl<T: Tagged> Field for T {
    const LEN_MIN: usize = 1;

    fn put(&self, out: &mut Output) {
        self.tag().put(out);
        self.put_fields(out);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        let tag = u8::take(input)?;
        Self::take_fields(tag, input)
    }
}

macro_rules! numbers {
    ($($number:ident)*) => { $(
        impl Field for $number {
            const LEN_MIN: usize = size_of::<Self>();

            fn put(&self, out: &mut Output) {
                out.own.put_slice(&self.to_be_bytes());
            }

            fn take(input: &mut Input) -> Result<Self, BadReason> {
                input.array().map(Self::from_be_bytes)
            }
        }
    )* };
}

numbers!(u8 u16 u32 u64 i16 i32 i64);

/// Implements `Field` for integer newtypes, with a range check.
macro_rules! wrapped {
    ($($name:ident($number:ident) in $range:expr;)*) => { $(
        impl Field for $name {
            const LEN_MIN: usize = size_of::<Self>();

            fn put(&self, out: &mut Output) {
                self.0.put(out);
            }

            fn take(input: &mut Input) -> Result<Self, BadReason> {
                let number = $number::take(input)?;
                if !($range).contains(&number) {
                    return Err(BadReason::Range(number as u64));
                }
                Ok(Self(number))
            }
        }
    )* };
}

wrapped! {
    // Clients get these three as signed numbers.
    BrokerId(u32) in 0..=i32::MAX as u32;
    LeaderEpoch(u32) in 0..=i32::MAX as u32;
    Offset(u64) in 0..=Offset::MAX.0;
    SegmentNo(u64) in 0..=u64::MAX;
    ProducerId(i64) in 0..=i64::MAX;
    ProducerEpoch(i16) in i16::MIN..=i16::MAX;
}

impl Field for TopicId {
    const LEN_MIN: usize = 16;

    fn put(&self, out: &mut Output) {
        out.own.put_slice(&self.0);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        input.array().map(Self)
    }
}

impl Field for bool {
    const LEN_MIN: usize = 1;

    fn put(&self, out: &mut Output) {
        u8::from(*self).put(out);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        match u8::take(input)? {
            0 => Ok(false),
            1 => Ok(true),
            tag => Err(BadReason::Tag(tag)),
        }
    }
}

/// Writes a length. One that overflows `u32` exceeds the frame limit too, so encoding rejects the
/// frame.
fn put_len(len: usize, out: &mut Output) {
    u32::try_from(len).unwrap_or(u32::MAX).put(out);
}

impl Field for String {
    const LEN_MIN: usize = 4;

    fn put(&self, out: &mut Output) {
        put_len(self.len(), out);
        out.own.put_slice(self.as_bytes());
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        let bytes = input.bytes()?;
        let text = std::str::from_utf8(&bytes).map_err(|_| BadReason::Text)?;
        Ok(text.to_owned())
    }
}

/// 16 bytes; an IPv4 address is mapped to IPv6.
impl Field for std::net::IpAddr {
    const LEN_MIN: usize = 16;

    fn put(&self, out: &mut Output) {
        out.own.put_slice(&match self {
            Self::V4(address) => address.to_ipv6_mapped().octets(),
            Self::V6(address) => address.octets(),
        });
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        Ok(Self::from(input.array::<16>()?).to_canonical())
    }
}

impl Field for Bytes {
    const LEN_MIN: usize = 4;

    fn put(&self, out: &mut Output) {
        put_len(self.len(), out);
        if self.len() < SHARED_BYTES_MIN {
            out.own.put_slice(self);
        } else {
            out.shared.push((out.own.len(), self.clone()));
            out.shared_len += self.len();
        }
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        input.bytes()
    }
}

impl<T: Field> Field for Option<T> {
    const LEN_MIN: usize = 1;

    fn put(&self, out: &mut Output) {
        self.is_some().put(out);
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        bool::take(input)?.then(|| T::take(input)).transpose()
    }
}

impl<T: Field> Field for Vec<T> {
    const LEN_MIN: usize = 4;

    fn put(&self, out: &mut Output) {
        put_len(self.len(), out);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        let count = input.count(T::LEN_MIN)?;
        let mut items = Self::with_capacity(count);
        for _ in 0..count {
            items.push(T::take(input)?);
        }
        Ok(items)
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    const LEN_MIN: usize = A::LEN_MIN + B::LEN_MIN;

    fn put(&self, out: &mut Output) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        Ok((A::take(input)?, B::take(input)?))
    }
}

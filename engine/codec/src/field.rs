//! The encodings of integers, strings, lists and byte strings. Integers are big-endian.

use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{
    BrokerId, FenceEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, RoutingEpoch, SegmentNo,
    SessionKey, TopicId,
};

use crate::{BadReason, Input, Output};

/// A value with a binary encoding.
pub trait Field: Sized {
    /// The minimum encoded size in bytes. Used to reject a list that cannot fit into the input
    /// before allocating for it.
    const LEN_MIN: usize;

    /// Appends the encoding to `out`.
    fn put(&self, out: &mut Output);

    /// Decodes one value from the start of `input`.
    ///
    /// # Errors
    /// [`BadReason`]: reject the whole input.
    fn take(input: &mut Input) -> Result<Self, BadReason>;
}

macro_rules! numbers {
    ($($number:ident)*) => { $(
        impl Field for $number {
            const LEN_MIN: usize = size_of::<Self>();

            fn put(&self, out: &mut Output) {
                out.put_slice(&self.to_be_bytes());
            }

            fn take(input: &mut Input) -> Result<Self, BadReason> {
                input.$number()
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
    RoutingEpoch(u32) in 0..=u32::MAX;
    FenceEpoch(u64) in 0..=u64::MAX;
    SegmentNo(u64) in 0..=u64::MAX;
    ProducerId(i64) in 0..=i64::MAX;
    ProducerEpoch(i16) in i16::MIN..=i16::MAX;
}

impl Field for TopicId {
    const LEN_MIN: usize = 16;

    fn put(&self, out: &mut Output) {
        out.put_slice(&self.0);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        input.array().map(Self)
    }
}

impl<const N: usize> Field for [u8; N] {
    const LEN_MIN: usize = N;

    fn put(&self, out: &mut Output) {
        out.put_slice(self);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        input.array()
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
pub(crate) fn put_len(len: usize, out: &mut Output) {
    u32::try_from(len).unwrap_or(u32::MAX).put(out);
}

impl Field for String {
    const LEN_MIN: usize = 4;

    fn put(&self, out: &mut Output) {
        out.put_bytes(self.as_bytes());
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        let bytes = input.bytes()?;
        let text = std::str::from_utf8(&bytes).map_err(|_| BadReason::Text)?;
        Ok(text.to_owned())
    }
}

impl Field for Arc<str> {
    const LEN_MIN: usize = String::LEN_MIN;

    fn put(&self, out: &mut Output) {
        out.put_bytes(self.as_bytes());
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        String::take(input).map(Self::from)
    }
}

impl Field for SessionKey {
    const LEN_MIN: usize = String::LEN_MIN;

    fn put(&self, out: &mut Output) {
        out.put_bytes(self.as_str().as_bytes());
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        String::take(input).map(Self::from_encoded)
    }
}

/// 16 bytes; an IPv4 address is mapped to IPv6.
impl Field for std::net::IpAddr {
    const LEN_MIN: usize = 16;

    fn put(&self, out: &mut Output) {
        out.put_slice(&match self {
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
        out.put_shared(self);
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

impl Field for () {
    const LEN_MIN: usize = 0;

    fn put(&self, _: &mut Output) {}

    fn take(_: &mut Input) -> Result<Self, BadReason> {
        Ok(())
    }
}

impl<T: Field> Field for Box<T> {
    const LEN_MIN: usize = T::LEN_MIN;

    fn put(&self, out: &mut Output) {
        (**self).put(out);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        T::take(input).map(Self::new)
    }
}

impl<T: Field> Field for Arc<T> {
    const LEN_MIN: usize = T::LEN_MIN;

    fn put(&self, out: &mut Output) {
        (**self).put(out);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        T::take(input).map(Self::new)
    }
}

impl<T: Field, E: Field> Field for Result<T, E> {
    const LEN_MIN: usize = 1;

    fn put(&self, out: &mut Output) {
        self.is_err().put(out);
        match self {
            Ok(value) => value.put(out),
            Err(error) => error.put(out),
        }
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        if bool::take(input)? {
            E::take(input).map(Err)
        } else {
            T::take(input).map(Ok)
        }
    }
}

//! The encoding of fields in flexible versions, and the macros that define messages from them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{GroupId, TopicName};
use uuid::Uuid;

use super::Records;
use crate::message::fetch::{COPY_BYTES_MAX, put_uvarint};
use crate::message::protocol::CodecError;
use crate::message::reader::Reader;
use crate::message::{Malformed, StrBytes};

/// A field of a message.
pub(super) trait Field: Sized {
    fn put(&self, out: &mut Output, version: i16) -> Result<(), CodecError>;
    fn take(input: &mut Bytes, version: i16) -> Result<Self, CodecError>;
}

/// An encoded message: `parts`, which are not empty and share the memory of records, then `tail`.
pub(super) struct Output {
    pub(super) parts: Vec<Bytes>,
    pub(super) tail: BytesMut,
}

impl Output {
    pub(super) fn of(message: &impl Field, version: i16) -> Result<Self, CodecError> {
        let (parts, tail) = (Vec::new(), BytesMut::with_capacity(256));
        let mut out = Self { parts, tail };
        message.put(&mut out, version)?;
        Ok(out)
    }

    pub(super) fn len(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum::<usize>() + self.tail.len()
    }

    fn put_string(&mut self, string: Option<&[u8]>) {
        put_uvarint(string.map_or(0, |it| it.len() + 1), &mut self.tail);
        self.tail.put_slice(string.unwrap_or_default());
    }
}

/// Takes what `read` reads off the front of `input`.
pub(super) fn take_with<T>(
    input: &mut Bytes,
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, Malformed>,
) -> Result<T, CodecError> {
    let mut reader = Reader::new(input);
    let value = read(&mut reader).map_err(|why| format!("{why:?}"))?;
    let len = reader.at();
    input.advance(len);
    Ok(value)
}

macro_rules! primitives {
    (|$it:ident, $out:ident, $reader:ident| $($kind:ty: $put:expr, $take:expr;)*) => {$(
        impl Field for $kind {
            fn put(&self, $out: &mut Output, _: i16) -> Result<(), CodecError> {
                let $it = self;
                $put;
                Ok(())
            }

            fn take(input: &mut Bytes, _: i16) -> Result<Self, CodecError> {
                take_with(input, |$reader| $take)
            }
        }
    )*};
}

primitives! {
    |it, out, reader|
    bool: out.tail.put_u8(u8::from(*it)), Ok(reader.u8()? != 0);
    i8: out.tail.put_i8(*it), reader.u8().map(u8::cast_signed);
    i16: out.tail.put_i16(*it), reader.i16();
    i32: out.tail.put_i32(*it), reader.i32();
    i64: out.tail.put_i64(*it), reader.i64();
    Uuid: out.tail.put_slice(it.as_bytes()), reader.id().map(Uuid::from_bytes);
    GroupId: out.put_string(Some(it.as_bytes())), reader.name(true).map(GroupId);
    TopicName: out.put_string(Some(it.as_bytes())), reader.name(true).map(TopicName);
    Option<StrBytes>: out.put_string(it.as_deref().map(str::as_bytes)), reader.string(true);
    Option<GroupId>:
        out.put_string(it.as_ref().map(|id| id.0.as_bytes())), Ok(reader.string(true)?.map(GroupId));
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Output, version: i16) -> Result<(), CodecError> {
        put_uvarint(self.len() + 1, &mut out.tail);
        self.iter().try_for_each(|it| it.put(out, version))
    }

    fn take(input: &mut Bytes, version: i16) -> Result<Self, CodecError> {
        let count = take_with(input, |it| it.count(true))?.ok_or("an array is null")?;
        let mut elements = Self::with_capacity(count);
        for _ in 0..count {
            elements.push(T::take(input, version)?);
        }
        Ok(elements)
    }
}

impl Field for Records {
    fn put(&self, out: &mut Output, _: i16) -> Result<(), CodecError> {
        let len: usize = self.0.iter().map(Bytes::len).sum();
        put_uvarint(len + 1, &mut out.tail);
        if len <= COPY_BYTES_MAX {
            self.0.iter().for_each(|it| out.tail.put_slice(it));
        } else {
            out.parts.push(out.tail.split().freeze());
            out.parts
                .extend(self.0.iter().filter(|it| !it.is_empty()).cloned());
        }
        Ok(())
    }

    fn take(input: &mut Bytes, _: i16) -> Result<Self, CodecError> {
        Ok(Self(vec![
            take_with(input, |it| it.bytes(true))?.unwrap_or_default(),
        ]))
    }
}

/// Implements [`Field`] for structs of `kafka-protocol` that later versions have not changed.
macro_rules! unchanged {
    ($($kind:ty),* $(,)?) => {$(
        impl Field for $kind {
            fn put(&self, out: &mut Output, _: i16) -> Result<(), CodecError> {
                self.encode(&mut out.tail, Self::VERSIONS.max)
            }

            fn take(input: &mut Bytes, _: i16) -> Result<Self, CodecError> {
                Self::decode(input, Self::VERSIONS.max)
            }
        }
    )*};
}

/// Declares structs with their encoding. `[since VERSION, else VALUE]` marks a field that earlier
/// versions omit, and gives its value when they are decoded. Tagged fields are skipped.
macro_rules! structs {
    ($($(#[$doc:meta])* $name:ident {
        $($(#[$field_doc:meta])* $field:ident: $kind:ty $([since $since:literal, else $absent:expr])?,)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $name { $($(#[$field_doc])* pub $field: $kind,)* }

        impl Field for $name {
            fn put(&self, out: &mut Output, version: i16) -> Result<(), CodecError> {
                $($(if version >= $since)? { Field::put(&self.$field, out, version)?; })*
                out.tail.put_u8(0);
                Ok(())
            }

            fn take(input: &mut Bytes, version: i16) -> Result<Self, CodecError> {
                $(let $field = $(if version < $since { $absent } else)? { Field::take(input, version)? };)*
                field::take_with(input, |it| it.skip_tags())?;
                Ok(Self { $($field),* })
            }
        }
    )*};
}

/// Makes two structs the request and the response of an API.
macro_rules! api {
    ($key:ident, $min:literal..=$max:literal, $request:ident -> $response:ident) => {
        api!(@message $request, $min, $max, 2);
        api!(@message $response, $min, $max, 1);

        impl Request for $request {
            const KEY: i16 = ApiKey::$key as i16;
            type Response = $response;
        }

        impl Response for $response {
            fn body_len(&self, version: i16) -> Result<usize, String> {
                Ok(Output::of(self, version).map_err(|why| why.to_string())?.len())
            }

            fn put_body(&self, version: i16, out: &mut BytesMut) -> Result<(), String> {
                self.encode(out, version).map_err(|why| why.to_string())
            }
        }

        impl $response {
            /// Sets `throttle_time_ms`.
            #[must_use]
            pub fn with_throttle_time_ms(self, throttle_time_ms: i32) -> Self {
                Self { throttle_time_ms, ..self }
            }
        }
    };
    (@message $name:ident, $min:literal, $max:literal, $header_version:literal) => {
        impl Message for $name {
            const VERSIONS: VersionRange = VersionRange { min: $min, max: $max };
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $name {
            fn header_version(_: i16) -> i16 {
                $header_version
            }
        }

        impl Encodable for $name {
            fn encode(&self, out: &mut BytesMut, version: i16) -> Result<(), CodecError> {
                let Output { parts, tail } = Output::of(self, version)?;
                out.extend(parts);
                out.put_slice(&tail);
                Ok(())
            }
        }

        impl Decodable for $name {
            fn decode(input: &mut Bytes, version: i16) -> Result<Self, CodecError> {
                Field::take(input, version)
            }
        }
    };
}

pub(super) use {api, structs, unchanged};

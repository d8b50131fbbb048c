//! Converts Protobuf records from and to JSON, by Protobuf's JSON mapping.
//!
//! ```text
//! count | index* | message      the path to the message's type; zigzag varints. A count of 0 is [0].
//! ```

use std::io;

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use serde_json::Value;
use serde_json::ser::Formatter;

use super::ProtobufSchema;
use crate::avro::{put_long, read_long};
use crate::limits::{RECORD_DEPTH_MAX, RECORD_MEMORY_MAX};
use crate::schema::{too_deep, too_large};
use crate::work::brief;

/// What the library allocates for a message, and for any other value, in bytes.
const MESSAGE_BYTES: usize = 768;
const VALUE_BYTES: usize = 64;

/// Shows a 0, which proto3 does not store, and keeps the schema's names.
const JSON: SerializeOptions = SerializeOptions::new()
    .use_proto_field_name(true)
    .stringify_64_bit_integers(false)
    .skip_default_fields(false);

impl ProtobufSchema {
    pub(crate) fn decode(&self, mut body: &[u8], len_max: usize) -> Result<String, String> {
        let count = read_long(&mut body)?;
        if !(0..=RECORD_DEPTH_MAX as i64).contains(&count) {
            return Err("it does not begin with message indexes".to_owned());
        }
        let indexes = (0..count).map(|_| Ok(read_long(&mut body)? as usize));
        let indexes = indexes.collect::<Result<Vec<_>, &str>>()?;
        let message = self.message_of(&indexes, body)?;
        let (mut out, format) = (Output(Vec::new(), len_max), Nesting(0));
        let mut serializer = serde_json::Serializer::with_formatter(&mut out, format);
        let written = message.serialize_with_options(&mut serializer, &JSON);
        written.map_err(|error| error.to_string())?;
        Ok(String::from_utf8(out.0).expect("JSON is UTF-8"))
    }

    pub(crate) fn encode(
        &self,
        document: &Value,
        indexes: &[usize],
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let message = DynamicMessage::deserialize(self.message_at(indexes, true)?, document);
        let message = message.map_err(|error| brief(&error))?;
        check_required(&message)?;
        let indexes = if indexes == [0] { &[] } else { indexes };
        put_long(indexes.len() as i64, out);
        for index in indexes {
            put_long(*index as i64, out);
        }
        message.encode(out).map_err(|error| error.to_string())
    }

    /// The indexes of the message `name`, with or without its package; by default, of the first.
    pub(crate) fn indexes_of(&self, name: Option<&str>) -> Result<Vec<usize>, String> {
        let Some(name) = name else {
            return self.message_at(&[0], true).map(|_| vec![0]);
        };
        let own = |full: &str| {
            let message = self.file.parent_pool().get_message_by_name(full);
            message.filter(|message| message.parent_file() == self.file)
        };
        let message = own(name).or_else(|| own(&format!("{}.{name}", self.file.package_name())));
        let message = message.ok_or_else(|| format!("the schema has no message {name}"))?;
        // The path alternates between the number of a descriptor's field and an index.
        let indexes = message.path().iter().skip(1).step_by(2);
        Ok(indexes.map(|index| *index as usize).collect())
    }

    /// Python's and Go's serializers count the entry types of maps among nested messages, and Node's
    /// does not. If `indexes` can therefore mean two messages, only one may have all fields of `body`.
    fn message_of(&self, indexes: &[usize], body: &[u8]) -> Result<DynamicMessage, String> {
        let counted = self.message_at(indexes, true);
        let (a, b) = match (counted, self.message_at(indexes, false)) {
            (Ok(a), Ok(b)) if a != b => (a, b),
            (counted, other) => return decode_message(counted.or(other)?, body),
        };
        let fitting = [&a, &b].map(|message| {
            let decoded = decode_message(message.clone(), body).ok();
            decoded.filter(|decoded| decoded.unknown_fields().next().is_none())
        });
        match fitting {
            [Some(message), None] | [None, Some(message)] => Ok(message),
            _ => Err(format!(
                "its indexes mean {} or {}, depending on its serializer",
                a.full_name(),
                b.full_name()
            )),
        }
    }

    fn message_at(&self, path: &[usize], counts_maps: bool) -> Result<MessageDescriptor, String> {
        let (first, rest) = path.split_first().unwrap_or((&0, &[]));
        let counts = |child: &MessageDescriptor| counts_maps || !child.is_map_entry();
        let mut message = self.file.messages().nth(*first);
        for index in rest {
            message = message.and_then(|parent| parent.child_messages().filter(counts).nth(*index));
        }
        let message = message.filter(|message| !message.is_map_entry());
        message.ok_or_else(|| format!("the schema has no message at the indexes {path:?}"))
    }
}

/// Other libraries do not read a message that lacks a required field.
fn check_required(message: &DynamicMessage) -> Result<(), String> {
    use prost_reflect::{ReflectMessage, Value};
    for field in message.descriptor().fields() {
        if field.is_required() && !message.has_field(&field) {
            let name = field.full_name();
            return Err(format!("the required field {name} is missing"));
        }
    }
    let values = message.fields().flat_map(|(_, value)| match value {
        Value::List(items) => Vec::from_iter(items),
        Value::Map(entries) => Vec::from_iter(entries.values()),
        single => vec![single],
    });
    let mut messages = values.filter_map(Value::as_message);
    messages.try_for_each(check_required)
}

/// Decodes `bytes`, if that stays within the limits.
pub(crate) fn decode_message(
    descriptor: MessageDescriptor,
    bytes: &[u8],
) -> Result<DynamicMessage, String> {
    // No record of this size can exceed either limit.
    if bytes.len() > 2 * RECORD_DEPTH_MAX && memory_of(&descriptor, bytes, 0)? > RECORD_MEMORY_MAX {
        return Err(format!(
            "it has too many values to decode in {RECORD_MEMORY_MAX} bytes"
        ));
    }
    DynamicMessage::decode(descriptor, bytes).map_err(|error| brief(&error))
}

/// Estimates the memory of the decoded message. The library reports invalid bytes.
fn memory_of(message: &MessageDescriptor, mut bytes: &[u8], depth: usize) -> Result<usize, String> {
    // The type of its content is known only later. The shortest message with a field has 4 bytes.
    let worst = |bytes: &[u8]| bytes.len() * MESSAGE_BYTES / 4;
    if depth > RECORD_DEPTH_MAX {
        return Err(too_deep());
    } else if message.full_name() == "google.protobuf.Any" {
        return Ok(MESSAGE_BYTES + worst(bytes));
    }
    let mut total = MESSAGE_BYTES;
    while total <= RECORD_MEMORY_MAX
        && let Ok((number, wire_type)) = decode_key(&mut bytes)
    {
        let len = match wire_type {
            WireType::Varint => decode_varint(&mut bytes).map(|_| 0),
            WireType::ThirtyTwoBit => Ok(4),
            WireType::SixtyFourBit => Ok(8),
            WireType::LengthDelimited => decode_varint(&mut bytes),
            WireType::StartGroup | WireType::EndGroup => return Ok(total + worst(bytes)),
        };
        let Some(content) = len.ok().and_then(|len| bytes.split_off(..len as usize)) else {
            break;
        };
        total += VALUE_BYTES;
        if wire_type == WireType::LengthDelimited {
            let kind = message.get_field(number).map(|field| field.kind());
            total += match kind.or_else(|| Some(message.get_extension(number)?.kind())) {
                Some(Kind::Message(inner)) => memory_of(&inner, content, depth + 1)?,
                Some(Kind::String | Kind::Bytes) | None => 0,
                Some(Kind::Float | Kind::Fixed32 | Kind::Sfixed32) => {
                    content.len() / 4 * VALUE_BYTES
                }
                Some(Kind::Double | Kind::Fixed64 | Kind::Sfixed64) => {
                    content.len() / 8 * VALUE_BYTES
                }
                Some(_) => content.iter().filter(|byte| **byte < 0x80).count() * VALUE_BYTES,
            };
        }
    }
    Ok(total)
}

/// JSON, and the most bytes that it may have.
struct Output(Vec<u8>, usize);

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > self.1 {
            return Err(io::Error::other(too_large(self.1)));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Limits the nesting of objects. The library decodes each `Any` only when it writes it.
struct Nesting(usize);

impl Formatter for Nesting {
    fn begin_object<W: ?Sized + io::Write>(&mut self, out: &mut W) -> io::Result<()> {
        if self.0 > RECORD_DEPTH_MAX {
            return Err(io::Error::other(too_deep()));
        }
        self.0 += 1;
        out.write_all(b"{")
    }

    fn end_object<W: ?Sized + io::Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.0 -= 1;
        out.write_all(b"}")
    }
}

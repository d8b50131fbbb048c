//! Schemas, their comparison, and records. An input is a schema, a record, a document and another schema.

use highwater_schema::{
    Decoder as Records, Definition, Encoder, Format, Lookup, LookupError, Message, Schema,
};

use crate::{Decoder, parts};

/// The decoders of the target `schema`.
pub const DECODERS: &[Decoder] = &[
    Decoder::new("avro", |input| schema(Format::Avro, input)).with_mib(64),
    Decoder::new("protobuf", |input| schema(Format::Protobuf, input)).with_mib(64),
    Decoder::new("json-schema", |input| schema(Format::Json, input)).with_mib(64),
    Decoder::new("sparkplug", |input| {
        decode(&mut Registry(Vec::new()), b"spBv1.0/g/NBIRTH/n", input)
    })
    .with_mib(64),
];

/// Responds to every request with one schema.
struct Registry(Vec<u8>);

impl Lookup for Registry {
    fn get(&mut self, path: &str) -> Result<Vec<u8>, LookupError> {
        Ok(if path.starts_with("/usable") {
            b"true".into()
        } else {
            self.0.clone()
        })
    }

    fn last_message(&mut self, _: &str, _: i64) -> Result<Option<(i64, Vec<u8>)>, LookupError> {
        Ok(None)
    }
}

fn schema(format: Format, input: &[u8]) -> bool {
    let [text, record, document, other] = parts(input)[..] else {
        return false;
    };
    let define = |text| Definition {
        format,
        references: Vec::new(),
        text: String::from_utf8_lossy(text).into_owned(),
    };
    let parse = |text| {
        Schema::parse(&define(text), &mut |_| {
            unreachable!("there are no references")
        })
    };
    let Ok(schema) = parse(text) else {
        return false;
    };
    let _ = parse(other).map(|other| schema.can_read(&other));
    let _ = schema.serialized("file");
    let mut version = serde_json::json!(define(text));
    version["id"] = 1.into();
    let registry = &mut Registry(version.to_string().into_bytes());
    let encoded = Encoder::new(registry, "s", None, None)
        .ok()
        .and_then(|encoder| encoder.encode(document).ok());
    decode(registry, b"", &[b"\0\0\0\0\x01", record].concat())
        & encoded.is_some_and(|record| decode(registry, b"", &record))
}

/// Whether `value` is decoded, which must give one line of JSON.
fn decode(registry: &mut Registry, name: &[u8], value: &[u8]) -> bool {
    let message = Message {
        name,
        time_ms: 0,
        has_guid: false,
        value,
    };
    let Ok(highwater_schema::Decoded::Json { text, .. }) =
        Records::new(None).value(registry, message)
    else {
        return false;
    };
    assert!(
        !text.contains('\n') && serde_json::from_str::<&serde_json::value::RawValue>(&text).is_ok(),
        "{text}"
    );
    true
}

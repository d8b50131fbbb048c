//! Sparkplug B payloads as JSON. Source: Sparkplug 3.0, chapters 4 and 6.
//!
//! A data message may have only the alias of a metric, and no type. Both are in the last birth message
//! of its edge node or device.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost_reflect::{MessageDescriptor, SerializeOptions};
use serde_json::{Map, Value};

use crate::definition::Dependencies;
use crate::limits::json_bytes_max;
use crate::protobuf::{ProtobufSchema, decode_message};
use crate::schema::too_large;
use crate::{Lookup, LookupError, Message};

const NAMESPACE: &str = "spBv1.0";

/// The names of the data types, by their numbers.
const TYPES: &str = "Unknown Int8 Int16 Int32 Int64 UInt8 UInt16 UInt32 UInt64 Float Double Boolean \
    String DateTime Text UUID DataSet Bytes File Template PropertySet PropertySetList Int8Array \
    Int16Array Int32Array Int64Array UInt8Array UInt16Array UInt32Array UInt64Array FloatArray \
    DoubleArray BooleanArray StringArray DateTimeArray";

/// The cache of birth messages is emptied when their names take this many bytes.
const BIRTHS_BYTES_MAX: usize = 32 << 20;

/// What a cached birth or metric counts for, besides its name.
const ENTRY_BYTES: usize = 96;

static PAYLOAD: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let parsed = ProtobufSchema::parse(include_str!("sparkplug.proto"), &Dependencies::default());
    let (schema, _) = parsed.expect("the text is valid");
    schema.file.messages().next().expect("it has a message")
});

/// The filter for the birth messages that `filter` needs but does not match.
#[must_use]
pub fn birth_filter(filter: &str) -> Option<String> {
    let mut levels = Vec::from_iter(filter.split('/'));
    let [NAMESPACE | "+", _, kind, ..] = &mut levels[..] else {
        return None;
    };
    *kind = birth_kind(kind).filter(|birth| birth != kind)?;
    Some(levels.join("/"))
}

/// The message type of the birth that describes the metrics of messages of the type `kind`.
fn birth_kind(kind: &str) -> Option<&'static str> {
    match kind {
        "NBIRTH" | "NDATA" | "NCMD" | "NDEATH" => Some("NBIRTH"),
        "DBIRTH" | "DDATA" | "DCMD" | "DDEATH" => Some("DBIRTH"),
        _ => None,
    }
}

/// A topic name `spBv1.0/GROUP/TYPE/NODE[/DEVICE]` whose payload is Sparkplug B.
pub(crate) struct Name {
    /// The topic name of the birth message of its edge node or device.
    birth: String,
    is_birth: bool,
}

impl Name {
    pub(crate) fn parse(name: &[u8]) -> Option<Self> {
        let rest = str::from_utf8(name.strip_prefix(NAMESPACE.as_bytes())?).ok()?;
        let (group, rest) = rest.strip_prefix('/')?.split_once('/')?;
        let (kind, source) = rest.split_once('/')?;
        let is_name = !group.contains(['+', '#']) && !source.contains(['+', '#']);
        let birth_kind = birth_kind(kind).filter(|_| is_name)?;
        Some(Self {
            birth: format!("{NAMESPACE}/{group}/{birth_kind}/{source}"),
            is_birth: kind == birth_kind,
        })
    }
}

/// What a birth message says about its metrics.
#[derive(Default)]
struct Birth {
    names: BTreeMap<u64, String>,
    types: BTreeMap<String, u64>,
    /// The timestamp of its record.
    time_ms: Option<i64>,
    len: usize,
}

impl Birth {
    /// An invalid birth describes no metric, but still ends the meaning of the earlier aliases.
    fn of(time_ms: i64, payload: &Result<Value, String>) -> Self {
        let mut birth = Self {
            time_ms: Some(time_ms),
            ..Self::default()
        };
        let payload = payload.as_ref().unwrap_or(&Value::Null);
        for metric in payload["metrics"].as_array().into_iter().flatten() {
            let Some(name) = metric["name"].as_str() else {
                continue;
            };
            birth.len += 2 * (ENTRY_BYTES + name.len());
            if let Some(alias) = metric["alias"].as_u64() {
                birth.names.insert(alias, name.to_owned());
            }
            if let Some(kind) = metric["datatype"].as_u64() {
                birth.types.insert(name.to_owned(), kind);
            }
        }
        birth
    }
}

/// The last birth message of each edge node and device that a reader has met.
#[derive(Default)]
pub(crate) struct Births {
    /// By topic name. An entry is empty if no birth message is stored or may be read.
    by_name: BTreeMap<String, Birth>,
    len: usize,
}

impl Births {
    pub(crate) fn decode(
        &mut self,
        lookup: &mut dyn Lookup,
        name: Name,
        message: Message<'_>,
    ) -> Result<String, LookupError> {
        let payload = parse(message.value);
        if name.is_birth {
            self.insert(&name.birth, Birth::of(message.time_ms, &payload));
        }
        let mut payload = payload.map_err(LookupError::Unusable)?;
        let metrics = items(payload.get_mut("metrics"));
        let is_whole = |metric: &Value| !metric["name"].is_null() && !metric["datatype"].is_null();
        if !metrics.iter().all(is_whole) && !self.by_name.contains_key(&name.birth) {
            let stored = match lookup.last_message(&name.birth, message.time_ms) {
                Err(LookupError::Unusable(_)) => None,
                result => result?,
            };
            let birth = stored.map(|(time_ms, bytes)| Birth::of(time_ms, &parse(&bytes)));
            self.insert(&name.birth, birth.unwrap_or_default());
        }
        let (len_max, mut len) = (json_bytes_max(message.value.len()), 0);
        for metric in metrics.iter_mut().filter_map(Value::as_object_mut) {
            len += (self.by_name.get(&name.birth)).map_or(0, |birth| complete(metric, birth));
            if len > len_max {
                return Err(LookupError::Unusable(too_large(len_max)));
            }
        }
        simplify(&mut payload);
        Ok(payload.to_string())
    }

    pub(crate) fn rewind_to(&mut self, time_ms: i64) {
        self.by_name
            .retain(|_, birth| birth.time_ms <= Some(time_ms));
        self.len = self.by_name.values().map(|birth| birth.len).sum();
    }

    fn insert(&mut self, name: &str, mut birth: Birth) {
        birth.len += ENTRY_BYTES + name.len();
        if self.len + birth.len > BIRTHS_BYTES_MAX {
            *self = Self::default();
        }
        self.len += birth.len;
        let replaced = self.by_name.insert(name.to_owned(), birth);
        self.len -= replaced.map_or(0, |birth| birth.len);
    }
}

fn parse(bytes: &[u8]) -> Result<Value, String> {
    const JSON: SerializeOptions = SerializeOptions::new()
        .use_proto_field_name(true)
        .stringify_64_bit_integers(false);
    let message = decode_message(PAYLOAD.clone(), bytes)?;
    // Protobuf skips unknown fields, so other bytes can look like an empty payload.
    if message.fields().next().is_none() {
        return Err("it has none of the fields of a payload".to_owned());
    }
    // Through text, a float keeps its shortest digits.
    let mut text = Vec::new();
    let written =
        message.serialize_with_options(&mut serde_json::Serializer::new(&mut text), &JSON);
    (written.and_then(|()| serde_json::from_slice(&text))).map_err(|error| error.to_string())
}

/// The items of a repeated field, which is absent if it has none.
fn items(field: Option<&mut Value>) -> &mut [Value] {
    let items = field.and_then(Value::as_array_mut);
    items.map(Vec::as_mut_slice).unwrap_or_default()
}

/// Adds the name and the type from `birth`. Returns the size of what it added.
fn complete(metric: &mut Map<String, Value>, birth: &Birth) -> usize {
    let alias = metric.get("alias").and_then(Value::as_u64);
    let name = alias.and_then(|alias| birth.names.get(&alias));
    if let Some(name) = name {
        metric.entry("name").or_insert_with(|| name.clone().into());
    }
    let known = metric.get("name").and_then(Value::as_str);
    if let Some(kind) = known.and_then(|name| birth.types.get(name)) {
        metric.entry("datatype").or_insert((*kind).into());
    }
    name.map_or(0, String::len)
}

/// Replaces each typed field such as `int_value` by `value`, and the numbers of types by their names.
fn simplify(json: &mut Value) {
    let object = match json {
        Value::Array(array) => return array.iter_mut().for_each(simplify),
        Value::Object(object) => object,
        _ => return,
    };
    // The elements of a data set have the types of its columns.
    let columns = items(object.get_mut("types")).to_vec();
    for row in items(object.get_mut("rows")) {
        for (element, kind) in items(row.get_mut("elements")).iter_mut().zip(&columns) {
            element["type"] = kind.clone();
        }
    }
    object.values_mut().for_each(simplify);
    let kind = object.get("datatype").or(object.get("type"));
    let kind = kind.and_then(Value::as_u64);
    let typed = object.keys().find(|key| key.ends_with("_value")).cloned();
    match (typed.as_deref(), kind) {
        // Without the type, it is unknown whether the number has a sign.
        (Some("int_value" | "long_value"), None) => {}
        (Some(key), _) => {
            let value = object.remove(key).expect("it was found");
            object.insert("value".to_owned(), with_sign(value, kind));
        }
        (None, _) if object.get("is_null") == Some(&Value::Bool(true)) => {
            object.insert("value".to_owned(), Value::Null);
        }
        (None, _) => {}
    }
    for key in ["datatype", "type"] {
        let name = kind.and_then(|kind| TYPES.split_whitespace().nth(kind as usize));
        if let Some((field, name)) = object.get_mut(key).zip(name) {
            *field = name.into();
        }
    }
}

/// Signed integers are sent as their two's complement, with or without the sign extended.
fn with_sign(value: Value, kind: Option<u64>) -> Value {
    match (value.as_u64(), kind) {
        (Some(bits), Some(1)) => (bits as i8).into(),
        (Some(bits), Some(2)) => (bits as i16).into(),
        (Some(bits), Some(3)) => (bits as i32).into(),
        (Some(bits), Some(4)) => bits.cast_signed().into(),
        _ => value,
    }
}

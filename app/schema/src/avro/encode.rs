//! Converts plain JSON, as `decode` writes it, to Avro's binary encoding.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Map, Value};

use super::{AvroSchema, Field, Scale, Shape, Type, TypeId};
use crate::work::{Checked, Mismatch, Work, at, brief, mismatch, mismatch_at};

impl AvroSchema {
    pub(crate) fn encode(&self, document: &Value, out: &mut Vec<u8>) -> Result<(), String> {
        let types = &self.types;
        Work::run(|work| Encoding { types, out, work }.value(self.root, document, Origin::Document))
    }
}

/// Appends a zigzag varint.
pub(crate) fn put_long(number: i64, out: &mut Vec<u8>) {
    let zigzag = (number << 1 ^ number >> 63).cast_unsigned();
    prost_reflect::prost::encoding::encode_varint(zigzag, out);
}

/// Where a value is from, which decides how it spells bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// In base64.
    Document,
    /// The default of a field, with one character for each byte.
    Default,
}

struct Encoding<'a> {
    types: &'a [Type],
    out: &'a mut Vec<u8>,
    work: &'a Work,
}

impl Encoding<'_> {
    fn value(&mut self, id: TypeId, value: &Value, origin: Origin) -> Checked {
        let _level = self.work.enter()?;
        let expected = &self.types[id];
        match (expected, value) {
            (Type::Union(branches, shared), _) => self.union(branches, shared, value, origin),
            (Type::Record(_, fields), Value::Object(object)) => self.record(fields, object, origin),
            (Type::Array(id), Value::Array(items)) => {
                self.open_block(items.len());
                for (index, item) in items.iter().enumerate() {
                    at(&index, self.value(*id, item, origin))?;
                }
                self.out.push(0);
                Ok(())
            }
            (Type::Map(id), Value::Object(entries)) => {
                self.open_block(entries.len());
                for (key, entry) in entries {
                    self.work.spend(key.len() / 16)?;
                    put_bytes(key.as_bytes(), self.out);
                    at(key, self.value(*id, entry, origin))?;
                }
                self.out.push(0);
                Ok(())
            }
            _ => {
                // A default can be repeated without any input, so the output counts too.
                self.work.spend(value.as_str().map_or(0, str::len) / 16)?;
                put_scalar(expected, value, origin, self.out)
                    .map_or_else(|| not_a(expected, value), Ok)
            }
        }
    }

    fn open_block(&mut self, count: usize) {
        if count > 0 {
            put_long(count as i64, self.out);
        }
    }

    fn record(&mut self, fields: &[Field], object: &Map<String, Value>, origin: Origin) -> Checked {
        let mut used_count = 0;
        for field in fields {
            let given = object.get(&field.name);
            used_count += usize::from(given.is_some());
            let result = match (given, &field.default) {
                (Some(value), _) => self.value(field.type_id, value, origin),
                (None, Some(default)) => self.value(field.type_id, default, Origin::Default),
                (None, None) => mismatch("the field is missing, and has no default"),
            };
            at(&field.name, result)?;
        }
        if used_count == object.len() {
            return Ok(());
        }
        self.work.spend(object.len())?;
        let known = std::collections::BTreeSet::from_iter(fields.iter().map(|field| &field.name));
        let unknown = object.keys().find(|key| !known.contains(key));
        let unknown = unknown.expect("a key was not used");
        mismatch_at(unknown, "the schema has no such field")
    }

    /// Takes the first branch that fits. Failing that, `{"TYPE": VALUE}` names a branch, as in Avro's
    /// own JSON encoding. That form comes first for the branches that `decode` names.
    fn union(&mut self, ids: &[TypeId], shared: &[Shape], json: &Value, origin: Origin) -> Checked {
        let types = self.types;
        let type_of = |index: usize| &types[ids[index]];
        let entry = json.as_object().filter(|object| object.len() == 1);
        let named = entry.into_iter().flatten().find_map(|(name, inner)| {
            let index = (0..ids.len()).find(|index| type_of(*index).name() == name)?;
            Some((index, inner))
        });
        let first = named.filter(|(index, _)| type_of(*index).has_shape(shared));
        let last = named.filter(|_| first.is_none());
        // A float would round a number that a double keeps.
        let float = (0..ids.len()).find(|index| matches!(type_of(*index), Type::Float));
        let others = (0..ids.len()).filter(|index| Some(*index) != float);
        let plain = others.chain(float).map(|index| (index, json));
        let start = self.out.len();
        let mut failure = None;
        for (index, value) in first.into_iter().chain(plain).chain(last) {
            put_long(index as i64, self.out);
            let Err(why) = self.value(ids[index], value, origin) else {
                return Ok(());
            };
            self.out.truncate(start);
            // The branch that got furthest is the one that was meant.
            if !matches!(type_of(index), Type::Null) {
                failure = failure.into_iter().chain([why]).max_by_key(Mismatch::depth);
            }
        }
        failure.map_or_else(|| not_a(&Type::Null, json), Err)
    }
}

fn not_a(expected: &Type, value: &Value) -> Checked {
    let expected = match expected {
        Type::Bytes(Some(scale)) | Type::Fixed(.., Some(scale)) => {
            format!("a decimal with at most {scale} places")
        }
        Type::Bytes(None) => "bytes in base64".to_owned(),
        Type::Fixed(_, size, _) => format!("{size} bytes in base64"),
        other => format!("of the type {}", brief(&other.name())),
    };
    mismatch(format!("{} is not {expected}", brief(value)))
}

/// Returns `None` if `value` is not of the type `expected`.
fn put_scalar(expected: &Type, value: &Value, origin: Origin, out: &mut Vec<u8>) -> Option<()> {
    match expected {
        Type::Null => value.as_null()?,
        Type::Boolean => out.push(value.as_bool()?.into()),
        Type::Int => put_long(i32::try_from(value.as_i64()?).ok()?.into(), out),
        Type::Long => put_long(value.as_i64()?, out),
        Type::Float => {
            let number = float(value)?;
            let narrow = number as f32;
            (narrow.is_finite() == number.is_finite()).then(|| out.extend(narrow.to_le_bytes()))?;
        }
        Type::Double => out.extend(float(value)?.to_le_bytes()),
        Type::String => put_bytes(value.as_str()?.as_bytes(), out),
        Type::Enum(_, symbols, _) => {
            let index = symbols.iter().position(|symbol| value == symbol)?;
            put_long(index as i64, out);
        }
        Type::Bytes(scale) => put_bytes(&bytes(value, *scale, origin)?, out),
        Type::Fixed(_, size, scale) => {
            let bytes = bytes(value, *scale, origin)?;
            let padding = size.checked_sub(bytes.len())?;
            if padding > 0 {
                // The sign of a decimal is extended.
                let is_decimal = scale.is_some() && *size <= 1_024;
                let first = bytes.first().filter(|_| is_decimal)?;
                out.resize(out.len() + padding, if *first < 0x80 { 0 } else { 0xff });
            }
            out.extend(bytes);
        }
        Type::Array(_) | Type::Map(_) | Type::Union(..) | Type::Record(..) => return None,
    }
    Some(())
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

fn float(value: &Value) -> Option<f64> {
    match value.as_str() {
        Some(text @ ("NaN" | "Infinity" | "-Infinity")) => text.parse().ok(),
        _ => value.as_f64(),
    }
}

fn bytes(value: &Value, scale: Scale, origin: Origin) -> Option<Vec<u8>> {
    match (origin, scale, value) {
        (Origin::Default, ..) => (value.as_str()?.chars())
            .map(|letter| u8::try_from(letter).ok())
            .collect(),
        (Origin::Document, None, _) => BASE64_STANDARD.decode(value.as_str()?).ok(),
        (Origin::Document, Some(scale), Value::String(text)) => decimal(text, scale),
        // A longer number may have been rounded when it was parsed.
        (Origin::Document, Some(scale), Value::Number(number)) => {
            let text = number.to_string();
            decimal(&text, scale).filter(|_| !number.is_f64() || text.len() <= 16)
        }
        (Origin::Document, Some(_), _) => None,
    }
}

/// The shortest two's complement of the unscaled value.
fn decimal(text: &str, scale: u32) -> Option<Vec<u8>> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let (fraction, scale) = (fraction.trim_end_matches('0'), scale as usize);
    let has_digits = whole.ends_with(|last: char| last.is_ascii_digit());
    (has_digits && fraction.len() <= scale).then_some(())?;
    let unscaled: i128 = format!("{whole}{fraction:0<scale$}").parse().ok()?;
    let sign_bits = unscaled.leading_zeros().max(unscaled.leading_ones());
    Some(unscaled.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec())
}

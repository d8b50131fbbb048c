//! Converts Avro's binary encoding to plain JSON, in one pass and without building values.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Serialize;

use super::{AvroSchema, Scale, Type, TypeId};
use crate::limits::RECORD_DEPTH_MAX;
use crate::schema::{too_deep, too_large};

const TRUNCATED: &str = "it ends too early";

impl AvroSchema {
    pub(crate) fn decode(&self, body: &[u8], len_max: usize) -> Result<String, String> {
        let mut decoding = Decoding {
            types: &self.types,
            rest: body,
            out: Vec::with_capacity(4 * body.len().min(1 << 20)),
            len_max,
        };
        decoding.value(self.root, 0)?;
        if !decoding.rest.is_empty() {
            return Err(format!("{} bytes are left over", decoding.rest.len()));
        }
        Ok(String::from_utf8(decoding.out).expect("JSON is UTF-8"))
    }
}

/// Takes a zigzag varint from the start of `rest`.
pub(crate) fn read_long(rest: &mut &[u8]) -> Result<i64, &'static str> {
    let zigzag = prost_reflect::prost::encoding::decode_varint(rest);
    let zigzag = zigzag.map_err(|_| "it ends too early, or has an invalid number")?;
    Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}

struct Decoding<'a> {
    types: &'a [Type],
    rest: &'a [u8],
    out: Vec<u8>,
    len_max: usize,
}

impl<'a> Decoding<'a> {
    /// Every value has some output, so the limit on that also bounds the time.
    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), String> {
        if depth > RECORD_DEPTH_MAX {
            return Err(too_deep());
        }
        match &self.types[id] {
            Type::Null => self.put(&()),
            Type::Boolean => match self.array()? {
                [byte @ (0 | 1)] => self.put(&(byte == 1)),
                _ => return Err("a boolean is neither 0 nor 1".to_owned()),
            },
            Type::Int => {
                let number = i32::try_from(read_long(&mut self.rest)?);
                self.put(&number.map_err(|_| "an int has more than 32 bits")?);
            }
            Type::Long => read_long(&mut self.rest).map(|number| self.put(&number))?,
            Type::Float => {
                let number = f32::from_le_bytes(self.array()?);
                self.put_float(&number, number.into());
            }
            Type::Double => {
                let number = f64::from_le_bytes(self.array()?);
                self.put_float(&number, number);
            }
            Type::String => self.string()?,
            Type::Bytes(scale) => self.bytes().map(|bytes| self.put_bytes(bytes, *scale))??,
            Type::Fixed(_, size, scale) => {
                let bytes = self.rest.split_off(..*size).ok_or(TRUNCATED)?;
                self.put_bytes(bytes, *scale)?;
            }
            Type::Enum(_, symbols, _) => self.choose(symbols).map(|symbol| self.put(symbol))?,
            Type::Union(branches, shared) => match *self.choose(branches)? {
                id if self.types[id].has_shape(shared) => {
                    self.out.push(b'{');
                    self.put(self.types[id].name());
                    self.out.push(b':');
                    self.value(id, depth + 1)?;
                    self.out.push(b'}');
                }
                id => self.value(id, depth)?,
            },
            Type::Array(items) => self.blocks(*b"[]", *items, depth)?,
            Type::Map(values) => self.blocks(*b"{}", *values, depth)?,
            Type::Record(_, fields) => {
                self.out.push(b'{');
                for field in fields {
                    // A name needs no escapes.
                    self.out.push(b'"');
                    self.out.extend_from_slice(field.name.as_bytes());
                    self.out.extend_from_slice(b"\":");
                    self.value(field.type_id, depth + 1)?;
                    self.out.push(b',');
                }
                self.close(b'}');
            }
        }
        if self.out.len() > self.len_max {
            return Err(too_large(self.len_max));
        }
        Ok(())
    }

    /// The items of an array, or the entries of a map.
    fn blocks(&mut self, [open, close]: [u8; 2], id: TypeId, depth: usize) -> Result<(), String> {
        self.out.push(open);
        loop {
            let count = read_long(&mut self.rest)?;
            if count == 0 {
                self.close(close);
                return Ok(());
            }
            if count < 0 {
                let _block_len = read_long(&mut self.rest)?;
            }
            for _ in 0..count.unsigned_abs() {
                if open == b'{' {
                    self.string()?;
                    self.out.push(b':');
                }
                self.value(id, depth + 1)?;
                self.out.push(b',');
            }
        }
    }

    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }

    fn choose<T>(&mut self, choices: &'a [T]) -> Result<&'a T, &'static str> {
        let index = usize::try_from(read_long(&mut self.rest)?).ok();
        let chosen = index.and_then(|index| choices.get(index));
        chosen.ok_or("the index of a union or an enum is out of range")
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        let (array, rest) = self.rest.split_first_chunk().ok_or(TRUNCATED)?;
        self.rest = rest;
        Ok(*array)
    }

    fn bytes(&mut self) -> Result<&'a [u8], &'static str> {
        let len = usize::try_from(read_long(&mut self.rest)?);
        let len = len.map_err(|_| "a length is negative")?;
        self.rest.split_off(..len).ok_or(TRUNCATED)
    }

    fn string(&mut self) -> Result<(), &'static str> {
        let text = str::from_utf8(self.bytes()?).map_err(|_| "a string is not UTF-8")?;
        self.put(text);
        Ok(())
    }

    fn put(&mut self, value: &(impl Serialize + ?Sized)) {
        serde_json::to_writer(&mut self.out, value).expect("a Vec takes any scalar");
    }

    /// JSON has no numbers for these three values.
    fn put_float(&mut self, number: &impl Serialize, value: f64) {
        match value {
            f64::INFINITY => self.put("Infinity"),
            f64::NEG_INFINITY => self.put("-Infinity"),
            _ if value.is_nan() => self.put("NaN"),
            _ => self.put(number),
        }
    }

    /// A decimal becomes a string, because readers of JSON would round a number.
    fn put_bytes(&mut self, bytes: &[u8], scale: Scale) -> Result<(), &'static str> {
        let Some(scale) = scale else {
            self.put(&BASE64_STANDARD.encode(bytes));
            return Ok(());
        };
        let sign = -i128::from(bytes.first().is_some_and(|first| *first >= 0x80));
        let unscaled = (bytes.iter()).try_fold(sign, |number, byte| {
            number.checked_mul(256)?.checked_add((*byte).into())
        });
        let unscaled = unscaled.ok_or("a decimal has more than 38 digits")?;
        let width = scale as usize + 1;
        let mut text = format!("{:0width$}", unscaled.unsigned_abs());
        if scale > 0 {
            text.insert(text.len() - scale as usize, '.');
        }
        if unscaled < 0 {
            text.insert(0, '-');
        }
        self.put(&text);
        Ok(())
    }
}

//! A `serde` deserializer for the keys of one table, whose errors name the key.
//!
//! The fields of a struct are keys of the enclosing table, unless the file has a table with the name of the
//! struct's key. An enum is a key that names the variant, next to the variant's fields.

use std::fmt;

use serde::de;
use serde::de::value::SeqDeserializer;
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, SeqAccess, Visitor};

use super::fields::{Fields, unknown};

type Names = &'static [&'static str];

/// Reads the value of `key`, which is required.
pub(crate) fn read<T: DeserializeOwned>(
    fields: &Fields<'_>,
    key: &'static str,
) -> Result<T, String> {
    let reader = KeyReader { fields, key };
    let value = reader.read(std::marker::PhantomData);
    let value = value.and_then(|value| value.ok_or_else(|| missing(key)));
    value.map_err(|error| error.to_string())
}

/// The names of the variants of the enum `T`, with their aliases.
pub(crate) fn variant_names<T: DeserializeOwned>() -> Names {
    let empty = toml::Table::new();
    let fields = &Fields::new("", &empty);
    match T::deserialize(KeyReader { fields, key: "" }) {
        Err(Error::Absent { variants }) => variants,
        _ => unreachable!("an empty table has no variant"),
    }
}

#[derive(Clone, Copy)]
struct KeyReader<'a> {
    fields: &'a Fields<'a>,
    key: &'static str,
}

#[derive(Debug)]
enum Error {
    /// The table does not have the key, so its default applies. An enum reports its variants.
    Absent { variants: Names },
    /// The field with this index is absent and has no default.
    Required(usize),
    /// A type rejected its value. The message does not name the key yet.
    Rejected(String),
    /// A complete message.
    Invalid(String),
}

const ABSENT: Error = Error::Absent { variants: &[] };

fn missing(key: &str) -> Error {
    Error::Invalid(format!("a table needs the key {key:?}"))
}

/// The value of a key, or the error that makes its default apply.
fn present<T>(value: Result<Option<T>, String>) -> Result<T, Error> {
    value.map_err(Error::Invalid)?.ok_or(ABSENT)
}

impl KeyReader<'_> {
    fn read<'de, T: DeserializeSeed<'de>>(self, seed: T) -> Result<Option<T::Value>, Error> {
        match seed.deserialize(self) {
            Ok(value) => Ok(Some(value)),
            Err(Error::Absent { .. }) => Ok(None),
            Err(Error::Rejected(why)) if self.fields.has(self.key) => {
                Err(Error::Invalid(format!("{}: {why}", self.key)))
            }
            Err(Error::Rejected(why)) => Err(Error::Invalid(why)),
            Err(error) => Err(error),
        }
    }
}

macro_rules! integers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.visit_u64(present(self.fields.number(self.key))?)
        }
    )*};
}

impl<'de> Deserializer<'de> for KeyReader<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(present(self.fields.text(self.key))?)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(present(self.fields.flag(self.key))?)
    }

    integers! { deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let texts = self.fields.texts(self.key).map_err(Error::Invalid)?;
        visitor.visit_seq(SeqDeserializer::new(texts.into_iter()))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.fields.value(self.key) {
            Some(_) => visitor.visit_some(self),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        keys: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if name == "Duration" {
            let time = present(self.fields.time(self.key))?;
            let parts = [time.as_secs(), time.subsec_nanos().into()];
            return visitor.visit_seq(SeqDeserializer::new(parts.into_iter()));
        }
        if !self.fields.has_table(self.key) {
            return read_struct(self.fields, keys, visitor);
        }
        let nested = present(self.fields.table(self.key))?;
        let value = read_struct(&nested, keys, visitor)?;
        nested.done().map(|()| value).map_err(Error::Invalid)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.fields.text(self.key).map_err(Error::Invalid)? {
            None => Err(Error::Absent { variants }),
            Some(name) if variants.contains(&name.as_str()) => visitor.visit_enum(self),
            Some(name) => Err(Error::Invalid(unknown(self.key, &name, variants))),
        }
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct tuple tuple_struct map identifier ignored_any
    }
}

impl<'de> de::EnumAccess<'de> for KeyReader<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self), Error> {
        Ok((seed.deserialize(self)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for KeyReader<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, _: V) -> Result<V::Value, Error> {
        unreachable!("the fields of a tuple have no keys")
    }

    fn struct_variant<V: Visitor<'de>>(self, keys: Names, visitor: V) -> Result<V::Value, Error> {
        read_struct(self.fields, keys, visitor)
    }
}

fn read_struct<'de, V: Visitor<'de>>(
    fields: &Fields<'_>,
    keys: Names,
    visitor: V,
) -> Result<V::Value, Error> {
    let readers = keys.iter().map(|key| KeyReader { fields, key });
    let value = visitor.visit_seq(StructFields(readers));
    value.map_err(|error| match error {
        Error::Required(index) => missing(keys[index]),
        error => error,
    })
}

/// The fields of a struct, in declaration order. A derived visitor uses the default of a field for
/// which it gets `None`, and goes on with the next one.
struct StructFields<I>(I);

impl<'de, 'a, I: Iterator<Item = KeyReader<'a>>> SeqAccess<'de> for StructFields<I> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        self.0.next().map_or(Ok(None), |reader| reader.read(seed))
    }
}

impl de::Error for Error {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Self::Rejected(why.to_string())
    }

    fn invalid_length(index: usize, _: &dyn de::Expected) -> Self {
        Self::Required(index)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent { .. } | Self::Required(_) => f.write_str("a key is missing"),
            Self::Rejected(why) | Self::Invalid(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Error {}

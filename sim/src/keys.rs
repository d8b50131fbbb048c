//! The tables of a scenario file. `serde` attributes on the types of a plan define their keys, defaults and
//! ranges, for both reading and writing.

mod fields;
pub(crate) mod reader;
pub(crate) mod table;

use std::marker::PhantomData;
use std::time::Duration;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) use fields::{Fields, unknown};
pub(crate) use reader::{read, variant_names};
pub(crate) use table::Table;
pub use table::Value;

/// Parses a number of seconds, with an optional unit `s` or `ms`.
pub(crate) fn parse_time(text: &str) -> Result<Duration, &'static str> {
    let seconds = match text.strip_suffix("ms") {
        Some(ms) => ms.trim().parse::<f64>().map(|ms| ms / 1_000.0),
        None => text.trim_end_matches('s').trim().parse(),
    };
    let time = seconds
        .ok()
        .and_then(|s| Duration::try_from_secs_f64(s).ok());
    time.ok_or("expected a time such as 7.5, 7.5s or 7500ms")
}

/// A default duration.
pub(crate) fn ms<const MS: u64>() -> Duration {
    Duration::from_millis(MS)
}

/// A default number.
pub(crate) fn number<const N: u32, T: TryFrom<u32, Error: std::fmt::Debug>>() -> T {
    N.try_into().expect("the default fits the field")
}

/// A default flag.
pub(crate) fn yes() -> bool {
    true
}

/// With `#[serde(with = "Within::<LOW, HIGH>")]`, a number outside that inclusive range is rejected.
pub(crate) struct Within<const LOW: u64, const HIGH: u64>;

impl<const LOW: u64, const HIGH: u64> Within<LOW, HIGH> {
    pub fn serialize<S: Serializer>(value: &impl Serialize, to: S) -> Result<S::Ok, S::Error> {
        value.serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>, T: TryFrom<u64>>(from: D) -> Result<T, D::Error> {
        let number = Some(u64::deserialize(from)?).filter(|it| (LOW..=HIGH).contains(it));
        let number = number.and_then(|it| it.try_into().ok());
        number.ok_or_else(|| Error::custom(format!("expected {LOW} to {HIGH}")))
    }
}

/// The keys that stand for a value.
pub(crate) trait Keys: Serialize + DeserializeOwned {
    type Value;

    fn of(value: &Self::Value) -> Self;

    /// Returns a message that names the keys, if they are invalid.
    fn into_value(self) -> Result<Self::Value, String>;
}

/// With `#[serde(with = "Via::<K>")]`, a field is read and written as the keys `K`.
pub(crate) struct Via<K>(PhantomData<K>);

impl<K: Keys> Via<K> {
    pub fn serialize<S: Serializer>(value: &K::Value, to: S) -> Result<S::Ok, S::Error> {
        K::of(value).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<K::Value, D::Error> {
        K::deserialize(from)?.into_value().map_err(Error::custom)
    }
}

/// Defines [`Keys`] for a single key, from a function that writes it and one that reads it.
macro_rules! key_type {
    ($name:ident, $key:ty, $value:ty, $write:expr, $read:expr) => {
        #[derive(serde::Serialize, serde::Deserialize)]
        #[serde(transparent)]
        pub(crate) struct $name($key);

        impl $crate::keys::Keys for $name {
            type Value = $value;

            fn of(value: &$value) -> Self {
                let write: fn(&$value) -> $key = $write;
                Self(write(value))
            }

            fn into_value(self) -> Result<$value, String> {
                let read: fn($key) -> Result<$value, String> = $read;
                read(self.0)
            }
        }
    };
}
pub(crate) use key_type;

/// Defines [`Keys`] for a key whose values are the names in a list of pairs.
macro_rules! key_names {
    ($name:ident, $value:ty, $pairs:expr) => {
        $crate::keys::key_type!(
            $name,
            String,
            $value,
            |value| {
                let found = $pairs.into_iter().find(|it| it.1 == *value);
                found.expect("every value has a name").0.to_owned()
            },
            |name| match $pairs.into_iter().find(|it| it.0 == name) {
                Some((_, value)) => Ok(value),
                None => Err(format!("expected one of {:?}", $pairs.map(|it| it.0))),
            }
        );
    };
}
pub(crate) use key_names;

// The value is in permille.
key_type!(Percent, u32, u32, |it| it / 10, |it| Ok(10 * it.min(100)));
key_type!(Seconds, u32, Duration, |it| it.as_secs() as u32, |it| Ok(
    Duration::from_secs(it.into())
));

impl<K: Keys> Keys for Option<K> {
    type Value = Option<K::Value>;

    fn of(value: &Self::Value) -> Self {
        value.as_ref().map(K::of)
    }

    fn into_value(self) -> Result<Self::Value, String> {
        self.map(K::into_value).transpose()
    }
}

//! One table of a scenario file, as it is written.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

/// A header and its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    /// The header line, such as `[[at]]`. Empty for the top level.
    pub header: &'static str,
    /// The keys in file order. Those of nested tables are dotted.
    pub entries: Vec<(String, Value)>,
}

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A duration.
    Time(Duration),
    /// Any other value, in TOML syntax.
    Toml(String),
}

impl Table {
    pub fn new(header: &'static str) -> Self {
        let entries = Vec::new();
        Self { header, entries }
    }

    /// A `[[client]]` table.
    pub fn client(kind: &str) -> Self {
        Self::new("[[client]]").text("kind", kind)
    }

    /// The table of `count` clients without settings, if there are any.
    pub fn clients(kind: &str, count: u16) -> Option<Self> {
        (count > 0).then(|| Self::client(kind).plain("count", count))
    }

    /// The value of `key`, without quotes.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.entries.iter().find_map(|(name, value)| match value {
            Value::Toml(text) if name == key => Some(text.trim_matches('"')),
            _ => None,
        })
    }

    /// Adds the fields of a struct, and of the structs in it.
    pub fn with(self, value: &impl Serialize) -> Self {
        self.with_tables(value, &[])
    }

    /// Like [`Table::with`], but the fields that `nested` names get tables of their own.
    pub fn with_tables(self, value: &impl Serialize, nested: &[&str]) -> Self {
        let value = toml::Value::try_from(value).expect("every plan can be serialized");
        self.add("", "", value, nested)
    }

    /// Adds the name of an enum variant as `do`, then what `between` adds, and then the variant's fields.
    pub fn with_variant(
        self,
        variant: &impl Serialize,
        between: impl FnOnce(Self) -> Self,
    ) -> Self {
        let (name, fields) =
            match toml::Value::try_from(variant).expect("every step can be serialized") {
                toml::Value::Table(variant) => {
                    variant.into_iter().next().expect("a variant has a name")
                }
                name => (
                    name.as_str().unwrap_or_default().to_owned(),
                    toml::Table::new().into(),
                ),
            };
        // A field may replace the name with one of its aliases.
        between(self.text("do", name)).with_tables(&fields, &["match"])
    }

    fn add(mut self, prefix: &str, name: &str, value: toml::Value, nested: &[&str]) -> Self {
        let key = format!("{prefix}{name}");
        match (value.clone().try_into(), value) {
            (Ok(time), toml::Value::Table(_)) => self.time(&key, time),
            (_, toml::Value::Table(fields)) => {
                let prefix = if nested.contains(&name) {
                    key + "."
                } else {
                    prefix.to_owned()
                };
                fields.into_iter().fold(self, |table, (name, value)| {
                    table.add(&prefix, &name, value, nested)
                })
            }
            (_, value) => match self.entries.iter_mut().find(|it| it.0 == key) {
                Some(entry) => {
                    entry.1 = Value::Toml(value.to_string());
                    self
                }
                None => self.plain(&key, value),
            },
        }
    }

    /// Adds a number or a boolean.
    pub fn plain(mut self, key: &str, value: impl fmt::Display) -> Self {
        self.entries
            .push((key.to_owned(), Value::Toml(value.to_string())));
        self
    }

    /// Adds a string.
    pub fn text(self, key: &str, value: impl fmt::Display) -> Self {
        self.plain(key, toml::Value::String(value.to_string()))
    }

    pub fn time(mut self, key: &str, time: Duration) -> Self {
        self.entries.push((key.to_owned(), Value::Time(time)));
        self
    }

    /// Adds `value` with `add`, if there is one.
    pub fn optional<T>(
        self,
        key: &'static str,
        value: Option<T>,
        add: fn(Self, &'static str, T) -> Self,
    ) -> Self {
        match value {
            Some(value) => add(self, key, value),
            None => self,
        }
    }
}

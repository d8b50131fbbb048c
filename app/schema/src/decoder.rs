//! Decodes the keys and values that say which schema they have: by a schema id, or by a Sparkplug name.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::encoder::MAGIC;
use crate::limits::SCHEMA_MEMORY_MAX;
use crate::sparkplug::{Births, Name};
use crate::{Lookup, LookupError, Schema, lookup};

/// What a cached result counts for, besides its schema.
const ENTRY_BYTES: usize = 256;

/// The header in which newer serializers put the GUID of the value's schema.
const GUID_HEADER: &[u8] = b"__value_schema_id";

/// The result of decoding a key or a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decoded {
    /// It names no schema.
    Plain,
    /// It is decoded.
    Json {
        /// The JSON, on one line.
        text: String,
        /// `Avro`, `Protobuf`, `JSON Schema` or `Sparkplug B`.
        format: &'static str,
        /// The id of its schema; `None` for Sparkplug.
        schema_id: Option<u32>,
    },
    /// It seems to name a schema, but is not decoded for the reason in this clause.
    Failed(String),
}

/// A value with what else decides how it is decoded.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// The MQTT topic name, or the key of a Kafka record.
    pub name: &'a [u8],
    /// The timestamp, in ms since 1970.
    pub time_ms: i64,
    /// Whether a header is one for which [`Decoder::is_guid_header`] holds.
    pub has_guid: bool,
    /// The value.
    pub value: &'a [u8],
}

/// Decodes the records of one reader, in their order. It caches schemas and birth messages.
pub struct Decoder {
    topic: Option<String>,
    schemas: BTreeMap<u32, Result<Schema, String>>,
    /// By id and topic or MQTT name: why the id may be another registry's. `None` if no id can be.
    foreign: Option<BTreeMap<(u32, String), Option<String>>>,
    /// The estimated memory of both.
    len: usize,
    births: Births,
}

impl Decoder {
    /// A decoder for the records of the Kafka `topic`, or else for MQTT messages, which have no keys.
    #[must_use]
    pub fn new(topic: Option<&str>) -> Self {
        Self {
            topic: topic.map(str::to_owned),
            schemas: BTreeMap::new(),
            foreign: Some(BTreeMap::new()),
            len: 0,
            births: Births::default(),
        }
    }

    /// Whether a header with this key names the schema of the value.
    #[must_use]
    pub fn is_guid_header(key: &[u8]) -> bool {
        key == GUID_HEADER
    }

    /// False if the result for `value`, with the key or MQTT topic `name`, cannot be JSON.
    #[must_use]
    pub fn may_decode(name: &[u8], value: &[u8]) -> bool {
        schema_id(value).is_some() || Name::parse(name).is_some()
    }

    /// Decodes a value.
    ///
    /// # Errors
    /// Why the cluster cannot provide a schema or a birth message now.
    pub fn value(
        &mut self,
        lookup: &mut dyn Lookup,
        message: Message<'_>,
    ) -> Result<Decoded, String> {
        if message.has_guid {
            let why = "a header names its schema by a GUID, which is not supported";
            return Ok(Decoded::Failed(why.to_owned()));
        }
        // An empty payload deletes a retained message.
        let Some(name) = Name::parse(message.name).filter(|_| !message.value.is_empty()) else {
            return self.by_id(lookup, message.name, message.value);
        };
        Ok(match usable(self.births.decode(lookup, name, message))? {
            Ok(text) => Decoded::Json {
                text,
                format: "Sparkplug B",
                schema_id: None,
            },
            Err(why) => Decoded::Failed(format!("it is not Sparkplug B: {why}")),
        })
    }

    /// Decodes a key, which only a schema id can describe.
    ///
    /// # Errors
    /// Why the registry cannot provide the schema now.
    pub fn key(&mut self, lookup: &mut dyn Lookup, bytes: &[u8]) -> Result<Decoded, String> {
        match self.topic {
            Some(_) => self.by_id(lookup, &[], bytes),
            None => Ok(Decoded::Plain),
        }
    }

    fn by_id(
        &mut self,
        lookup: &mut dyn Lookup,
        name: &[u8],
        bytes: &[u8],
    ) -> Result<Decoded, String> {
        let Some((id, body)) = schema_id(bytes) else {
            return Ok(Decoded::Plain);
        };
        if self.len > 2 * SCHEMA_MEMORY_MAX {
            self.schemas.clear();
            self.refresh();
        }
        if let Some(why) = self.why_foreign(lookup, id, name)? {
            return Ok(Decoded::Failed(format!("schema {id} is not used: {why}")));
        }
        if !self.schemas.contains_key(&id) {
            let definition = lookup::get(lookup, &format!("/schemas/ids/{id}"));
            let schema =
                usable(definition.and_then(|definition| lookup::parse(lookup, &definition)))?;
            self.len += ENTRY_BYTES + schema.as_ref().map_or(0, |schema| schema.memory);
            self.schemas.insert(id, schema);
        }
        Ok(match &self.schemas[&id] {
            Ok(schema) => match schema.decode(body) {
                Ok(text) => Decoded::Json {
                    text,
                    format: schema.format().name(),
                    schema_id: Some(id),
                },
                Err(why) => Decoded::Failed(format!("it is no record of schema {id}: {why}")),
            },
            Err(why) => Decoded::Failed(format!("schema {id} is not available: {why}")),
        })
    }

    /// Makes the decoder ask again for missing or denied schemas, and about mirrored topics. A reader
    /// that waits for new records calls it, because a link may bring a topic, or a schema after its record.
    pub fn refresh(&mut self) {
        self.schemas.retain(|_, schema| schema.is_ok());
        self.foreign = Some(BTreeMap::new());
        let kept = self.schemas.values().flatten();
        self.len = kept.map(|schema| ENTRY_BYTES + schema.memory).sum();
    }

    /// Forgets the birth messages after `time_ms`. A reader that skips records passes them newest first,
    /// and calls this before each.
    pub fn rewind_to(&mut self, time_ms: i64) {
        self.births.rewind_to(time_ms);
    }

    /// Why `id` may mean another schema in the topic, or in the MQTT topic `name`.
    fn why_foreign(
        &mut self,
        lookup: &mut dyn Lookup,
        id: u32,
        name: &[u8],
    ) -> Result<Option<String>, String> {
        let Some(known) = &mut self.foreign else {
            return Ok(None);
        };
        let (kind, place) = match &self.topic {
            Some(topic) => ("topic", topic.clone()),
            None => ("name", String::from_utf8_lossy(name).into_owned()),
        };
        let entry = match known.entry((id, place)) {
            Entry::Occupied(entry) => return Ok(entry.get().clone()),
            Entry::Vacant(entry) => entry,
        };
        let path = format!("/usable?id={id}&{kind}={}", lookup::escape(&entry.key().1));
        let is_usable_everywhere = usable(lookup::get(lookup, &path))?;
        if is_usable_everywhere == Ok(true) {
            self.foreign = None;
            return Ok(None);
        }
        self.len += ENTRY_BYTES + entry.key().1.len();
        Ok(entry.insert(is_usable_everywhere.err()).clone())
    }
}

/// Separates an outage, the outer error, from a result that may be cached.
fn usable<T>(result: Result<T, LookupError>) -> Result<Result<T, String>, String> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(LookupError::Unusable(why)) => Ok(Err(why)),
        Err(LookupError::Unavailable(why)) => Err(why),
    }
}

/// The schema id at the start of `bytes`, and the rest.
fn schema_id(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, body) = bytes.strip_prefix(&[MAGIC])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), body))
}

//! Encodes JSON documents as records of a registered schema.

use serde::Deserialize;

use crate::{Definition, Lookup, LookupError, Schema, escape, lookup};

/// The first byte of a record whose next four bytes are its schema id.
pub(crate) const MAGIC: u8 = 0;

/// Encodes with one schema.
pub struct Encoder {
    id: u32,
    schema: Schema,
    /// The indexes of the Protobuf message.
    message: Vec<usize>,
}

#[derive(Deserialize)]
struct Version {
    id: u32,
    #[serde(flatten)]
    definition: Definition,
}

impl Encoder {
    /// Uses `version` of `subject`, or the latest. `message` names a message of a Protobuf schema; the
    /// default is its first.
    ///
    /// # Errors
    /// [`LookupError`].
    pub fn new(
        lookup: &mut dyn Lookup,
        subject: &str,
        version: Option<u32>,
        message: Option<&str>,
    ) -> Result<Self, LookupError> {
        let version = version.map_or("latest".to_owned(), |number| number.to_string());
        let path = format!("/subjects/{}/versions/{version}", escape(subject));
        let Version { id, definition } = lookup::get(lookup, &path)?;
        let schema = lookup::parse(lookup, &definition)?;
        let message = match (schema.protobuf(), message) {
            (Some(schema), name) => schema.indexes_of(name),
            (None, None) => Ok(Vec::new()),
            (None, Some(_)) => Err("only a Protobuf schema has messages".to_owned()),
        };
        Ok(Self {
            id,
            schema,
            message: message.map_err(LookupError::Unusable)?,
        })
    }

    /// The record for the document `json`.
    ///
    /// # Errors
    /// Why the document does not fit the schema, as a clause.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, String> {
        let mut record = vec![MAGIC];
        record.extend(self.id.to_be_bytes());
        let encoded = self.schema.encode(json, &self.message, &mut record);
        encoded.map_err(|why| format!("it does not fit schema {}: {why}", self.id))?;
        Ok(record)
    }
}

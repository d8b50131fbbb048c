//! `--schema` and `--key-schema` of `produce`: keys and values from JSON, by registered schemas.

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::Args;
use highwater_client::kafka::Client;
use highwater_history::ClientLookup;
use highwater_protocol_kafka::batch::WireRecord;
use highwater_schema::Encoder;
use serde_json::value::RawValue;

use super::super::failure::Failure;

/// The options that choose the schemas.
#[derive(Args)]
pub(super) struct SchemaArgs {
    /// Encode each value, which is JSON, with the latest schema of this subject.
    #[arg(long, value_name = "SUBJECT")]
    schema: Option<String>,
    /// Use this version of --schema.
    #[arg(long, value_name = "NUMBER", requires = "schema")]
    schema_version: Option<u32>,
    /// Use this message of a Protobuf --schema [default: its first].
    #[arg(long, value_name = "NAME", requires = "schema")]
    schema_message: Option<String>,
    /// Encode each key, which is JSON, with the latest schema of this subject.
    #[arg(long, value_name = "SUBJECT")]
    key_schema: Option<String>,
}

/// The encoders of the key and of the value.
#[derive(Default)]
pub(super) struct Encoders([Option<Encoder>; 2]);

/// The JSON of the key and of the value, as far as they are to be encoded and are not null.
type Documents = [Option<Bytes>; 2];

const NAMES: [&str; 2] = ["key", "value"];

impl SchemaArgs {
    pub(super) fn encoders(&self, client: &Client) -> Result<Encoders, Failure> {
        let mut lookup = ClientLookup(client.sibling());
        let mut encoder = |subject: &Option<String>, version, message| {
            let encoder = subject
                .as_deref()
                .map(|subject| Encoder::new(&mut lookup, subject, version, message));
            encoder
                .transpose()
                .map_err(|error| Failure::failed(format!("cannot get the schema: {error}")))
        };
        Ok(Encoders([
            encoder(&self.key_schema, None, None)?,
            encoder(
                &self.schema,
                self.schema_version,
                self.schema_message.as_deref(),
            )?,
        ]))
    }
}

impl Encoders {
    /// Takes the documents out of a jsonl `line`, in which they are JSON and not strings. Returns the rest.
    pub(super) fn split(&self, line: Bytes) -> (Bytes, Documents) {
        let fields = self
            .0
            .iter()
            .any(Option::is_some)
            .then(|| serde_json::from_slice(&line).ok());
        let Some(mut fields): Option<BTreeMap<String, &RawValue>> = fields.flatten() else {
            return (line, Documents::default());
        };
        let documents = std::array::from_fn(|index| {
            self.0[index].as_ref()?;
            fields.remove(&format!("{}_schema_id", NAMES[index]));
            let json = fields.remove(NAMES[index])?.get();
            (json != "null").then(|| line.slice_ref(json.as_bytes()))
        });
        (
            serde_json::to_vec(&fields)
                .expect("its keys are strings")
                .into(),
            documents,
        )
    }

    /// Puts `documents` into `record`, and encodes its key and its value.
    pub(super) fn encode(
        &self,
        record: &mut WireRecord,
        documents: Documents,
    ) -> Result<(), String> {
        for (index, (bytes, document)) in [&mut record.key, &mut record.value]
            .into_iter()
            .zip(documents)
            .enumerate()
        {
            if let Some((encoder, json)) = self.0[index]
                .as_ref()
                .and_then(|encoder| Some((encoder, bytes.take().or(document)?)))
            {
                let encoded = encoder
                    .encode(&json)
                    .map_err(|why| format!("the {} cannot be encoded: {why}", NAMES[index]));
                *bytes = Some(encoded?.into());
            }
        }
        Ok(())
    }

    pub(super) fn encodes_values(&self) -> bool {
        self.0[1].is_some()
    }
}

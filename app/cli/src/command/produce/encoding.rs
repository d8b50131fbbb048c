//! `--schema` and `--key-schema` of `produce`: keys and values from JSON, by registered schemas.

use std::collections::BTreeMap;
use std::iter::zip;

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
pub(super) struct Encoders {
    key: Option<Encoder>,
    value: Option<Encoder>,
}

/// The JSON of the key and of the value, as far as they are to be encoded and are not null.
type Documents = [Option<Bytes>; 2];

impl SchemaArgs {
    pub(super) fn encoders(&self, client: &Client) -> Result<Encoders, Failure> {
        let mut lookup = ClientLookup(client.sibling());
        let mut encoder = |subject: &Option<String>, version, message| {
            let encoder = Encoder::new(&mut lookup, subject.as_ref()?, version, message);
            Some(encoder.map_err(|why| Failure::failed(format!("cannot get the schema: {why}"))))
        };
        let message = self.schema_message.as_deref();
        Ok(Encoders {
            key: encoder(&self.key_schema, None, None).transpose()?,
            value: encoder(&self.schema, self.schema_version, message).transpose()?,
        })
    }
}

impl Encoders {
    /// Takes the documents out of a jsonl `line`, in which they are JSON and not strings. Returns the rest.
    pub(super) fn split(&self, line: Bytes) -> (Bytes, Documents) {
        if self.key.is_none() && self.value.is_none() {
            return (line, Documents::default());
        }
        let Ok(mut fields) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(&line) else {
            return (line, Documents::default());
        };
        let documents = self.named().map(|(name, encoder)| {
            encoder?;
            fields.remove(&format!("{name}_schema_id"));
            let json = fields.remove(name)?.get();
            (json != "null").then(|| line.slice_ref(json.as_bytes()))
        });
        let rest = serde_json::to_vec(&fields).expect("its keys are strings");
        (rest.into(), documents)
    }

    /// Puts `documents` into `record`, and encodes its key and its value.
    pub(super) fn encode(
        &self,
        record: &mut WireRecord,
        documents: Documents,
    ) -> Result<(), String> {
        let parts = zip([&mut record.key, &mut record.value], documents);
        for ((name, encoder), (bytes, document)) in zip(self.named(), parts) {
            if let Some(encoder) = encoder
                && let Some(json) = bytes.take().or(document)
            {
                let failed = |why| format!("the {name} cannot be encoded: {why}");
                *bytes = Some(encoder.encode(&json).map_err(failed)?.into());
            }
        }
        Ok(())
    }

    pub(super) fn encodes_values(&self) -> bool {
        self.value.is_some()
    }

    fn named(&self) -> [(&str, Option<&Encoder>); 2] {
        [("key", self.key.as_ref()), ("value", self.value.as_ref())]
    }
}

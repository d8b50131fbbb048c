//! A parsed schema of any format.

use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::avro::AvroSchema;
use crate::definition::{Dependencies, Resolve};
use crate::json::JsonSchema;
use crate::limits::{SCHEMA_BYTES_MAX, SCHEMA_MEMORY_MAX, json_bytes_max, json_memory};
use crate::protobuf::{self, ProtobufSchema};
use crate::{Definition, Format, LookupError};

/// Equal for schemas that have the same references and differ only in layout.
pub type Fingerprint = [u8; 32];

/// A valid schema, with all that it refers to.
pub struct Schema {
    parsed: Parsed,
    fingerprint: Fingerprint,
    len: usize,
    /// The estimated size in memory.
    pub(crate) memory: usize,
}

enum Parsed {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json(JsonSchema),
}

impl Schema {
    /// Parses `definition`, whose references `resolve` finds.
    ///
    /// # Errors
    /// Those of `resolve`, and [`LookupError::Unusable`] if the schema is invalid or beyond a limit.
    pub fn parse(definition: &Definition, resolve: &mut Resolve<'_>) -> Result<Self, LookupError> {
        let text = &definition.text;
        if text.len() > SCHEMA_BYTES_MAX {
            let why = format!("it has more than {SCHEMA_BYTES_MAX} bytes");
            return Err(LookupError::Unusable(why));
        }
        let others = Dependencies::of(definition, resolve)?;
        let texts = others.all.iter().map(|other| &*other.text).chain([&**text]);
        let memory: usize = match definition.format {
            Format::Avro | Format::Json => texts.map(json_memory).sum(),
            Format::Protobuf => texts.flat_map(protobuf::memory_of).sum(),
        };
        // The Protobuf compiler checks the files that are really imported.
        if memory > SCHEMA_MEMORY_MAX && definition.format != Format::Protobuf {
            return Err(LookupError::Unusable(too_many_declarations()));
        }
        let parsed = match definition.format {
            Format::Avro => AvroSchema::parse(text, &others).map(|(a, b)| (Parsed::Avro(a), b)),
            Format::Json => JsonSchema::parse(text, &others).map(|(a, b)| (Parsed::Json(a), b)),
            Format::Protobuf => {
                ProtobufSchema::parse(text, &others).map(|(a, b)| (Parsed::Protobuf(a), b))
            }
        };
        let (parsed, canonical) = parsed.map_err(LookupError::Unusable)?;
        let mut references = definition.references.clone();
        references.sort();
        let identity = serde_json::to_vec(&(definition.format, references, canonical));
        Ok(Self {
            parsed,
            fingerprint: Sha256::digest(identity.expect("it has only strings")).into(),
            len: others.len,
            memory: others.len + memory.min(SCHEMA_MEMORY_MAX),
        })
    }

    /// The format.
    #[must_use]
    pub fn format(&self) -> Format {
        match self.parsed {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// See [`Fingerprint`].
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// The size of its text and of those that it refers to, in bytes.
    #[must_use]
    pub fn source_len(&self) -> usize {
        self.len
    }

    /// The `.proto` text of a Protobuf schema that was given as a descriptor.
    #[must_use]
    pub fn converted_text(&self) -> Option<&str> {
        self.protobuf()?.converted_text.as_deref()
    }

    /// The `FileDescriptorProto` of a Protobuf schema, in base64, with the file name `name`.
    #[must_use]
    pub fn serialized(&self, name: &str) -> Option<String> {
        Some(self.protobuf()?.serialized(name))
    }

    pub(crate) fn protobuf(&self) -> Option<&ProtobufSchema> {
        match &self.parsed {
            Parsed::Protobuf(schema) => Some(schema),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// Checks that a reader with this schema can read every record that is written with `writer`.
    ///
    /// # Errors
    /// The first reason why it may not, as a clause.
    pub fn can_read(&self, writer: &Self) -> Result<(), String> {
        match (&self.parsed, &writer.parsed) {
            _ if self.fingerprint == writer.fingerprint => Ok(()),
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.can_read(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.can_read(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.can_read(writer),
            _ => Err(format!(
                "the reader's format is {}, and the writer's is {}",
                self.format().name(),
                writer.format().name()
            )),
        }
    }

    /// Converts `body`, the part of a record after the schema id, to JSON on one line.
    ///
    /// # Errors
    /// Why it is not a record of this schema, or which limit it exceeds, as a clause.
    pub fn decode(&self, body: &[u8]) -> Result<String, String> {
        let len_max = json_bytes_max(body.len());
        match &self.parsed {
            Parsed::Avro(schema) => schema.decode(body, len_max),
            Parsed::Protobuf(schema) => schema.decode(body, len_max),
            Parsed::Json(_) => JsonSchema::decode(body),
        }
    }

    /// Appends the encoding of the document `json`. `message` has the indexes of a Protobuf message.
    pub(crate) fn encode(
        &self,
        json: &[u8],
        message: &[usize],
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let document: Value = serde_json::from_slice(json).map_err(not_json)?;
        match &self.parsed {
            Parsed::Avro(schema) => schema.encode(&document, out),
            Parsed::Protobuf(schema) => schema.encode(&document, message, out),
            Parsed::Json(schema) => {
                schema.validate(&document)?;
                out.extend_from_slice(json.trim_ascii());
                Ok(())
            }
        }
    }
}

/// The clause for a text that does not parse.
pub(crate) fn not_json(error: serde_json::Error) -> String {
    format!("it is not JSON: {error}")
}

/// The clause for a record whose JSON would have more than `len_max` bytes.
pub(crate) fn too_large(len_max: usize) -> String {
    format!("its JSON would have more than {len_max} bytes")
}

/// The clause for a schema above [`SCHEMA_MEMORY_MAX`].
pub(crate) fn too_many_declarations() -> String {
    "with what it refers to, it has too many declarations for the length of their names".to_owned()
}

/// The clause for a record that is nested too deeply.
pub(crate) fn too_deep() -> String {
    let depth = crate::limits::RECORD_DEPTH_MAX;
    format!("its values are nested deeper than {depth} levels")
}

//! A schema as a registry stores it: its text, its format, and the schemas that it refers to.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};

use crate::LookupError;
use crate::limits::{CLOSURE_BYTES_MAX, REFERENCE_DEPTH_MAX, REFERENCES_MAX};

/// The language of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    /// Apache Avro.
    #[default]
    Avro,
    /// Protocol Buffers, proto2 or proto3.
    Protobuf,
    /// JSON Schema, draft 4 to 2020-12.
    Json,
}

impl Format {
    /// Its name for users.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "Avro",
            Self::Protobuf => "Protobuf",
            Self::Json => "JSON Schema",
        }
    }

    fn is_default(&self) -> bool {
        *self == Self::Avro
    }
}

/// Gives a name in one schema the meaning of another registered schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// The full name of an Avro type, the path of a Protobuf import, or the URL in a `$ref`.
    pub name: String,
    /// The subject of the other schema.
    pub subject: String,
    /// Its version. In a request, -1 stands for the latest.
    pub version: i32,
}

/// The fields of a schema in the REST API and in the topic `_schemas`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The format.
    #[serde(rename = "schemaType", skip_serializing_if = "Format::is_default")]
    #[serde(default, deserialize_with = "or_default")]
    pub format: Format,
    /// The references.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(default, deserialize_with = "or_default")]
    pub references: Vec<Reference>,
    /// The text. For Protobuf, it may be a `FileDescriptorProto` in base64.
    #[serde(rename = "schema")]
    pub text: String,
}

fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

/// Finds the schema that a reference refers to.
pub(crate) type Resolve<'a> = dyn FnMut(&Reference) -> Result<Arc<Definition>, LookupError> + 'a;

/// The schemas that a schema refers to, directly or not.
#[derive(Default)]
pub(crate) struct Dependencies {
    /// Each comes after those that it refers to.
    pub(crate) all: Vec<Arc<Definition>>,
    /// The index in `all` for the name of each reference.
    pub(crate) names: BTreeMap<String, usize>,
    versions: BTreeMap<(String, i32), usize>,
    reference_count: usize,
    /// The size of all texts, with that of the schema itself.
    pub(crate) len: usize,
}

impl Dependencies {
    pub(crate) fn of(root: &Definition, resolve: &mut Resolve<'_>) -> Result<Self, LookupError> {
        let mut dependencies = Self::default();
        dependencies.add(root, resolve, 0)?;
        Ok(dependencies)
    }

    /// Adds the references of `definition`, which is `depth` references away from the root.
    fn add(
        &mut self,
        definition: &Definition,
        resolve: &mut Resolve<'_>,
        depth: usize,
    ) -> Result<(), LookupError> {
        let invalid = |why: String| Err(LookupError::Unusable(why));
        self.len += definition.text.len();
        self.reference_count += definition.references.len();
        if self.len > CLOSURE_BYTES_MAX || self.reference_count > REFERENCES_MAX {
            return invalid(format!(
                "with the schemas that it refers to, it has more than {CLOSURE_BYTES_MAX} bytes or \
                 {REFERENCES_MAX} references"
            ));
        }
        if depth > REFERENCE_DEPTH_MAX {
            return invalid(format!(
                "its references form a cycle, or a chain of more than {REFERENCE_DEPTH_MAX}"
            ));
        }
        for reference in &definition.references {
            let version = (reference.subject.clone(), reference.version);
            if !self.versions.contains_key(&version) {
                let other = resolve(reference)?;
                if other.format != definition.format {
                    let (name, format) = (&reference.name, other.format.name());
                    return invalid(format!("the reference {name} is to a schema in {format}"));
                }
                self.add(&other, resolve, depth + 1)?;
                self.versions.insert(version.clone(), self.all.len());
                self.all.push(other);
            }
            // If two schemas use one name for different versions, that of the root applies.
            let index = self.versions[&version];
            let named = self.names.entry(reference.name.clone()).or_insert(index);
            if depth == 0 {
                *named = index;
            }
        }
        Ok(())
    }
}

//! How decoders and encoders get schemas from a registry.

use std::sync::Arc;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use crate::{Definition, Reference, Schema};

/// Why there is no schema or birth message. Both have a clause for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// It does not exist, is invalid, or may not be read. Show the record as bytes.
    #[error("{0}")]
    Unusable(String),
    /// The cluster cannot say now. Retry later, or fail.
    #[error("{0}")]
    Unavailable(String),
}

/// What decoding and encoding need from a cluster, with the rights of one user.
pub trait Lookup {
    /// The body of the registry's response to a GET of `path`.
    ///
    /// # Errors
    /// [`LookupError`].
    fn get(&mut self, path: &str) -> Result<Vec<u8>, LookupError>;

    /// The timestamp and the payload of the last message with the MQTT topic `name` up to `time_ms`.
    ///
    /// # Errors
    /// [`LookupError`].
    fn last_message(
        &mut self,
        name: &str,
        time_ms: i64,
    ) -> Result<Option<(i64, Vec<u8>)>, LookupError>;
}

/// `subject` as a segment of a path.
#[must_use]
pub fn escape(subject: &str) -> String {
    utf8_percent_encode(subject, NON_ALPHANUMERIC).to_string()
}

pub(crate) fn get<T: DeserializeOwned>(
    lookup: &mut dyn Lookup,
    path: &str,
) -> Result<T, LookupError> {
    let invalid =
        |error| LookupError::Unusable(format!("the registry's response is invalid: {error}"));
    serde_json::from_slice(&lookup.get(path)?).map_err(invalid)
}

/// Parses `definition` with its references, which may have been soft-deleted since.
pub(crate) fn parse(
    lookup: &mut dyn Lookup,
    definition: &Definition,
) -> Result<Schema, LookupError> {
    Schema::parse(definition, &mut |reference: &Reference| {
        let (subject, version) = (escape(&reference.subject), reference.version);
        let path = format!("/subjects/{subject}/versions/{version}?deleted=true");
        get(lookup, &path).map(Arc::new)
    })
}

//! Reads Kafka's `server.properties`.

use std::fs;
use std::path::Path;

use highwater_client::properties::{self, Entry};

use super::Property;
use crate::settings_file::FileError;

/// Reads the entries of `path` in order, with values trimmed as Kafka trims them. A file that is not
/// UTF-8 is read as ISO 8859-1, which is Java's encoding.
///
/// # Errors
/// [`FileError::Unreadable`] or [`FileError::BadEscape`].
pub fn read(path: &Path) -> Result<Vec<Property>, FileError> {
    let unreadable = |why: String| FileError::Unreadable {
        path: path.to_owned(),
        why,
    };
    let bytes = fs::read(path).map_err(|error| unreadable(error.to_string()))?;
    let text = properties::decode(bytes);
    parse(&path.display().to_string(), &text).map_err(|line| FileError::BadEscape {
        place: format!("{}:{line}", path.display()),
    })
}

/// Parses the `text` of the file `name`. The error is the line of a malformed `\u` escape.
pub(super) fn parse(name: &str, text: &str) -> Result<Vec<Property>, usize> {
    let entries = properties::parse(text, &[])?.into_iter();
    let property = |entry: Entry| Property {
        place: format!("{name}:{}", entry.line),
        key: entry.key,
        value: entry.value,
        may_be_other_variable: false,
    };
    Ok(entries.map(property).collect())
}

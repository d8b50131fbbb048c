//! Reads Kafka's `server.properties`.

use std::path::Path;

use highwater_client::properties::{self, Entry};

use super::Property;
use crate::settings_file::FileError;

/// Reads the entries of `path` in order, with values trimmed as Kafka trims them.
///
/// # Errors
/// [`FileError::Unreadable`] or [`FileError::BadEscape`].
pub fn read(path: &Path) -> Result<Vec<Property>, FileError> {
    let text = highwater_text::read(path, &properties::COMMENT_MARKS);
    let text = text.map_err(|error| FileError::of_read(path, &error))?;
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

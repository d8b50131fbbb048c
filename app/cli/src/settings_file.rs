//! Parses the TOML settings file into keys and values with line numbers.
//!
//! A dotted key may be bare (`log.retention.ms = 1000`), quoted, or nested in a table
//! (`[log.retention]`); all forms name the same setting.

use std::io;
use std::path::{Path, PathBuf};

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{SettingError, SettingsLimits, broker_key, shown_key};
use highwater_types::shown_secret_path;
use toml::de::{DeTable, DeValue};

use crate::units::setting::to_plain;

/// One setting of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The line number, 1-based.
    pub line: usize,
    /// The dotted key.
    pub key: String,
    /// The value, as a string.
    pub value: String,
}

/// An error in the settings file or flags.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The file cannot be read.
    // After `-c KEY= VALUE`, the value is taken for the path.
    #[error(
        "cannot read the settings file {}: {why}. Check the path.",
        shown_secret_path(path)
    )]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The OS error message.
        why: String,
    },
    /// The file has another encoding.
    #[error("{}: {why}", path.display())]
    NotText {
        /// The file.
        path: PathBuf,
        /// The line, and what to do.
        why: String,
    },
    /// The file is not TOML.
    #[error("{place}: not TOML: {why}{hint}")]
    NotToml {
        /// File and line.
        place: String,
        /// The parser's message.
        why: String,
        /// Advice, if the file appears to be in another format.
        hint: &'static str,
    },
    /// A properties file has a `\u` that four hexadecimal digits do not follow.
    #[error("{place}: \\u needs four hexadecimal digits; write a backslash as \\\\")]
    BadEscape {
        /// File and line.
        place: String,
    },
    /// A value of a type that no setting accepts.
    #[error("{place}: {key} is {found}; expected a string, a number or a boolean")]
    WrongType {
        /// File and line.
        place: String,
        /// The key.
        key: String,
        /// A description of the value's type.
        found: &'static str,
    },
    /// A duration or a size that does not fit its setting.
    #[error("{place}: invalid value for {key}: {why}")]
    BadUnit {
        /// File and line, or the flag.
        place: String,
        /// The key.
        key: String,
        /// What to write instead.
        why: String,
    },
    /// An unknown key or an invalid value.
    #[error("{place}: {error}")]
    Invalid {
        /// File and line, the environment variable, or the flag.
        place: String,
        /// The validation error.
        error: SettingError,
    },
}

impl FileError {
    pub(crate) fn of_read(path: &Path, error: &io::Error) -> Self {
        let (path, why) = (path.to_owned(), error.to_string());
        match error.kind() {
            io::ErrorKind::InvalidData => Self::NotText { path, why },
            _ => Self::Unreadable { path, why },
        }
    }
}

/// Reads `path`.
///
/// # Errors
/// See [`FileError`].
pub fn read(path: &Path) -> Result<Vec<Entry>, FileError> {
    let text = highwater_text::read(path, &['#']);
    let text = text.map_err(|error| FileError::of_read(path, &error))?;
    let place = |at: usize| format!("{}:{}", path.display(), line_of(&text, at));
    let table = DeTable::parse(&text).map_err(|error| FileError::NotToml {
        place: place(error.span().map_or(0, |span| span.start)),
        why: error.message().to_owned(),
        hint: if error.message().contains("dotted key") {
            QUOTE_HINT
        } else {
            hint(&text, error.span().map_or(0, |span| span.start))
        },
    })?;
    let mut entries = Vec::new();
    flatten("", table.get_ref(), &mut |key, at, value| {
        let value = as_text(value).map_err(|found| FileError::WrongType {
            place: place(at),
            key: shown_key(&key).into_owned(),
            found,
        })?;
        entries.push(Entry {
            line: line_of(&text, at),
            key,
            value,
        });
        Ok(())
    })?;
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

fn flatten(
    prefix: &str,
    table: &DeTable<'_>,
    take: &mut impl FnMut(String, usize, &DeValue<'_>) -> Result<(), FileError>,
) -> Result<(), FileError> {
    for (name, value) in table {
        let dot = if prefix.is_empty() { "" } else { "." };
        let key = format!("{prefix}{dot}{}", name.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) => flatten(&key, inner, take)?,
            value => take(key, name.span().start, value)?,
        }
    }
    Ok(())
}

/// Converts a value to a string; array items are joined with commas.
pub(crate) fn as_text(value: &DeValue<'_>) -> Result<String, &'static str> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map(|number| number.to_string())
            .map_err(|_| "an integer that exceeds 64 bits"),
        DeValue::Boolean(word) => Ok(word.to_string()),
        DeValue::Array(items) => {
            let items: Result<Vec<_>, _> =
                items.iter().map(|item| as_text(item.get_ref())).collect();
            Ok(items?.join(","))
        }
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Datetime(_) => Err("a date"),
        DeValue::Table(_) => Err("a table"),
    }
}

/// A hint for a file in Kafka's properties format: `key=value` lines without quotes.
fn hint(text: &str, at: usize) -> &'static str {
    let line = text.lines().nth(line_of(text, at) - 1).unwrap_or_default();
    let plain = line
        .split_once('=')
        .is_some_and(|(_, value)| !value.trim().is_empty() && !value.contains(['"', '\'', '[']));
    let has_unit = line.split_once('=').is_some_and(|(key, value)| {
        let value = value.split('#').next().unwrap_or_default();
        to_plain(key, value).is_ok_and(|plain| plain != value)
    });
    if has_unit {
        UNIT_HINT
    } else if plain {
        PROPERTIES_HINT
    } else {
        ""
    }
}

const QUOTE_HINT: &str = ". If the name of one setting continues that of another, put it in \
    quotes, such as `\"max.connections.per.ip\" = 100`.";

const UNIT_HINT: &str = ". Put a value with a unit in quotes, such as `\"7d\"`.";

const PROPERTIES_HINT: &str = ". TOML needs strings in quotes, such as `log.dirs = \"/data\"`. A \
    file in Kafka's format needs a name that ends in .properties.";

fn line_of(text: &str, at: usize) -> usize {
    text.as_bytes()
        .iter()
        .take(at)
        .filter(|byte| **byte == b'\n')
        .count()
        + 1
}

/// A setting with its origin (file and line, environment variable, or flag): `(origin, key, value)`.
pub type LocatedSetting = (String, String, String);

/// The setting of the option `-c KEY=VALUE`, with that option as its location.
pub(crate) fn from_flag(key: &str, value: &str) -> (String, String, String) {
    let place = match broker_key(key.trim()) {
        Ok(known) => format!("-c {key}={}", known.kind.shown(value)),
        // The value may be a secret under a misspelled key.
        Err(_) => format!("-c {}", shown_key(key)),
    };
    (place, key.to_owned(), value.to_owned())
}

/// Reads the entries of `path`, each with its file and line.
///
/// # Errors
/// See [`FileError`].
pub fn read_located(path: &Path) -> Result<Vec<LocatedSetting>, FileError> {
    let place = |entry: Entry| {
        (
            format!("{}:{}", path.display(), entry.line),
            entry.key,
            entry.value,
        )
    };
    Ok(read(path)?.into_iter().map(place).collect())
}

/// Validates and merges `levels` of settings; a later level overrides an earlier one. Values with
/// a unit are converted to plain numbers.
///
/// # Errors
/// Every invalid setting, with its origin.
pub fn check(levels: &[Vec<LocatedSetting>]) -> Result<StaticSettings, Vec<FileError>> {
    let limits = SettingsLimits::default();
    let mut errors = Vec::new();
    let mut levels = levels.to_vec();
    for (place, key, value) in levels.iter_mut().flatten() {
        match to_plain(key, value) {
            Ok(plain) => *value = plain,
            // An unknown key is reported below.
            Err(_) if broker_key(key.trim()).is_err() => {}
            Err(error) => {
                let (place, key, why) = (place.clone(), key.clone(), error.to_string());
                errors.push(FileError::BadUnit { place, key, why });
                continue;
            }
        }
        let checked = broker_key(key.trim()).and_then(|key| key.check_static(value, limits));
        if let Err(error) = checked {
            errors.push(FileError::Invalid {
                place: place.clone(),
                error,
            });
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let mut settings = StaticSettings::default();
    for level in levels.iter().filter(|level| !level.is_empty()) {
        let pairs = level
            .iter()
            .map(|(_, key, value)| (key.as_str(), value.as_str()));
        settings = settings.overridden_by(pairs).map_err(|errors| {
            // Each setting is valid on its own, so the combination is invalid.
            let place = level
                .last()
                .map_or(String::new(), |(place, ..)| place.clone());
            let refused = |error| FileError::Invalid {
                place: place.clone(),
                error,
            };
            errors.into_iter().map(refused).collect::<Vec<_>>()
        })?;
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn file(text: &str) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("highwater.toml");
        fs::write(&path, text).expect("the file is writable");
        (dir, path)
    }

    #[test]
    fn every_spelling_of_a_key_is_the_same_key() {
        let (_dir, path) = file(
            "log.retention.ms = 1000\n\"num.partitions\" = 3\n\n[log.segment]\nbytes = 0x10_0000\n",
        );
        let entry = |line, key: &str, value: &str| Entry {
            line,
            key: key.to_owned(),
            value: value.to_owned(),
        };
        assert_eq!(
            read(&path).expect("valid TOML"),
            [
                entry(1, "log.retention.ms", "1000"),
                entry(2, "num.partitions", "3"),
                entry(5, "log.segment.bytes", "1048576"),
            ]
        );
    }

    #[test]
    fn an_unknown_key_is_reported_with_its_line_and_a_suggestion() {
        let (_dir, path) = file("num.partitions = 3\nlog.retenion.ms = 5\n");
        let errors =
            check(&[read_located(&path).expect("valid TOML")]).expect_err("one key is wrong");
        let text = errors[0].to_string();
        assert!(text.contains("highwater.toml:2: "), "{text}");
        assert!(
            text.contains("did you mean \"log.retention.ms\"?"),
            "{text}"
        );
    }

    #[test]
    fn a_properties_file_is_distinguished_from_a_syntax_error() {
        let (_dir, path) = file("num.partitions=3\nlog.dirs=/var/lib/kafka\n");
        let text = read(&path).expect_err("invalid TOML").to_string();
        assert!(text.contains("highwater.toml:2: not TOML"), "{text}");
        assert!(text.contains("a name that ends in .properties"), "{text}");
        let (_dir, path) = file("log.dirs = \"/var\nnum.partitions = 3\n");
        let text = read(&path).expect_err("invalid TOML").to_string();
        assert!(!text.contains(".properties"), "{text}");
        let (_dir, path) = file("max.connections = 9\nmax.connections.per.ip = 3\n");
        let text = read(&path).expect_err("invalid TOML").to_string();
        assert!(text.contains("put it in quotes"), "{text}");
    }

    #[test]
    fn a_decimal_number_is_valid_for_a_ratio_and_not_for_a_count() {
        let checked = |text| check(&[read_located(&file(text).1).expect("valid TOML")]);
        let key = "log.cleaner.min.cleanable.ratio";
        let ratio = checked("log.cleaner.min.cleanable.ratio = 0.25").expect("it is valid");
        assert_eq!(ratio.value(key), Some("0.25"));
        assert!(checked("num.partitions = 2.5").is_err());
    }

    #[test]
    fn a_value_with_a_unit_needs_quotes() {
        let (_dir, path) = file("log.retention.ms = 7d\n");
        let text = read(&path).expect_err("invalid TOML").to_string();
        assert!(text.contains("a value with a unit in quotes"), "{text}");
    }

    #[test]
    fn a_later_level_overrides_an_earlier_one() {
        let level = |value: &str| {
            vec![(
                "here".to_owned(),
                "num.partitions".to_owned(),
                value.to_owned(),
            )]
        };
        let settings = check(&[level("3"), level("8")]).expect("both are valid");
        assert_eq!(settings.value("num.partitions"), Some("8"));
    }
}

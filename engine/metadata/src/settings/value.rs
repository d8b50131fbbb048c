//! The value of a broker setting, which may be a secret, and what a message may quote of a key.

use std::borrow::Cow;
use std::collections::BTreeMap;

use highwater_types::{HIDDEN, Secret};

use super::registry::broker_keys;
use super::statics::Configs;

/// Validated broker settings, by canonical name.
pub type BrokerConfigs = BTreeMap<String, SettingValue>;

/// A validated value. Only broker settings have secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingValue {
    /// A value that logs and DescribeConfigs show.
    Plain(String),
    /// The value of a key whose [kind is secret](super::Kind::is_secret).
    Secret(Secret),
}

impl SettingValue {
    /// The value `text` of the setting `name`.
    #[must_use]
    pub fn of(name: &str, text: String) -> Self {
        if is_secret_key(name) {
            Self::Secret(Secret::new(text))
        } else {
            Self::Plain(text)
        }
    }

    /// A plain value, or a placeholder for a secret.
    #[must_use]
    pub fn shown(&self) -> &str {
        match self {
            Self::Plain(text) => text,
            Self::Secret(_) => HIDDEN,
        }
    }

    /// The value, if it is a secret.
    #[must_use]
    pub fn secret(&self) -> Option<&Secret> {
        match self {
            Self::Plain(_) => None,
            Self::Secret(secret) => Some(secret),
        }
    }

    /// The value for the metadata log, also that of a secret.
    pub(crate) fn expose(&self) -> &String {
        match self {
            Self::Plain(text) => text,
            Self::Secret(secret) => secret.expose(),
        }
    }
}

/// `configs` with a placeholder for each secret.
#[must_use]
pub fn shown_configs(configs: &BrokerConfigs) -> Configs {
    let shown = |(key, value): (&String, &SettingValue)| (key.clone(), value.shown().to_owned());
    configs.iter().map(shown).collect()
}

/// Whether `name` is a broker setting whose value is a secret.
#[must_use]
pub fn is_secret_key(name: &str) -> bool {
    broker_keys().any(|key| key.kind.is_secret() && key.has_name(name))
}

/// What a message may quote of `text`, which was given as the name of a setting and is not known.
///
/// With a wrong or a missing separator, `text` contains the value, which may be a secret. So it is
/// quoted only as far as it is spelled like the name of a setting.
#[must_use]
pub fn shown_key(text: &str) -> Cow<'_, str> {
    const SEPARATORS: [char; 3] = ['.', '_', '-'];
    /// The longest word in a setting of Kafka is `deadletterqueue`.
    const WORD_LEN_MAX: usize = 20;
    const NAME_LEN_MAX: usize = 100;
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || SEPARATORS.contains(&letter);
    let name = text.split(|letter| !is_in_name(letter)).next();
    let name = name.unwrap_or_default();
    let is_whole = name.len() == text.len();
    let is_word = is_whole && !name.contains(|letter: char| letter.is_ascii_digit());
    let is_upper_case = name.contains('.')
        && (name.chars()).all(|letter| letter.is_ascii_uppercase() || letter == '.');
    let is_name = (name.contains('.') || is_word)
        && (name.starts_with(|letter: char| letter.is_ascii_lowercase()) || is_upper_case)
        && name.len() <= NAME_LEN_MAX
        && name
            .split(SEPARATORS)
            .all(|word| word.len() <= WORD_LEN_MAX);
    match (is_name, is_whole) {
        (true, true) => text.into(),
        (true, false) => format!("{name}{HIDDEN}").into(),
        (false, _) => HIDDEN.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_key_is_quoted_only_as_far_as_it_is_a_name() {
        for (text, shown) in [
            ("log.retenion.ms", "log.retenion.ms"),
            ("listener.name.OUT.ssl.x", "listener.name.OUT.ssl.x"),
            ("NUM.PARTITIONS", "NUM.PARTITIONS"),
            ("data_directory", "data_directory"),
            ("backup.encryption.key:abc", "backup.encryption.key[hidden]"),
            ("backup.encyption.key abc", "backup.encyption.key[hidden]"),
            (
                "backup.encryption.key0123456789abcdef0123456789abcdef",
                HIDDEN,
            ),
            ("0123456789abcdef0123456789abcdef", HIDDEN),
            ("abc/def+ghi", HIDDEN),
            ("hunter2", HIDDEN),
            ("Ey.hunter2", HIDDEN),
        ] {
            assert_eq!(shown_key(text), shown);
        }
    }

    #[test]
    fn the_value_of_a_secret_key_is_not_in_debug_output() {
        let value = SettingValue::of(super::super::ENCRYPTION_KEY, "hunter2".to_owned());
        assert_eq!(format!("{value:?}"), "Secret([hidden])");
    }
}

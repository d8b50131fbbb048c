//! Errors for invalid settings, with messages that an operator can act on.

use highwater_types::{BrokerId, ClusterLevel};
use thiserror::Error;

/// The reason why a setting is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SettingError {
    /// The key does not exist; `nearest` is the most similar known key.
    #[error("Unknown {level} setting {key:?}{}", .nearest.map(|near| format!("; did you mean {near:?}?")).unwrap_or_default())]
    UnknownKey {
        /// `topic`, `group` or `broker`.
        level: &'static str,
        /// The key as given.
        key: String,
        /// The most similar known key, if any is close enough.
        nearest: Option<&'static str>,
    },
    /// The key exists in Kafka but not in Highwater.
    #[error(
        "{key:?} is a {level} setting of Kafka that Highwater does not have{}",
        and(why)
    )]
    KafkaOnly {
        /// `topic`, `group` or `broker`.
        level: &'static str,
        /// The key as given.
        key: String,
        /// The reason or an alternative; may be empty.
        why: &'static str,
    },
    /// The key exists, but the value is invalid.
    #[error("Invalid value {value:?} for setting {key}: {why}")]
    BadValue {
        /// The key.
        key: &'static str,
        /// The value as given.
        value: String,
        /// What is wrong with it.
        why: BadValue,
    },
    /// Two values that contradict each other.
    #[error("Setting {low_key} ({low}) must not be larger than {high_key} ({high})")]
    Conflict {
        /// The key that must be smaller.
        low_key: &'static str,
        /// Its value.
        low: i64,
        /// The key that must be larger.
        high_key: &'static str,
        /// Its value.
        high: i64,
    },
    /// As [`SettingError::Conflict`], for values that must not be equal either.
    #[error("Setting {low_key} ({low}) must be smaller than {high_key} ({high})")]
    NotSmaller {
        /// The key that must be smaller.
        low_key: &'static str,
        /// Its value.
        low: i64,
        /// The key that must be larger.
        high_key: &'static str,
        /// Its value.
        high: i64,
    },
}

fn and(why: &str) -> String {
    if why.is_empty() {
        String::new()
    } else {
        format!(": {why}")
    }
}

/// The reason why a value is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BadValue {
    /// A node of an earlier release could not read the value.
    #[error(
        "it needs cluster level {needed}, but the level is {level}; upgrade all nodes, then run \
         `highwater cluster upgrade finalize`"
    )]
    NeedsLevel {
        /// The lowest level that allows the value.
        needed: ClusterLevel,
        /// The cluster's level.
        level: ClusterLevel,
    },
    /// Not a decimal number within the bounds.
    #[error("expected a number {}", if *.is_ratio { "from 0.0 to 1.0" } else { "of 0.0 or more" })]
    NotDecimal {
        /// Whether the upper bound is 1.
        is_ratio: bool,
    },
    /// The value is not an integer.
    #[error("it must be a whole number from {min} to {max}")]
    NotNumber {
        /// The smallest allowed value.
        min: i64,
        /// The largest allowed value.
        max: i64,
    },
    /// The number is out of range.
    #[error("it must be {}", range(*.min, *.max))]
    OutOfBounds {
        /// The smallest allowed value.
        min: i64,
        /// The largest allowed value.
        max: i64,
    },
    /// The value does not have the setting's syntax.
    #[error("it must be {expected}")]
    Syntax {
        /// The syntax, with an example.
        expected: &'static str,
    },
    /// The value is too long to be stored in the metadata.
    #[error("it must not be longer than {max} bytes")]
    TooLong {
        /// The largest length.
        max: usize,
    },
    /// The value is not a gzip level.
    #[error("it must be from 1 to 9, or -1 for the default")]
    NotGzipLevel,
    /// Not `true` or `false`.
    #[error("it must be true or false")]
    NotBool,
    /// The value is not one of the allowed choices.
    #[error("it must be one of {}", .supported.join(", "))]
    NotOneOf {
        /// The supported values.
        supported: &'static [&'static str],
    },
    /// Kafka knows the value, but Highwater does not support it.
    #[error("{why}")]
    Unsupported {
        /// The reason, as a sentence.
        why: &'static str,
    },
    /// Kafka allows other values, but Highwater supports only one.
    #[error("only {only:?} is supported: {why}")]
    NotOnly {
        /// The supported value.
        only: &'static str,
        /// The reason, as a clause.
        why: &'static str,
    },
    /// The value contradicts another setting.
    #[error("it cannot be combined with {by}; remove one of the two")]
    Excluded {
        /// The other setting.
        by: &'static str,
    },
    /// The mapping rules are invalid.
    #[error(transparent)]
    Rules(#[from] crate::mapping::RuleError),
    /// The definition of a bridge is invalid.
    #[error(transparent)]
    Bridges(#[from] crate::bridges::BridgeError),
    /// An entry of a list of users is invalid.
    #[error("each entry must be NAME=CREDENTIAL, as `highwater secure init` writes it: {0}")]
    Users(#[from] highwater_sasl::CredentialError),
    /// The value is empty but must not be.
    #[error("it must not be empty")]
    Empty,
    /// An address cannot be parsed.
    #[error("{part:?} is not an address of the form HOST:PORT")]
    Listener {
        /// The invalid list entry.
        part: String,
    },
    /// A node entry cannot be parsed.
    #[error("{part:?} is not a node such as 2@10.0.0.2:7001 (node id and inter-broker address)")]
    Node {
        /// The invalid list entry.
        part: String,
    },
    /// Two nodes have the same id.
    #[error("node {id} is listed twice")]
    DuplicateNode {
        /// The duplicate id.
        id: BrokerId,
    },
    /// A listener name is empty, too long or has other characters.
    #[error("{name:?} is not a listener name: use 1 to 64 letters, digits, `_` and `-`")]
    ListenerName {
        /// The name as given.
        name: String,
    },
    /// An entry of `listener.security.protocol.map` cannot be parsed.
    #[error("{part:?} is not NAME:PLAINTEXT, NAME:SSL, NAME:SASL_PLAINTEXT or NAME:SASL_SSL")]
    ProtocolMap {
        /// The invalid list entry.
        part: String,
    },
    /// A rule of `ssl.principal.mapping.rules` cannot be parsed.
    #[error("rule {number}: {why}")]
    PrincipalRule {
        /// The rule's position, from 1.
        number: usize,
        /// What is wrong with it.
        why: String,
    },
}

/// Only sizes have a minimum that is a multiple of 2^20.
fn range(min: i64, max: i64) -> String {
    match max {
        i64::MAX if min > 0 && min % (1 << 20) == 0 => format!("at least {min} ({}MiB)", min >> 20),
        _ => format!("from {min} to {max}"),
    }
}

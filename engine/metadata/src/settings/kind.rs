//! The types of settings and the validation of their values.

use std::collections::BTreeSet;

use super::error::BadValue;
use super::quota_keys::{ThrottledReplicas, parse_connection_counts};
use crate::Users;
use crate::mapping::Rules;

/// The type and bounds of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// A 32-bit integer; the bounds are inclusive.
    Int {
        /// The smallest allowed value.
        min: i64,
        /// The largest allowed value.
        max: i64,
    },
    /// A 64-bit integer; the bounds are inclusive.
    Long {
        /// The smallest allowed value.
        min: i64,
        /// The largest allowed value.
        max: i64,
    },
    /// A gzip level from 1 to 9, or -1 for the default.
    GzipLevel,
    /// One of a fixed set of strings.
    Choice {
        /// The supported values.
        supported: &'static [&'static str],
    },
    /// A non-empty list of strings from a fixed set.
    Choices {
        /// The supported values.
        supported: &'static [&'static str],
    },
    /// The start of a share group: see [`super::ShareOffsetReset`].
    OffsetReset,
    /// A list of `delete` and `compact`; may be empty.
    CleanupPolicy,
    /// `*`, or a list of `PARTITION:BROKER`; may be empty.
    ThrottledReplicas,
    /// A list of `IP:COUNT`; may be empty.
    ConnectionCounts,
    /// IP addresses and CIDR blocks: see [`super::Networks`].
    Networks,
    /// A non-negative decimal number.
    Double {
        /// Whether the value is at most 1.
        is_ratio: bool,
    },
    /// Addresses to bind or advertise, such as `PLAINTEXT://127.0.0.1:9092`.
    Listeners,
    /// Listener names with their security protocols, such as `EXTERNAL:SASL_SSL`.
    ProtocolMap,
    /// Rules for the subjects of client certificates: see [`super::PrincipalMapping`].
    PrincipalMapping,
    /// One address to listen on, with a fixed port that other nodes know.
    Address,
    /// The nodes of a cluster, such as `1@10.0.0.1:7001,2@10.0.0.2:7001`.
    Nodes,
    /// The path of one directory. It has no comma, which separates directories in `log.dirs`.
    Directory,
    /// The location of an object store, without credentials.
    StoreUrl,
    /// The URL of a server, without credentials.
    HttpUrl,
    /// The URL of the login hook, without credentials.
    HookUrl,
    /// The name of a topic that is not internal; may be empty.
    TopicName,
    /// Any non-empty string.
    Text,
    /// A comma-separated list of any strings; may be empty.
    List,
    /// MQTT mapping rules: see [`Rules`].
    MappingRules,
    /// MQTT bridges: see [`crate::bridges`].
    Bridges,
    /// Principals such as `User:ann;User:bob`.
    Principals,
    /// A secret: any string.
    Password,
    /// A secret: users with their credentials, see [`Users`].
    Users,
}

/// Kafka's code for a setting's type in DescribeConfigs. Source: KIP-569.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// `true` or `false`.
    Boolean = 1,
    /// Text.
    String = 2,
    /// 32 bits.
    Int = 3,
    /// 64 bits.
    Long = 5,
    /// A floating-point number.
    Double = 6,
    /// A comma-separated list.
    List = 7,
    /// A secret.
    Password = 9,
}

impl Kind {
    /// The type that DescribeConfigs reports.
    #[must_use]
    pub fn value_type(self) -> ValueType {
        match self {
            Self::Bool => ValueType::Boolean,
            Self::Int { .. } | Self::GzipLevel => ValueType::Int,
            Self::Long { .. } => ValueType::Long,
            Self::ThrottledReplicas | Self::Networks => ValueType::List,
            Self::ConnectionCounts | Self::OffsetReset | Self::TopicName => ValueType::String,
            Self::Double { .. } => ValueType::Double,
            Self::CleanupPolicy | Self::Listeners | Self::Nodes => ValueType::List,
            Self::Choices { .. } => ValueType::List,
            Self::ProtocolMap | Self::PrincipalMapping => ValueType::String,
            Self::Choice { .. } | Self::Address | Self::Directory | Self::Text => ValueType::String,
            Self::List | Self::MappingRules | Self::Bridges => ValueType::List,
            Self::Principals | Self::StoreUrl | Self::HttpUrl | Self::HookUrl => ValueType::String,
            Self::Password | Self::Users => ValueType::Password,
        }
    }

    /// Whether a value must appear in no response, log line or error message.
    #[must_use]
    pub fn is_secret(self) -> bool {
        self.value_type() == ValueType::Password
    }

    /// What a message may quote of `value`, which need not be valid: a placeholder for a secret, and
    /// for text in which someone may have put one.
    #[must_use]
    pub fn shown(self, value: &str) -> &str {
        let url_has_user = |rest: &str| {
            rest.split([' ', ','])
                .next()
                .is_some_and(|authority| authority.contains('@'))
        };
        let is_hidden = self.is_secret()
            || self.has_credentials(value)
            || value.split("://").skip(1).any(url_has_user)
            || matches!(self, Self::Bridges) && self.check(value).is_err();
        if is_hidden {
            highwater_types::HIDDEN
        } else {
            value
        }
    }

    /// Whether `value` is a URL with a part that may hold a password or a token.
    fn has_credentials(self, value: &str) -> bool {
        matches!(self, Self::StoreUrl | Self::HttpUrl | Self::HookUrl)
            && value.contains(['@', '?', '#'])
    }

    /// Whether the APPEND and SUBTRACT operations of IncrementalAlterConfigs apply.
    #[must_use]
    pub fn is_list(self) -> bool {
        self.value_type() == ValueType::List
    }

    /// Validates `value` and returns its canonical form: trimmed, with booleans in lower case.
    ///
    /// # Errors
    /// [`BadValue`], whose message lists the allowed values.
    pub fn check(self, value: &str) -> Result<String, BadValue> {
        let value = value.trim();
        match self {
            Self::Bool => match value.to_ascii_lowercase().as_str() {
                word @ ("true" | "false") => Ok(word.to_owned()),
                _ => Err(BadValue::NotBool),
            },
            Self::Int { min, max } | Self::Long { min, max } => {
                let number: i64 = value
                    .parse()
                    .map_err(|_| BadValue::NotNumber { min, max })?;
                if number < min || number > max {
                    return Err(BadValue::OutOfBounds { min, max });
                }
                Ok(number.to_string())
            }
            Self::GzipLevel => match value.parse::<i8>() {
                Ok(level @ (-1 | 1..=9)) => Ok(level.to_string()),
                _ => Err(BadValue::NotGzipLevel),
            },
            Self::Choice { supported } if supported.contains(&value) => Ok(value.to_owned()),
            Self::Choice { supported } => Err(BadValue::NotOneOf { supported }),
            Self::Choices { supported } => match items(value).collect::<Vec<_>>() {
                chosen if chosen.is_empty() => Err(BadValue::Empty),
                chosen if chosen.iter().all(|word| supported.contains(word)) => {
                    Ok(chosen.join(","))
                }
                _ => Err(BadValue::NotOneOf { supported }),
            },
            Self::ProtocolMap => {
                super::listener_settings::parse_protocol_map(value).map(|_| value.to_owned())
            }
            Self::PrincipalMapping => {
                value.parse::<super::PrincipalMapping>()?;
                Ok(value.to_owned())
            }
            Self::ThrottledReplicas => ThrottledReplicas::parse(value).and(Self::List.check(value)),
            Self::ConnectionCounts => parse_connection_counts(value).and(Self::List.check(value)),
            Self::Networks => value
                .parse::<super::Networks>()
                .and(Self::List.check(value)),
            Self::OffsetReset => value
                .parse::<super::ShareOffsetReset>()
                .and(Self::Text.check(value)),
            Self::CleanupPolicy => check_cleanup_policy(value),
            Self::TopicName => super::dead_letters::check_name(value),
            Self::Double { is_ratio } => {
                let max = if is_ratio { 1.0 } else { f64::MAX };
                let number = value.parse::<f64>().ok();
                let number = number.filter(|number| (0.0..=max).contains(number));
                let number = number.ok_or(BadValue::NotDecimal { is_ratio })?;
                // As Java prints a double: `0.5`, `1.0`.
                Ok(format!("{number:?}").replace('e', "E"))
            }
            Self::Listeners => {
                super::address::parse(value)?;
                Ok(value.to_owned())
            }
            Self::Address => match super::address::parse_one(value)?.port {
                0 => Err(BadValue::Unsupported {
                    why: "the port cannot be 0, because the other nodes must know it",
                }),
                _ => Ok(value.to_owned()),
            },
            Self::Nodes => {
                super::nodes::parse(value)?;
                Ok(value.to_owned())
            }
            Self::Directory if value.contains(',') => Err(BadValue::Unsupported {
                why: "a list of directories is not supported, because a broker has one data \
                      directory; give one path without a comma, and use RAID or LVM to combine disks",
            }),
            Self::Directory | Self::Text if value.is_empty() => Err(BadValue::Empty),
            Self::Directory | Self::Text => Ok(value.to_owned()),
            Self::List => Ok(items(value).collect::<Vec<_>>().join(",")),
            Self::Bridges => Ok(crate::bridges::parse(value).map(|_| value.trim().to_owned())?),
            Self::MappingRules => Ok(value.parse::<Rules>()?.to_string()),
            Self::Principals => check_principals(value),
            Self::StoreUrl | Self::HttpUrl if self.has_credentials(value) => {
                Err(BadValue::Unsupported {
                    why: "it must not contain `@`, `?` or `#`; give credentials in \
                      the settings for them: *.s3.access.key.id and *.s3.secret.access.key",
                })
            }
            Self::HookUrl if self.has_credentials(value) => Err(BadValue::Unsupported {
                why: "it must not contain `@`, `?` or `#`, because it is not kept secret; put the part \
                      after `?` into login.hook.query, and a password into login.hook.authorization",
            }),
            Self::StoreUrl => super::remote_keys::check_store_url(value),
            Self::HttpUrl | Self::HookUrl => super::remote_keys::check_http_url(value),
            Self::Password => Ok(value.to_owned()),
            Self::Users => {
                value.parse::<Users>()?;
                Ok(value.to_owned())
            }
        }
    }

    /// Whether `value` means the same as `canonical`. The order of a list does not matter.
    pub(super) fn is_same(self, value: &str, canonical: &str) -> bool {
        match self {
            Self::List => items(value).collect::<BTreeSet<_>>() == items(canonical).collect(),
            _ => value.trim() == canonical || self.check(value).is_ok_and(|one| one == canonical),
        }
    }

    /// The allowed values, as text for the documentation.
    #[must_use]
    pub fn bounds_text(self) -> String {
        match self {
            Self::Bool => "`true`, `false`".to_owned(),
            Self::Int { min, max } | Self::Long { min, max } => {
                if self.max_of_type() == max {
                    format!("{min} or more")
                } else {
                    format!("{min} to {max}")
                }
            }
            Self::OffsetReset => "`earliest`, `latest`, `by_duration:PnDTnHnMn.nS`".to_owned(),
            Self::TopicName => "topic name, or empty".to_owned(),
            Self::GzipLevel => "1 to 9, or -1".to_owned(),
            Self::Choice { supported } => supported
                .iter()
                .map(|word| format!("`{word}`"))
                .collect::<Vec<_>>()
                .join(", "),
            Self::Choices { supported } => {
                format!(
                    "comma-separated {}",
                    Self::Choice { supported }.bounds_text()
                )
            }
            Self::ProtocolMap => "comma-separated `NAME:PROTOCOL`".to_owned(),
            Self::PrincipalMapping => {
                "comma-separated `DEFAULT` or `RULE:PATTERN/REPLACEMENT/`, then `L` or `U`"
                    .to_owned()
            }
            Self::ThrottledReplicas => "`*`, or comma-separated `PARTITION:BROKER`".to_owned(),
            Self::ConnectionCounts => "comma-separated `IP:COUNT`".to_owned(),
            Self::CleanupPolicy => "`delete`, `compact`, both, or empty".to_owned(),
            Self::Double { is_ratio: true } => "0.0 to 1.0".to_owned(),
            Self::Double { is_ratio: false } => "0.0 or more".to_owned(),
            Self::Listeners => "comma-separated `NAME://HOST:PORT` or `HOST:PORT`".to_owned(),
            Self::Networks => "comma-separated IP addresses or CIDR blocks".to_owned(),
            Self::Address => "`HOST:PORT`".to_owned(),
            Self::Nodes => "comma-separated `ID@HOST:PORT`".to_owned(),
            Self::Directory | Self::Text => "text".to_owned(),
            Self::StoreUrl | Self::HttpUrl | Self::HookUrl => "URL".to_owned(),
            Self::List => "comma-separated list".to_owned(),
            Self::Principals => "`User:NAME`, separated by `;`".to_owned(),
            Self::Password => "secret text".to_owned(),
            Self::Users => "secret; comma-separated `NAME=CREDENTIAL` (RFC 5803)".to_owned(),
            Self::Bridges => "comma-separated `NAME mqtt://HOST:PORT OPTION ...`".to_owned(),
            Self::MappingRules => {
                "comma-separated `FILTER -> TOPIC [hash LEVEL ...]` or `PREFIX <- TOPIC`".to_owned()
            }
        }
    }

    fn max_of_type(self) -> i64 {
        match self {
            Self::Int { .. } => i64::from(i32::MAX),
            _ => i64::MAX,
        }
    }
}

fn check_principals(value: &str) -> Result<String, BadValue> {
    let principals = value
        .split(';')
        .map(str::trim)
        .filter(|principal| !principal.is_empty());
    let principals: Vec<&str> = principals.collect();
    let is_user =
        |principal: &&str| principal.starts_with("User:") && !principal.contains(",User:");
    if principals.iter().all(is_user) {
        Ok(principals.join(";"))
    } else {
        Err(BadValue::Unsupported {
            why: "it must be principals separated by semicolons, such as User:ann;User:bob",
        })
    }
}

fn check_cleanup_policy(value: &str) -> Result<String, BadValue> {
    let words: Vec<&str> = value
        .split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty())
        .collect();
    if words
        .iter()
        .any(|word| *word != "delete" && *word != "compact")
    {
        return Err(BadValue::NotOneOf {
            supported: &["compact", "delete"],
        });
    }
    let mut once: Vec<&str> = Vec::new();
    for word in words {
        if !once.contains(&word) {
            once.push(word);
        }
    }
    Ok(once.join(","))
}

/// The non-empty items of a comma-separated list, trimmed.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    let items = list.split(',').map(str::trim);
    items.filter(|item| !item.is_empty())
}

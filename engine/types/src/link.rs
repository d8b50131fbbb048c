//! A link to another Kafka cluster: its definition and its credentials (ADR 57).

use std::fmt;

use crate::Secret;

const CLIENT_ID_PREFIX: &str = "highwater-link-";

/// Identifies a link for as long as it exists. A new link with the same name has another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub u64);

/// A link as the metadata stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Its id.
    pub id: LinkId,
    /// What the operator has configured.
    pub definition: LinkDefinition,
    /// The id of the other cluster, from the first contact on. No record is exchanged before it is
    /// stored, or with a cluster that has another id.
    pub remote_cluster_id: Option<String>,
}

/// The options of `highwater link add`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkDefinition {
    /// Unique in the cluster.
    pub name: String,
    /// The `HOST:PORT` of one or more brokers of the other cluster.
    pub bootstrap: Vec<String>,
    /// The topics that the link copies.
    pub topics: NamePatterns,
    /// The direction, with the options that only it has.
    pub direction: LinkDirection,
    /// The limit for the whole cluster in bytes of record batches on the wire per second; at least 1.
    pub bytes_per_s_max: Option<u64>,
    /// How connections to the other cluster are secured.
    pub login: LinkLogin,
}

/// Which way the records of a link go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkDirection {
    /// This cluster produces its records to the other one.
    Push {
        /// Precedes the names of the topics there; may be empty.
        prefix: String,
        /// The codec, as in the attributes of a record batch: 0 to 4.
        codec: u8,
        /// Whether the default limits delete what the link has not sent, so that no writer waits for it.
        drops_oldest: bool,
        /// The MQTT topic filters whose messages come down from the other cluster. From level 3 on.
        down: Vec<String>,
    },
    /// This cluster mirrors topics of the other one, with equal offsets.
    Pull {
        /// The consumer groups whose offsets are copied.
        groups: NamePatterns,
        /// Whether later changes of the source topics' settings are copied.
        follows_settings: bool,
        /// Whether records are deleted here when the source's log start offset passes them.
        follows_deletions: bool,
    },
}

/// The security settings of a Kafka client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkLogin {
    /// `None` for plaintext.
    pub tls: Option<LinkTls>,
    /// `None` without SASL.
    pub sasl: Option<LinkSasl>,
}

/// The TLS settings of a link. They contain the files' contents, so no broker needs the files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkTls {
    /// The trusted CAs as PEM; `None` for the system's.
    pub ca: Option<String>,
    /// The client's certificate chain as PEM.
    pub certificate: Option<String>,
    /// Its unencrypted private key as PEM.
    pub key: Option<Secret>,
    /// Whether a broker's certificate must name its host. If not, `ca` is required.
    pub verifies_host_name: bool,
    /// Whether TLS 1.2 is refused.
    pub requires_tls_1_3: bool,
}

/// The SASL credentials of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkSasl {
    /// `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `OAUTHBEARER`.
    pub mechanism: String,
    /// The user name, or the client id at a token endpoint.
    pub user: String,
    /// The password, or the client secret.
    pub password: Secret,
    /// Present exactly for `OAUTHBEARER`.
    pub oauth: Option<LinkOAuth>,
}

/// Where a link gets its OAuth tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkOAuth {
    /// A token endpoint for client credentials, or the `file:` URL of a token on each broker.
    pub url: String,
    /// The scope to ask for; may be empty.
    pub scope: String,
    /// The CAs of the endpoint as PEM; `None` for the system's.
    pub ca: Option<String>,
    /// The names and values that are sent with the token (KIP-342).
    pub extensions: Vec<(String, String)>,
}

/// The topic in which schema registries keep their state.
pub const SCHEMAS_TOPIC: &str = "_schemas";

impl LinkSasl {
    /// The mechanism that has [`LinkSasl::oauth`].
    pub const OAUTH: &str = "OAUTHBEARER";
}

impl LinkOAuth {
    /// The path in a `file:` URL.
    #[must_use]
    pub fn file(&self) -> Option<&str> {
        let path = self.url.strip_prefix("file:")?;
        Some(path.strip_prefix("//").unwrap_or(path))
    }
}

impl LinkDefinition {
    /// Whether this cluster sends the records.
    #[must_use]
    pub fn is_push(&self) -> bool {
        matches!(self.direction, LinkDirection::Push { .. })
    }

    /// Whether this is a push link to which the default limits do not yield.
    #[must_use]
    pub fn drops_oldest(&self) -> bool {
        matches!(
            self.direction,
            LinkDirection::Push {
                drops_oldest: true,
                ..
            }
        )
    }

    /// The MQTT topic filters whose messages come down from the other cluster.
    #[must_use]
    pub fn down(&self) -> &[String] {
        match &self.direction {
            LinkDirection::Push { down, .. } => down,
            LinkDirection::Pull { .. } => &[],
        }
    }

    /// The name that the local `topic` has in the other cluster.
    #[must_use]
    pub fn remote_name(&self, topic: &str) -> String {
        match &self.direction {
            LinkDirection::Push { prefix, .. } => format!("{prefix}{topic}"),
            LinkDirection::Pull { .. } => topic.to_owned(),
        }
    }

    /// The client id that the other cluster sees.
    #[must_use]
    pub fn client_id(&self) -> String {
        format!("{CLIENT_ID_PREFIX}{}", self.name)
    }

    /// Whether a Kafka client with this `client_id` says that it is a link.
    #[must_use]
    pub fn is_client_id(client_id: &str) -> bool {
        client_id.starts_with(CLIENT_ID_PREFIX)
    }

    /// Whether this is a pull link whose topics lose only what the source's `retention.ms` and
    /// `retention.bytes` have deleted. Equal limits would delete sooner here, because the segments differ.
    #[must_use]
    pub fn follows_source_retention(&self) -> bool {
        matches!(
            self.direction,
            LinkDirection::Pull {
                follows_settings: true,
                follows_deletions: true,
                ..
            }
        )
    }

    /// Whether the link copies the topic `name`. The names of internal topics start with `__`, and no
    /// link copies those. Two registries must not write to one topic, so a push link takes that of the
    /// schemas only with a prefix, or if it names it.
    #[must_use]
    pub fn selects_topic(&self, name: &str) -> bool {
        let would_merge_schemas = name == SCHEMAS_TOPIC
            && self.is_push()
            && self.remote_name(name) == name
            && !self.topics.including().any(|pattern| pattern == name);
        !name.starts_with("__") && !would_merge_schemas && self.topics.matches(name)
    }

    /// Whether this is a pull link that begins to mirror the topic `name`. If that `stores_mqtt` messages
    /// here, a mirror stops the local devices, so the pattern `*` is not enough.
    #[must_use]
    pub fn would_mirror(&self, name: &str, stores_mqtt: bool) -> bool {
        let is_asked_for = |pattern: &str| pattern != "*" && is_match(pattern, name);
        !self.is_push()
            && self.selects_topic(name)
            && (!stores_mqtt || self.topics.including().any(is_asked_for))
    }

    /// Whether it has a password or a private key.
    #[must_use]
    pub fn has_secrets(&self) -> bool {
        self.login.sasl.is_some() || self.login.tls.as_ref().is_some_and(|tls| tls.key.is_some())
    }

    /// A copy for responses and backups, in which the password and the private key are empty.
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        let mut shown = self.clone();
        if let Some(sasl) = &mut shown.login.sasl {
            sasl.password = Secret::from("");
        }
        if let Some(key) = shown.login.tls.as_mut().and_then(|tls| tls.key.as_mut()) {
            *key = Secret::from("");
        }
        shown
    }
}

/// Selects names. In a pattern, `*` stands for any text. A pattern that starts with `!` excludes the
/// names that the rest of it matches, wherever it is in the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamePatterns(pub Vec<String>);

impl NamePatterns {
    /// Splits a list at its commas.
    #[must_use]
    pub fn parse(list: &str) -> Self {
        let patterns = list.split(',').map(str::trim);
        let patterns = patterns.filter(|pattern| !pattern.is_empty());
        Self(patterns.map(str::to_owned).collect())
    }

    /// Whether some pattern includes `name`, and none excludes it.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.including().any(|pattern| is_match(pattern, name)) && !self.excludes(name)
    }

    /// Whether a pattern with a leading `!` matches `name`.
    #[must_use]
    pub fn excludes(&self, name: &str) -> bool {
        let mut excluding = self.0.iter().filter_map(|text| text.strip_prefix('!'));
        excluding.any(|pattern| is_match(pattern, name))
    }

    /// The patterns without a leading `!`.
    pub fn including(&self) -> impl Iterator<Item = &str> {
        let all = self.0.iter().map(String::as_str);
        all.filter(|pattern| !pattern.starts_with('!'))
    }

    /// The selected names that are written out, without `*`.
    pub fn literals(&self) -> impl Iterator<Item = &str> {
        self.including()
            .filter(|pattern| !pattern.contains('*') && self.matches(pattern))
    }
}

impl fmt::Display for NamePatterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// Takes linear time: the first occurrence of each inner part leaves the most for the others.
fn is_match(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let (inner, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    name.strip_prefix(first)
        .and_then(|name| name.strip_suffix(last))
        .and_then(|name| {
            let mut parts = inner.split('*');
            parts.try_fold(name, |name, part| Some(name.split_once(part)?.1))
        })
        .is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_matches_if_a_pattern_includes_it_and_none_excludes_it() {
        for (list, name, expected) in [
            ("*", "orders", true),
            ("orders", "orders.eu", false),
            ("orders.*", "orders.eu", true),
            ("a*a", "a", false),
            ("a*b*c*d", "a-c-b-d", false),
            ("a*b*c*d", "a-b-b-c-d", true),
            ("!*.tmp, *", "orders.tmp", false),
            ("!*.tmp", "orders", false),
            ("", "", false),
        ] {
            let patterns = NamePatterns::parse(list);
            assert_eq!(patterns.matches(name), expected, "{list:?} and {name:?}");
        }
    }

    #[test]
    fn literals_omit_wildcards_and_excluded_names() {
        let patterns = NamePatterns::parse("a,b*,c,!c");
        assert_eq!(Vec::from_iter(patterns.literals()), ["a"]);
    }
}

//! The syntax of ACLs: users, operations, resources and hosts.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use highwater_metadata::acl::{
    Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, cidr_block,
};

/// The resource name, user or host that matches all.
pub const WILDCARD: &str = "*";

/// The resources that an ACL names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The resource type.
    pub kind: ResourceType,
    /// The name or prefix.
    pub name: String,
    /// Whether `name` is a prefix.
    pub pattern: PatternType,
}

impl Resource {
    /// The resources of `acl`.
    pub fn of(acl: &Acl) -> Self {
        Self {
            kind: acl.resource_type,
            name: acl.name.clone(),
            pattern: acl.pattern,
        }
    }

    /// Parses `cluster` or `TYPE:NAME`. Except in an MQTT filter, a final `*` makes the name a
    /// prefix, and a final `\*` is a literal `*`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        use PatternType::{Literal, Prefixed};
        const EXPECTED: &str = "expected topic:NAME, group:NAME, txn:NAME, mqtt:FILTER, client-id:ID, subject:NAME or cluster";
        let (kind, name) = text.split_once(':').unwrap_or((text, ""));
        let mut kinds = ResourceType::VALUES.iter().copied();
        let kind = kinds.find(|it| it.name().eq_ignore_ascii_case(kind));
        let kind = kind.ok_or(EXPECTED)?;
        let (name, pattern) = match (kind, name, name.strip_suffix('*')) {
            (ResourceType::Cluster, "", _) => (CLUSTER_NAME.to_owned(), Literal),
            (_, "", _) => return Err(EXPECTED),
            (ResourceType::MqttTopic, ..) | (_, WILDCARD, _) | (.., None) => {
                (name.to_owned(), Literal)
            }
            (.., Some(prefix)) => match prefix.strip_suffix('\\') {
                Some(start) => (format!("{start}*"), Literal),
                None => (prefix.to_owned(), Prefixed),
            },
        };
        Ok(Self {
            kind,
            name,
            pattern,
        })
    }

    /// Rejects a topic name or prefix that no topic can have, because its ACL would never apply.
    pub fn check_name(&self) -> Result<(), String> {
        let is_all = self.name == WILDCARD && self.pattern == PatternType::Literal;
        if self.kind != ResourceType::Topic || is_all {
            return Ok(());
        }
        let is_legal = |letter: &char| letter.is_ascii_alphanumeric() || "._-".contains(*letter);
        let hint = match self.name.chars().find(|it| !is_legal(it)) {
            None => return Ok(()),
            Some('*') => "* is a wildcard only at the end, as in 'topic:shop.*'.",
            Some(',') => "Give each topic as its own argument, as in topic:a topic:b.",
            Some('%') => "%u and %c work only in MQTT filters, as in 'mqtt:devices/%u/#'.",
            Some('/' | '+' | '#') => "For an MQTT topic, write mqtt: instead of topic:.",
            Some(_) => "A topic name has only ASCII letters, digits, '.', '_' and '-'.",
        };
        Err(format!("{self} matches no topic. {hint}"))
    }

    /// Rejects an operation that no request performs on this type of resource.
    pub fn check_operation(&self, operation: Operation) -> Result<(), String> {
        use Operation::*;
        let known: &[Operation] = match self.kind {
            ResourceType::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            ResourceType::Cluster => &[
                Create,
                Delete,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            ResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            ResourceType::DelegationToken => &[Describe],
            ResourceType::User => &[CreateTokens, DescribeTokens],
            ResourceType::MqttTopic => &[Read, Write],
            ResourceType::MqttClientId => &[Write],
            ResourceType::Subject => &[Read, Write, Delete, Describe, AlterConfigs],
        };
        if operation == All || known.contains(&operation) {
            return Ok(());
        }
        let names: Vec<_> = known
            .iter()
            .map(|it| operation_name(*it, self.kind))
            .collect();
        Err(format!(
            "{} is not an operation on {self}. Use {} or all.",
            operation.name(),
            names.join(", ")
        ))
    }
}

/// The form that [`Resource::parse`] reads.
impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = (self.kind.name(), self.name.as_str());
        match (self.kind, self.pattern, name.strip_suffix('*')) {
            (_, PatternType::Prefixed, _) => write!(f, "{kind}:{name}*"),
            (ResourceType::Cluster, ..) if name == CLUSTER_NAME => f.write_str(kind),
            (ResourceType::MqttTopic, ..) | (.., None | Some("")) => write!(f, "{kind}:{name}"),
            (.., Some(start)) => write!(f, "{kind}:{start}\\*"),
        }
    }
}

/// The ACLs for each of `operations` on each of `resources`.
///
/// # Errors
/// The reason why one of them is invalid or could never apply.
pub fn build(
    permission: Permission,
    principal: &str,
    operations: &Operations,
    resources: &[Resource],
    host: Option<&str>,
) -> Result<Vec<Acl>, String> {
    let mut acls = BTreeSet::new();
    for resource in resources {
        resource.check_name()?;
        operations.check_connect(resource)?;
        for &operation in &operations.0 {
            resource.check_operation(operation)?;
            let acl = Acl {
                resource_type: resource.kind,
                name: resource.name.clone(),
                pattern: resource.pattern,
                principal: principal.to_owned(),
                host: host.unwrap_or(WILDCARD).to_owned(),
                operation,
                permission,
            };
            acl.check()
                .map_err(|error| format!("invalid ACL on {resource}: {error}."))?;
            acls.insert(acl);
        }
    }
    Ok(Vec::from_iter(acls))
}

/// The effects of creating `acls` that an operator may not expect.
pub fn notes(acls: &[Acl]) -> Vec<&'static str> {
    let of = |kind| acls.iter().filter(move |it| it.resource_type == kind);
    let mut notes = Vec::new();
    if of(ResourceType::MqttTopic).any(|it| it.name.ends_with(WILDCARD)) {
        notes.push("* is an ordinary character in an MQTT filter; the wildcards are + and #.");
    }
    if of(ResourceType::MqttClientId)
        .any(|it| it.permission == Permission::Allow && it.principal != "User:*")
    {
        notes.push("once an ACL allows a client id, every user needs an ACL for its client ids.");
    }
    notes
}

/// Parses `NAME` or `User:NAME` into a principal.
pub fn principal(text: &str) -> Result<String, &'static str> {
    match user(text) {
        "" => Err("expected a user name, or '*' for everyone"),
        name => Ok(format!("User:{name}")),
    }
}

/// The user name of `principal`.
pub fn user(principal: &str) -> &str {
    principal.strip_prefix("User:").unwrap_or(principal)
}

/// Parses the name of an operation, also as Kafka's tools spell it.
pub fn operation(text: &str) -> Result<Operation, String> {
    let plain = |name: &str| name.to_ascii_lowercase().replace(['-', '_'], "");
    let mut all = Operation::VALUES.iter().copied();
    match plain(text).as_str() {
        "publish" | "connect" => Ok(Operation::Write),
        "subscribe" => Ok(Operation::Read),
        wanted => all.find(|it| plain(it.name()) == wanted).ok_or_else(|| {
            format!("unknown operation {text:?}; `highwater acl --help` lists the operations")
        }),
    }
}

/// Operations separated by commas, and whether one was written as `connect`.
#[derive(Clone, Debug)]
pub struct Operations(pub Vec<Operation>, bool);

impl Operations {
    /// Parses the list.
    pub fn parse(text: &str) -> Result<Self, String> {
        let operations = text.split(',').map(|part| operation(part.trim()));
        let has_connect = text.to_ascii_lowercase().contains("connect");
        Ok(Self(operations.collect::<Result<_, _>>()?, has_connect))
    }

    /// Rejects `connect` on other resources than client ids, where it would grant WRITE.
    fn check_connect(&self, resource: &Resource) -> Result<(), String> {
        if self.1 && resource.kind != ResourceType::MqttClientId {
            return Err(format!(
                "connect is not an operation on {resource}. Use it with client-id:ID."
            ));
        }
        Ok(())
    }
}

/// The name of `operation` in the protocol of the resource.
pub fn operation_name(operation: Operation, kind: ResourceType) -> &'static str {
    match (kind, operation) {
        (ResourceType::MqttTopic, Operation::Write) => "publish",
        (ResourceType::MqttTopic, Operation::Read) => "subscribe",
        (ResourceType::MqttClientId, Operation::Write) => "connect",
        _ => operation.name(),
    }
}

/// Parses the host of a new ACL. A host name would be stored and never match.
pub fn host(text: &str) -> Result<String, &'static str> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) if text == WILDCARD || cidr_block(text).is_some() => Ok(text.to_owned()),
        Err(_) => Err("expected an IP address or a CIDR block; host names are not supported"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_shown_as_it_is_parsed() {
        use PatternType::{Literal, Prefixed};
        for (text, name, pattern) in [
            ("topic:orders", "orders", Literal),
            ("topic:orders*", "orders", Prefixed),
            ("topic:*", "*", Literal),
            ("group:a:b", "a:b", Literal),
            (r"group:a\*", "a*", Literal),
            ("txn:**", "*", Prefixed),
            ("mqtt:a/b*", "a/b*", Literal),
            ("cluster", CLUSTER_NAME, Literal),
        ] {
            let resource = Resource::parse(text).expect(text);
            assert_eq!((resource.name.as_str(), resource.pattern), (name, pattern));
            assert_eq!(resource.to_string(), text);
        }
        for text in ["", "orders", "topic", "topic:", "queue:a"] {
            assert!(Resource::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn operations_have_the_names_of_kafka_and_of_mqtt() {
        use Operation::{AlterConfigs, DescribeConfigs, Read, Write};
        let parsed = Operations::parse("DescribeConfigs,ALTER_CONFIGS, publish,subscribe");
        assert_eq!(
            parsed.expect("it is valid").0,
            [DescribeConfigs, AlterConfigs, Write, Read]
        );
        assert!(Operations::parse("read,").is_err());
    }
}

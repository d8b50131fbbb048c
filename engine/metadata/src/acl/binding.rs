//! One ACL and its parts. The numeric codes are those of Kafka's protocol.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use super::client_id;
use super::placeholders::has_placeholder;
use crate::mapping::filter;

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// The resource name or host that matches all.
pub(super) const WILDCARD: &str = "*";

/// The parts of an MQTT filter that stand for the user name and the client id.
pub(super) const PLACEHOLDERS: [&str; 2] = ["%u", "%c"];

/// The maximum length of a resource name, principal or host.
const TEXT_BYTES_MAX: usize = 4_096;

macro_rules! coded_enum {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$variant_doc:meta])* $variant:ident = $code:literal as $text:literal,)*
    }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $code,)*
        }

        highwater_codec::tagged!($name { $($code $variant,)* });

        impl $name {
            /// Every value, sorted by code.
            pub const VALUES: &[Self] = &[$(Self::$variant),*];

            /// The value with this code; `None` also for the codes that only filters use.
            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                Self::VALUES.iter().copied().find(|value| *value as i8 == code)
            }

            /// The name in messages and in the command line's arguments.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }
    };
}

coded_enum! {
    /// What an ACL is about.
    ResourceType {
        /// A Kafka topic.
        Topic = 2 as "topic",
        /// A consumer group, or the group of an MQTT shared subscription.
        Group = 3 as "group",
        /// The cluster, named [`CLUSTER_NAME`].
        Cluster = 4 as "cluster",
        /// A transactional id.
        TransactionalId = 5 as "txn",
        /// A delegation token. Stored, and never checked.
        DelegationToken = 6 as "token",
        /// The owner of a delegation token. Stored, and never checked.
        User = 7 as "user",
        /// The MQTT topic names that match a filter. Specific to Highwater.
        MqttTopic = 64 as "mqtt",
        /// The client ids with which an MQTT client may connect. Specific to Highwater.
        MqttClientId = 65 as "client-id",
        /// A subject of the schema registry. Specific to Highwater.
        Subject = 66 as "subject",
    }
}

impl ResourceType {
    /// The types that Kafka does not have.
    pub const OWN: [Self; 3] = [Self::MqttTopic, Self::MqttClientId, Self::Subject];
}

coded_enum! {
    /// What a client does with a resource.
    Operation {
        /// Every operation.
        All = 2 as "all",
        /// Fetch, join a group or subscribe.
        Read = 3 as "read",
        /// Produce, publish, or connect with a client id.
        Write = 4 as "write",
        /// Create a topic.
        Create = 5 as "create",
        /// Delete a topic, records, a group or offsets.
        Delete = 6 as "delete",
        /// Add partitions, or administer the cluster.
        Alter = 7 as "alter",
        /// See a resource. Implied by an allowed read, write, delete or alter.
        Describe = 8 as "describe",
        /// Send the requests that Kafka's brokers send to each other.
        ClusterAction = 9 as "cluster-action",
        /// Read settings. Implied by an allowed alter-configs.
        DescribeConfigs = 10 as "describe-configs",
        /// Change settings.
        AlterConfigs = 11 as "alter-configs",
        /// Get a producer id.
        IdempotentWrite = 12 as "idempotent-write",
        /// Stored, and never checked.
        CreateTokens = 13 as "create-tokens",
        /// Stored, and never checked.
        DescribeTokens = 14 as "describe-tokens",
        /// Stored, and never checked.
        TwoPhaseCommit = 15 as "two-phase-commit",
    }
}

coded_enum! {
    /// How an ACL names resources.
    PatternType {
        /// By their whole name; `*` matches every name.
        Literal = 3 as "literal",
        /// By the start of their name.
        Prefixed = 4 as "prefixed",
    }
}

coded_enum! {
    /// The effect of an ACL.
    Permission {
        /// Denies the operation, whatever other ACLs allow.
        Deny = 2 as "deny",
        /// Allows the operation.
        Allow = 3 as "allow",
    }
}

/// One ACL. Kafka: `AclBinding`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The type of the resources.
    pub resource_type: ResourceType,
    /// Their name, the start of it, or an MQTT filter that may contain `%u` and `%c`.
    pub name: String,
    /// How `name` is compared.
    pub pattern: PatternType,
    /// `User:NAME`, or `User:*` for everyone.
    pub principal: String,
    /// The client's IP address, a CIDR block, or `*`.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether it is allowed or denied.
    pub permission: Permission,
}

/// Why an ACL is rejected. The operator must correct it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    /// The resource name is empty.
    #[error("the resource name must not be empty")]
    EmptyName,
    /// A text is too long.
    #[error("a resource name, principal or host has at most {TEXT_BYTES_MAX} bytes")]
    TooLong,
    /// The principal has no type.
    #[error("a principal has the form User:NAME")]
    Principal,
    /// The cluster has another name.
    #[error("the only valid name for the cluster resource is {CLUSTER_NAME}")]
    ClusterName,
    /// The name is not an MQTT filter.
    #[error(
        "an MQTT resource is a literal topic filter: + must be a whole level, and # the \
         whole last level"
    )]
    MqttFilter,
    /// The filter is that of a shared subscription.
    #[error("for $share/GROUP/FILTER, allow read on the MQTT filter FILTER and on the group GROUP")]
    SharedSubscription,
    /// MQTT has no such operation.
    #[error("the operations on MQTT topics are read (subscribe), write (publish) and all")]
    MqttOperation,
    /// A client id has no such operation.
    #[error("the operations on client ids are write (connect) and all")]
    ClientIdOperation,
    /// The pattern has `%c`, or would match the client ids of other users.
    #[error(
        "a client id cannot contain %c, and %u must be followed by a separator unless it ends a \
         literal name, as in %u:*; otherwise the user dev1 would get the client ids of dev10"
    )]
    ClientIdPattern,
}

impl Acl {
    /// Checks that this ACL may be stored.
    ///
    /// # Errors
    /// [`AclError`].
    pub fn check(&self) -> Result<(), AclError> {
        let texts = [&self.name, &self.principal, &self.host];
        match self.resource_type {
            _ if self.name.is_empty() => Err(AclError::EmptyName),
            _ if texts.iter().any(|text| text.len() > TEXT_BYTES_MAX) => Err(AclError::TooLong),
            _ if !self.principal.contains(':') => Err(AclError::Principal),
            ResourceType::Cluster if self.name != CLUSTER_NAME => Err(AclError::ClusterName),
            ResourceType::MqttTopic => self.check_mqtt(),
            ResourceType::MqttClientId => client_id::check(self),
            _ => Ok(()),
        }
    }

    fn check_mqtt(&self) -> Result<(), AclError> {
        let is_filter = filter::is_valid(&self.name);
        match self.operation {
            _ if !is_filter || self.pattern != PatternType::Literal => Err(AclError::MqttFilter),
            _ if self.name.starts_with("$share/") => Err(AclError::SharedSubscription),
            Operation::Read | Operation::Write | Operation::All => Ok(()),
            _ => Err(AclError::MqttOperation),
        }
    }

    /// A prefix of every resource name that this ACL matches.
    pub(super) fn key(&self) -> &str {
        if self.resource_type == ResourceType::MqttClientId
            && let Some((fixed, _)) = self.name.split_once(PLACEHOLDERS[0])
        {
            return fixed;
        }
        if self.resource_type != ResourceType::MqttTopic {
            return if self.is_wildcard() { "" } else { &self.name };
        }
        let is_fixed = |level: &&str| !matches!(*level, "+" | "#") && !has_placeholder(level);
        let fixed = self.name.split('/').take_while(is_fixed);
        let len: usize = fixed.map(|level| level.len() + 1).sum();
        &self.name[..len.saturating_sub(1)]
    }

    pub(super) fn is_wildcard(&self) -> bool {
        self.pattern == PatternType::Literal && self.name == WILDCARD
    }

    /// Whether this ACL is about the Kafka resource `name`.
    pub(super) fn matches_name(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }

    /// Whether this ACL allows or denies `operation` from `host`. Only an allow implies others.
    pub(super) fn applies(&self, operation: Operation, host: IpAddr) -> bool {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let is_implied = matches!(
            (self.operation, operation),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        );
        let has_operation = self.operation == operation
            || self.operation == All
            || is_implied && self.permission == Permission::Allow;
        let is_host = |address: IpAddr| address.to_canonical() == host.to_canonical();
        has_operation
            && (self.host == WILDCARD
                || self.host.parse().is_ok_and(is_host)
                || cidr_block(&self.host).is_some_and(|block| block.contains(&host.to_canonical())))
    }
}

/// Parses the host of an ACL as a CIDR block. A block of IPv4-mapped addresses is invalid, because
/// clients are matched by their IPv4 address.
#[must_use]
pub fn cidr_block(host: &str) -> Option<IpNet> {
    let block: IpNet = host.parse().ok()?;
    (block.addr() == block.addr().to_canonical()).then_some(block)
}

/// As the arguments of `highwater acl`: `allow User:ann read topic:orders*`.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (permission, operation) = (self.permission.name(), self.operation.name());
        let (principal, resource) = (self.principal.escape_debug(), self.resource_type.name());
        write!(f, "{permission} {principal} {operation} {resource}")?;
        if self.resource_type != ResourceType::Cluster {
            write!(f, ":{}", self.name.escape_debug())?;
        }
        if self.pattern == PatternType::Prefixed {
            f.write_str(WILDCARD)?;
        }
        match self.host.as_str() {
            WILDCARD => Ok(()),
            host => write!(f, " --host {}", host.escape_debug()),
        }
    }
}

//! The ACLs that the admin client creates and deletes, and what they mean. The rules are written
//! from `docs/operators/security-reference.md`, and share no code with the engine's authorizer.

use std::fmt;

use highwater_metadata::acl;
use highwater_metadata::acl::{CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};

use super::users::User;
use super::{GROUP, KAFKA_TOPIC, MQTT_TOPIC, QUOTA_TOPIC};

/// What an ACL is about, or what a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    Topic(&'a str),
    /// Only in ACLs.
    TopicPrefix(&'a str),
    Group(&'a str),
    Cluster,
    /// An MQTT filter: that of an ACL or of a SUBSCRIBE.
    Filter(&'a str),
    /// Only in accesses: the topic name of an MQTT message, which is stored in [`MQTT_TOPIC`].
    Message(&'a str),
    /// An MQTT client id. In an ACL, a final `*` makes it a prefix, and `%u` is the user name.
    ClientId(&'a str),
}

/// An operation of a user on a resource.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a>(pub User, pub Operation, pub Resource<'a>);

impl fmt::Display for Access<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(user, operation, resource) = self;
        write!(f, "{} of {user} on {resource:?}", operation.name())
    }
}

/// One ACL, for all hosts.
#[derive(Clone, Copy, Debug)]
pub struct Acl {
    pub permission: Permission,
    /// `None` for `User:*`.
    user: Option<User>,
    operation: Operation,
    resource: Resource<'static>,
}

/// The ACLs before this index are never deleted.
pub const FIRST_CHANGING: usize = 3;

/// Every ACL that may exist in a run.
pub const ACLS: [Acl; 18] = {
    use Operation::{All, Alter, AlterConfigs, Describe, Read, Write};
    use Permission::{Allow, Deny};
    use Resource::{ClientId, Cluster, Filter, Group, Topic, TopicPrefix};
    let (ann, bob) = (Some(User::Ann), Some(User::Bob));
    [
        acl(Allow, Some(User::Meter), All, Topic(QUOTA_TOPIC)),
        acl(
            Allow,
            Some(User::Meter),
            Write,
            Filter("$tenants/meter/load"),
        ),
        acl(Allow, ann, Write, Filter("$tenants/%u/#")),
        acl(Allow, ann, Read, TopicPrefix("secure.")),
        acl(Allow, bob, Read, Topic(KAFKA_TOPIC)),
        acl(Allow, None, Write, TopicPrefix("secure.")),
        acl(Allow, ann, AlterConfigs, Topic(KAFKA_TOPIC)),
        acl(Allow, bob, Alter, Cluster),
        acl(Allow, None, Describe, Group(GROUP)),
        acl(Allow, None, Write, Filter("$tenants/%u/#")),
        acl(Allow, None, Read, Filter("$tenants/#")),
        acl(Allow, bob, All, Filter("$tenants/+/data")),
        acl(Deny, bob, Write, TopicPrefix("secure.")),
        acl(Deny, ann, Read, Topic(MQTT_TOPIC)),
        acl(Deny, ann, Read, Filter("$tenants/bob/#")),
        acl(Deny, None, Write, Filter("$tenants/+/will")),
        acl(Deny, bob, Write, ClientId("mqtt-ann")),
        acl(Deny, None, All, ClientId("%u:*")),
    ]
};

const fn acl(
    permission: Permission,
    user: Option<User>,
    operation: Operation,
    resource: Resource<'static>,
) -> Acl {
    Acl {
        permission,
        user,
        operation,
        resource,
    }
}

impl Acl {
    /// Whether this ACL, if it exists, allows or denies the access.
    pub fn applies_to(&self, Access(user, operation, resource): Access<'_>) -> bool {
        use Operation::{All, Describe, Read, Write};
        use Resource::{ClientId, Filter, Message, Topic, TopicPrefix};
        let is_deny = self.permission == Permission::Deny;
        let is_implied =
            !is_deny && operation == Describe && matches!(self.operation, Read | Write);
        let names_topic = |topic: &str| match self.resource {
            TopicPrefix(prefix) => topic.starts_with(prefix),
            own => own == Topic(topic),
        };
        let matches = match (self.resource, resource) {
            (Filter(own), Filter(other)) if !is_deny => overlaps(own, other, user),
            (Filter(own), Filter(other) | Message(other)) => covers(own, other, user),
            (ClientId(own), ClientId(id)) => {
                let own = own.replace("%u", user.name());
                own.strip_suffix('*')
                    .map_or(id == own, |it| id.starts_with(it))
            }
            // Only a deny crosses protocols.
            (Filter(_), Topic(topic)) => {
                is_deny && topic == MQTT_TOPIC && matches!(operation, Read | Write)
            }
            (_, Message(_)) => is_deny && names_topic(MQTT_TOPIC),
            (_, Topic(topic)) => names_topic(topic),
            (own, other) => own == other,
        };
        matches
            && self.user.is_none_or(|own| own == user)
            && (self.operation == operation || self.operation == All || is_implied)
    }

    /// Whether this ACL would be a `pattern` line in mosquitto.
    pub fn is_pattern(&self) -> bool {
        self.user.is_none() && matches!(self.resource, Resource::Filter(_))
    }

    /// The ACL as brokers store it.
    pub fn binding(&self) -> acl::Acl {
        use PatternType::{Literal, Prefixed};
        let (resource_type, pattern, name) = match self.resource {
            Resource::Topic(name) => (ResourceType::Topic, Literal, name),
            Resource::TopicPrefix(name) => (ResourceType::Topic, Prefixed, name),
            Resource::Group(name) => (ResourceType::Group, Literal, name),
            Resource::ClientId(name) => match name.strip_suffix('*') {
                Some(prefix) => (ResourceType::MqttClientId, Prefixed, prefix),
                None => (ResourceType::MqttClientId, Literal, name),
            },
            Resource::Cluster => (ResourceType::Cluster, Literal, CLUSTER_NAME),
            Resource::Filter(name) | Resource::Message(name) => {
                (ResourceType::MqttTopic, Literal, name)
            }
        };
        acl::Acl {
            resource_type,
            name: name.to_owned(),
            pattern,
            principal: format!("User:{}", self.user.map_or("*", User::name)),
            host: "*".to_owned(),
            operation: self.operation,
            permission: self.permission,
        }
    }
}

/// Whether some name of the workload matches both `filter`, in an ACL, and `other`.
fn overlaps(filter: &str, other: &str, user: User) -> bool {
    let mut names = User::TENANTS.iter().map(|it| format!("$tenants/{it}/data"));
    names.any(|name| covers(filter, &name, user) && covers(other, &name, user))
}

/// Whether `filter`, in an ACL, matches every name that `other` matches, when `user` asks.
fn covers(filter: &str, other: &str, user: User) -> bool {
    let mut others = other.split('/');
    for level in filter.split('/') {
        match (level, others.next()) {
            ("#", _) => return true,
            ("+", Some(other)) if other != "#" => {}
            ("%u", Some(other)) if other == user.name() => {}
            (level, Some(other)) if level == other => {}
            _ => return false,
        }
    }
    others.next().is_none()
}

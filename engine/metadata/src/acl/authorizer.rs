//! Decides whether a client may do something. Kafka: `StandardAuthorizer`.
//!
//! Both protocols reach the same records, so a deny crosses protocols and an allow does not:
//!
//! | access | also denied by |
//! |---|---|
//! | MQTT publish or delivery | a Kafka deny on the topic that holds the message |
//! | Kafka read or write | an MQTT deny on any name that the topic may hold |
//! | Kafka read of retained messages or wills | a Kafka deny on any mapped topic |
//!
//! Likewise, `allow.everyone.if.no.acl.found` opens only what the ACLs of neither protocol protect.

use highwater_runtime::ChainIds;
use highwater_sasl::{CredentialId, TokenKey};
use highwater_types::Principal;
use std::net::IpAddr;
use std::sync::Arc;

use super::index::{EVERYONE, Index};
use highwater_types::SCHEMAS_TOPIC;

use super::placeholders::{self, Placeholders};
use super::{Acl, Operation, PatternType, Permission, ResourceType, client_id};
use crate::MetadataState;
use crate::mapping::filter;
use crate::settings::Interface;
use crate::state::{QUEUED_TOPIC, RETAINED_TOPIC, SESSIONS_TOPIC};

/// A request to the login hook, which is repeated while its client is connected.
#[derive(Debug, PartialEq, Eq)]
pub struct HookLogin {
    /// The user name that the client has sent.
    pub user: String,
    /// The JSON document.
    pub body: highwater_types::Secret<Vec<u8>>,
}

/// Who a client is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    principal: Principal,
    /// What the password was checked against; `None` if the client logged in without a password.
    pub credential: Option<CredentialId>,
    /// With a `credential`, [`crate::Users::deletion_count`] at the login.
    pub deletion_count: u32,
    /// The key that has signed its token, if it logged in with one.
    pub token_key: Option<TokenKey>,
    /// The chain of its certificate, if it is an MQTT client that presented one.
    pub certificate: Option<Arc<ChainIds>>,
    /// What the login hook has allowed, if it has decided the login.
    pub hook_login: Option<Arc<HookLogin>>,
    /// The client's address.
    pub host: IpAddr,
    /// Whether ACLs do not apply, because authorization is off or this is a super user.
    pub is_exempt: bool,
    /// How the client is connected; `None` if the broker acts for it, as with a will.
    pub interface: Option<Interface>,
    /// Whether this is the local user of a bridge, which no certificate stands behind.
    pub is_bridge: bool,
}

impl Identity {
    /// The user name of a client that has not authenticated.
    pub const ANONYMOUS: &str = Principal::ANONYMOUS;

    /// The identity of `user`, to whom ACLs apply.
    #[must_use]
    pub fn new(user: &str, host: IpAddr) -> Self {
        Self {
            principal: Principal::user(user),
            credential: None,
            deletion_count: 0,
            token_key: None,
            certificate: None,
            hook_login: None,
            host,
            is_exempt: false,
            interface: None,
            is_bridge: false,
        }
    }

    /// The same client, connected through `interface`.
    #[must_use]
    pub fn via(mut self, interface: Interface) -> Self {
        self.interface = Some(interface);
        self
    }

    /// `User:NAME`.
    #[must_use]
    pub fn principal(&self) -> &str {
        self.principal.as_str()
    }

    /// To whom the resources of this client are charged.
    #[must_use]
    pub fn owner(&self) -> &Principal {
        &self.principal
    }

    /// The user name.
    #[must_use]
    pub fn user(&self) -> &str {
        self.principal.user_name().expect("an identity is a user")
    }
}

/// `mqtt.acl.mode`: how the ACLs on MQTT topics are evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MqttAclMode {
    /// As Kafka's ACLs: any deny overrides every allow.
    Standard,
    /// As mosquitto's `acl_file`, whose `pattern` lines are the ACLs of `User:*`.
    Mosquitto,
}

/// The result of an authorization, with its cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// Allowed: see [`Identity::is_exempt`].
    Exempt,
    /// Allowed or denied by this ACL.
    By(&'a Acl),
    /// A subscription is allowed, because this ACL allows some of the names that it matches.
    Partly(&'a Acl),
    /// Allowed by `allow.everyone.if.no.acl.found`.
    Unprotected,
    /// Allowed, because the broker assigns the client id, or no allow rule names a client id.
    AnyClientId,
    /// Denied, because no ACL allows it.
    NotAllowed,
}

impl Decision<'_> {
    /// Whether the client may proceed.
    #[must_use]
    pub fn is_allowed(self) -> bool {
        match self {
            Self::Exempt | Self::Unprotected | Self::AnyClientId | Self::Partly(_) => true,
            Self::By(acl) => acl.permission == Permission::Allow,
            Self::NotAllowed => false,
        }
    }

    /// Whether `other`, the decision on another way to the same records, overrides this allow.
    fn yields_to(self, other: Self) -> bool {
        !other.is_allowed() && (self == Self::Unprotected || matches!(other, Self::By(_)))
    }
}

/// Decides by one snapshot of the metadata. Get a new one for each request or batch of messages.
#[derive(Clone, Debug)]
pub struct Authorizer {
    state: Arc<MetadataState>,
    allows_unprotected: bool,
    mode: MqttAclMode,
}

impl Authorizer {
    /// `allows_unprotected` is `allow.everyone.if.no.acl.found`.
    #[must_use]
    pub fn new(state: Arc<MetadataState>, allows_unprotected: bool, mode: MqttAclMode) -> Self {
        Self {
            state,
            allows_unprotected,
            mode,
        }
    }

    /// Decides on `operation` on the Kafka resource `name`, which need not exist.
    #[must_use]
    pub fn authorize(
        &self,
        who: &Identity,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Decision<'_> {
        if who.is_exempt {
            return Decision::Exempt;
        }
        let decision = self.decide_kafka(who, operation, kind, name);
        if kind == ResourceType::Subject && decision == Decision::Unprotected {
            // The ACLs of the topic still protect the schemas in it.
            let is_read = matches!(operation, Operation::Read | Operation::Describe);
            let operation = if is_read {
                Operation::Read
            } else {
                Operation::Write
            };
            return self.decide_kafka(who, operation, ResourceType::Topic, SCHEMAS_TOPIC);
        }
        let reaches_records =
            kind == ResourceType::Topic && matches!(operation, Operation::Read | Operation::Write);
        if !reaches_records || !decision.is_allowed() {
            return decision;
        }
        if name == SCHEMAS_TOPIC
            && let Some(stricter) = self.decide_all_subjects(who, operation, decision)
        {
            return stricter;
        }
        let holds_any = [QUEUED_TOPIC, RETAINED_TOPIC, SESSIONS_TOPIC].contains(&name);
        if holds_any {
            // They hold copies of the messages of every mapped topic.
            for (topic, _) in self.state.mapped_topics() {
                let of_topic = self.decide_kafka(who, operation, kind, &topic.name);
                if decision.yields_to(of_topic) {
                    return of_topic;
                }
            }
        }
        let acls = self.state.acls();
        let mut all_mqtt = acls.all().of_type(ResourceType::MqttTopic).peekable();
        if all_mqtt.peek().is_none() {
            return decision;
        }
        let topic = self.state.topic(name);
        let history = topic.and_then(|topic| self.state.mapping().history(topic));
        if !holds_any && history.is_none() {
            return decision;
        }
        let values = self.placeholders(who, "");
        let may_hold = |acl: &&Acl| {
            let both = history.as_ref().zip(values.widest_filter(acl));
            both.is_none_or(|(history, filter)| history.may_match(&filter))
        };
        let own = self
            .acls_of(who)
            .flat_map(|acls| acls.of_type(ResourceType::MqttTopic));
        let is_deny =
            |acl: &&Acl| acl.permission == Permission::Deny && acl.applies(operation, who.host);
        match own.filter(is_deny).find(may_hold) {
            Some(deny) => Decision::By(deny),
            None if decision == Decision::Unprotected && all_mqtt.any(|acl| may_hold(&acl)) => {
                Decision::NotAllowed
            }
            None => decision,
        }
    }

    /// The topic of the schemas reaches every subject. Returns the denial if the ACLs on those override
    /// `allowed`, the decision on `operation` on the topic.
    fn decide_all_subjects(
        &self,
        who: &Identity,
        operation: Operation,
        allowed: Decision<'_>,
    ) -> Option<Decision<'_>> {
        let covers = |acl: &Acl| match operation {
            Operation::Read => [Operation::Read, Operation::Describe]
                .iter()
                .any(|read| acl.applies(*read, who.host)),
            _ => [Operation::Write, Operation::Delete, Operation::AlterConfigs]
                .iter()
                .any(|write| acl.applies(*write, who.host)),
        };
        let mut own = self
            .acls_of(who)
            .flat_map(|acls| acls.of_type(ResourceType::Subject));
        let deny = own.find(|acl| acl.permission == Permission::Deny && covers(acl));
        let has_any = || {
            self.state
                .acls()
                .all()
                .of_type(ResourceType::Subject)
                .next()
                .is_some()
        };
        let is_unprotected = allowed == Decision::Unprotected;
        deny.map(Decision::By)
            .or((is_unprotected && has_any()).then_some(Decision::NotAllowed))
    }

    /// Whether `operation` is allowed on at least one possible resource of a type. Source: KIP-679.
    #[must_use]
    pub fn allows_any(&self, who: &Identity, operation: Operation, kind: ResourceType) -> bool {
        // A name that only prefixes and the wildcard match.
        let allows_below = |prefix: &str| {
            let name = format!("{prefix}\0");
            self.authorize(who, operation, kind, &name).is_allowed()
        };
        let own = self.acls_of(who);
        let own = own.flat_map(|acls| acls.of_type(kind));
        let mut relevant = own.filter(|acl| acl.applies(operation, who.host));
        allows_below("")
            || relevant.any(|acl| match acl.pattern {
                PatternType::Literal => {
                    self.authorize(who, operation, kind, &acl.name).is_allowed()
                }
                PatternType::Prefixed => allows_below(&acl.name),
            })
    }

    /// Decides on a CONNECT with the client id `id`, which is empty if the broker assigns it. Such
    /// an id needs no allow rule, and neither does any other until the cluster has one.
    #[must_use]
    pub fn connect(&self, who: &Identity, id: &str) -> Decision<'_> {
        if who.is_exempt {
            return Decision::Exempt;
        }
        let kind = ResourceType::MqttClientId;
        let matches = |acl: &Acl| client_id::matches(acl, who.user(), id);
        let protects = |acl: &Acl| client_id::protects(acl, id);
        let needs_allow = || {
            let mut all = self.state.acls().all().of_type(kind);
            !id.is_empty() && all.any(|acl| acl.permission == Permission::Allow)
        };
        match self.search(who, Operation::Write, (kind, id), matches, protects) {
            Decision::NotAllowed if !needs_allow() => Decision::AnyClientId,
            decision => decision,
        }
    }

    /// Decides on a publish or a will to the MQTT topic `name`.
    #[must_use]
    pub fn publish(&self, who: &Identity, client_id: &str, name: &str) -> Decision<'_> {
        self.decide_message(who, client_id, Operation::Write, name, None)
    }

    /// Whether the rights of `who` to messages may differ by the address of its client.
    #[must_use]
    pub fn depends_on_host(&self, who: &Identity) -> bool {
        [ResourceType::MqttTopic, ResourceType::Topic]
            .into_iter()
            .any(|kind| {
                let own = self.acls_of(who);
                own.flat_map(|acls| acls.of_type(kind))
                    .any(|acl| acl.host != "*")
            })
    }

    /// False if no ACL could let `who` publish to any MQTT topic.
    #[must_use]
    pub fn could_publish(&self, who: &Identity) -> bool {
        let own = self.acls_of(who);
        let mut own = own.flat_map(|acls| acls.of_type(ResourceType::MqttTopic));
        let allows = |acl: &Acl| {
            acl.permission == Permission::Allow && acl.applies(Operation::Write, who.host)
        };
        who.is_exempt || self.allows_unprotected || own.any(allows)
    }

    /// Decides on a subscription to `filter`, without the prefix of a shared subscription. Each
    /// delivery must still pass [`Authorizer::deliver`]. Unless one ACL covers the filter, the time
    /// is linear in the number of the user's ACLs.
    #[must_use]
    pub fn subscribe(&self, who: &Identity, client_id: &str, filter: &str) -> Decision<'_> {
        if who.is_exempt {
            return Decision::Exempt;
        }
        let whole = self.decide_mqtt(who, client_id, Operation::Read, filter);
        if whole.is_allowed() {
            return whole;
        }
        let values = self.placeholders(who, client_id);
        let allows_part = |acl: &&Acl| {
            acl.permission == Permission::Allow
                && acl.applies(Operation::Read, who.host)
                && !matches!(whole, Decision::By(deny) if !self.overrides(acl, deny))
                && values.overlaps(acl, filter)
        };
        let own = self.acls_of(who);
        let mut own = own.flat_map(|acls| acls.of_type(ResourceType::MqttTopic));
        own.find(allows_part).map_or(whole, Decision::Partly)
    }

    /// Decides on the `group` of a shared subscription. mosquitto has no rules for groups, so in its
    /// mode only a deny counts.
    #[must_use]
    pub fn share(&self, who: &Identity, group: &str) -> Decision<'_> {
        match self.authorize(who, Operation::Read, ResourceType::Group, group) {
            Decision::NotAllowed if self.mode == MqttAclMode::Mosquitto => Decision::Unprotected,
            decision => decision,
        }
    }

    /// Decides on the delivery of a message with the MQTT topic `name`. `topic` is the Kafka topic
    /// to which it was written; `None` stands for the one that the rules map `name` to now.
    #[must_use]
    pub fn deliver(
        &self,
        who: &Identity,
        client_id: &str,
        name: &str,
        topic: Option<&str>,
    ) -> Decision<'_> {
        self.decide_message(who, client_id, Operation::Read, name, topic)
    }

    fn decide_message(
        &self,
        who: &Identity,
        client_id: &str,
        operation: Operation,
        name: &str,
        topic: Option<&str>,
    ) -> Decision<'_> {
        if who.is_exempt {
            return Decision::Exempt;
        }
        let decision = self.decide_mqtt(who, client_id, operation, name);
        if !decision.is_allowed() || filter::is_reserved(name) {
            return decision;
        }
        let topic = topic.unwrap_or_else(|| self.state.mapping().rules().topic_of(name));
        let of_topic = self.decide_kafka(who, operation, ResourceType::Topic, topic);
        if decision.yields_to(of_topic) {
            of_topic
        } else {
            decision
        }
    }

    fn decide_kafka(
        &self,
        who: &Identity,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Decision<'_> {
        let matches = |acl: &Acl| acl.matches_name(name);
        self.search(who, operation, (kind, name), matches, matches)
    }

    fn decide_mqtt(
        &self,
        who: &Identity,
        client_id: &str,
        operation: Operation,
        name: &str,
    ) -> Decision<'_> {
        let values = self.placeholders(who, client_id);
        self.search(
            who,
            operation,
            (ResourceType::MqttTopic, name),
            |acl| values.matches(acl, name),
            |acl| placeholders::protects(acl, name),
        )
    }

    fn acls_of(&self, who: &Identity) -> impl Iterator<Item = &Index> {
        // Where the broker acts for a client, it has only the name, and the client was checked before.
        self.state.acls().of(who.principal(), || {
            (who.certificate.is_some() || who.interface.is_none() && !who.is_bridge)
                && who.credential.is_none()
                && who.token_key.is_none()
                && who.hook_login.is_none()
                && who.user() != Identity::ANONYMOUS
                && !(self.state.users()).is_some_and(|users| users.contains(who.user()))
        })
    }

    fn placeholders<'a>(&self, who: &'a Identity, client_id: &'a str) -> Placeholders<'a> {
        Placeholders {
            user: who.user(),
            client_id,
            mode: self.mode,
        }
    }

    /// mosquitto consults its patterns only if none of the user's own rules has decided.
    fn overrides(&self, allow: &Acl, deny: &Acl) -> bool {
        self.mode == MqttAclMode::Mosquitto
            && deny.resource_type == ResourceType::MqttTopic
            && deny.principal == EVERYONE
            && allow.principal != EVERYONE
    }

    /// `matches` tells whether an ACL is about the resource when `who` asks, and `protects` whether
    /// it is for anyone.
    fn search(
        &self,
        who: &Identity,
        operation: Operation,
        (kind, name): (ResourceType, &str),
        matches: impl Fn(&Acl) -> bool,
        protects: impl Fn(&Acl) -> bool,
    ) -> Decision<'_> {
        let (acls, mut allow) = (self.state.acls(), None);
        // The user's own ACLs come first.
        for acl in self
            .acls_of(who)
            .flat_map(|acls| acls.candidates(kind, name))
        {
            if acl.applies(operation, who.host) && matches(acl) {
                match acl.permission {
                    Permission::Deny if allow.is_some_and(|allow| self.overrides(allow, acl)) => {}
                    Permission::Deny => return Decision::By(acl),
                    Permission::Allow => allow = allow.or(Some(acl)),
                }
            }
        }
        match allow {
            Some(acl) => Decision::By(acl),
            None if self.allows_unprotected && !acls.all().candidates(kind, name).any(protects) => {
                Decision::Unprotected
            }
            None => Decision::NotAllowed,
        }
    }
}

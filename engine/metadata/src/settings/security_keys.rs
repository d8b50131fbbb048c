//! The settings of authentication and authorization. All are static: a client that may change
//! settings must not be able to make itself a super user.

use std::sync::Arc;

use highwater_sasl::TokenRules;
use highwater_types::Secret;

use super::key::{Key, bool, int, key, long};
use super::kind::Kind;
use super::layers::Layers;
use crate::Users;
use crate::acl::MqttAclMode;

pub(super) const STANDARD_AUTHORIZER: &str =
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Sorted by name.
pub(super) static SECURITY_KEYS: &[Key] = &[
    key("allow.everyone.if.no.acl.found", bool(), Some("false"), "Whether everyone may use a resource that no ACL names. If false, only super users may.").at_start(),
    key("audit.successful.logins.enable", bool(), Some("false"),
        "Whether the audit log also records successful logins. Use the same value on all brokers.").at_start(),
    key("audit.topic.enable", bool(), Some("false"),
        "Whether this broker also writes its audit log to the internal topic `__audit_log`. Use the same value on all brokers.").at_start(),
    key("audit.topic.retention.bytes", long(-1), Some("1073741824"),
        "The `retention.bytes` of each of the four partitions of `__audit_log`; -1 for no limit. Use the same value on all brokers.").at_start(),
    key("audit.topic.retention.ms", long(-1), Some("7776000000"),
        "The `retention.ms` of `__audit_log`; -1 for no limit. Use the same value on all brokers.").at_start(),
    key("authorizer.class.name", Kind::Choice { supported: &[STANDARD_AUTHORIZER, ""] }, Some(""), "Kafka's way to set `authorizer.enable`. Other authorizers are not supported.").at_start(),
    key("authorizer.enable", bool(), Some("false"), "Whether ACLs are enforced, for Kafka and MQTT clients. If false, every client may do everything. Use the same value on all brokers.").at_start(),
    key("connection.failed.authentication.delay.ms", int(0), Some("100"), "How long the broker waits before it responds to a failed login.").at_start(),
    key("connections.max.reauth.ms", long(0), Some("0"), "If positive, a Kafka client must log in again on its connection after this long (KIP-368). A token's expiry always applies.").at_start(),
    key("login.hook.allow.cache.ms", int(0), Some("60000"),
        "How long the broker remembers that the login hook allowed a login, and accepts the same login without asking again. A password that the service has revoked keeps working for this long. 0 turns the cache off.").at_start(),
    key("login.hook.allow.super.users", bool(), Some("false"),
        "Whether a login through the login hook may become a principal in `super.users`. Use the same value on all brokers.").at_start(),
    key("login.hook.authorization", Kind::Password, None,
        "The value of the header `Authorization` in the requests of the login hook, such as `Bearer TOKEN`.").at_start(),
    key("login.hook.deny.cache.ms", int(0), Some("5000"),
        "How long the broker remembers that the login hook denied a login, and rejects the same login without asking again. 0 turns the cache off.").at_start(),
    key("login.hook.max.calls", int(1), Some("256"),
        "The most calls of the login hook that this broker makes at once, each on a connection of its own. It makes fewer while they time out. They take at most an eighth of the file descriptors for clients.").at_start(),
    key("login.hook.outage.cache.ms", int(0), Some("3600000"),
        "While the login hook fails, a login that it has allowed within this time, and not denied since, succeeds. It needs login.hook.allow.cache.ms above 0. 0 turns this off.").at_start(),
    key("login.hook.query", Kind::Password, None,
        "What follows `?` in the URL of the login hook, such as `token=SECRET`.").at_start(),
    key("login.hook.recheck.ms", int(0), Some("300000"),
        "How often the broker asks the login hook again about each client that is connected. A client that it now denies is disconnected. 0 turns this off.").at_start(),
    key("login.hook.timeout.ms", int(1), Some("5000"),
        "How long one call of the login hook may take. A call never gets more than 5/12 of `connection.authentication.timeout.ms`, which is 12.5 seconds by default.").at_start(),
    key("login.hook.truststore.location", Kind::Text, None,
        "A PEM file with the CAs that are trusted for an `https:` login hook, in place of the system's.").at_start(),
    key("login.hook.url", Kind::HookUrl, None,
        "The URL of an HTTP service that decides the MQTT password logins and SASL PLAIN logins of users that the broker does not know. Use the same value on all brokers.").at_start(),
    key("mqtt.acl.mode", Kind::Choice { supported: &["standard", "mosquitto"] }, Some("standard"),
        "How ACLs apply to MQTT clients. With `mosquitto`, they mean what they do in mosquitto's `acl_file`. Every subscription is then accepted, and a shared one needs no ACL on its group. An allow rule for a user overrides a deny rule for `*`. `%u` and `%c` may stand for several levels of a topic name. Use the same value on all brokers.").at_start(),
    key("mqtt.drop.denied.publishes", bool(), Some("false"),
        "Whether a denied MQTT 3 publish is acknowledged and dropped, and a CONNECT with a denied will is accepted without it. The client cannot tell that the message is lost. If false, the connection is closed. Use the same value on all brokers.").at_start(),
    key("mqtt.websocket.allowed.origins", Kind::List, None, "The web pages that may use a WebSocket listener without SASL, as `https://HOST` or `http://HOST:PORT`; `*` allows all. Pages on a loopback address, and those on the broker's own host if it is reached by TLS or by IP address, are always allowed.").at_start(),
    key("sasl.initial.users", Kind::Users, None, "The users of a new cluster, with salted and hashed passwords; `highwater secure init` writes it. The first change of any user copies them into the metadata, and the setting is ignored from then on. Use the same value on all brokers.").at_start(),
    key("sasl.oauthbearer.allow.unverified.issuer", bool(), Some("false"), "Whether the broker may start without `sasl.oauthbearer.expected.issuer`, and then accepts a token of any issuer that has the keys.").at_start(),
    key("sasl.oauthbearer.clock.skew.seconds", int(0), Some("30"), "How far the token issuer's clock may differ from the broker's.").at_start(),
    key("sasl.oauthbearer.expected.audience", Kind::List, None, "A token's claim `aud` must name one of these. If unset, tokens with that claim are rejected.").at_start(),
    key("sasl.oauthbearer.expected.issuer", Kind::Text, None, "The required value of a token's claim `iss`. It must be set if the JWKS is.").at_start(),
    key("sasl.oauthbearer.jwks.endpoint.refresh.ms", long(1), Some("3600000"), "How often the broker reads the JWKS again.").at_start(),
    key("sasl.oauthbearer.jwks.endpoint.url", Kind::Text, None, "The `https:` or `file:` URL of the JSON Web Key Set with which tokens are verified. OAUTHBEARER needs it. An `http:` URL beyond loopback needs `insecure`.").at_start(),
    key("sasl.oauthbearer.sub.claim.name", Kind::Text, Some("sub"), "The claim of a token that holds the user name.").at_start(),
    key("sasl.server.max.receive.size", int(1024), Some("65536"), "The maximum size of a request or packet before the client has logged in. Raise it for very large tokens or MQTT wills. Kafka's default is 524288.").at_start(),
    key("super.users", Kind::Principals, None, "The principals to which ACLs do not apply.").at_start(),
];

/// The settings of authentication and authorization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecuritySettings {
    /// `authorizer.enable` or `authorizer.class.name`.
    pub has_authorizer: bool,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_unprotected: bool,
    /// `mqtt.acl.mode`.
    pub mqtt_acl_mode: MqttAclMode,
    /// `mqtt.drop.denied.publishes`.
    pub drops_denied_publishes: bool,
    /// `audit.topic.enable`.
    pub has_audit_topic: bool,
    /// `audit.successful.logins.enable`.
    pub audits_successful_logins: bool,
    /// `super.users`, each as `User:NAME`.
    pub super_users: Vec<String>,
    /// `sasl.initial.users`.
    pub initial_users: Arc<Users>,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay_ms: u64,
    /// `connections.max.reauth.ms`; `None` for no limit.
    pub reauthentication_ms: Option<u64>,
    /// `sasl.server.max.receive.size`.
    pub login_bytes_max: usize,
    /// `sasl.oauthbearer.jwks.endpoint.url`.
    pub jwks_url: Option<String>,
    /// `sasl.oauthbearer.jwks.endpoint.refresh.ms`.
    pub jwks_refresh_ms: u64,
    /// The other `sasl.oauthbearer` settings.
    pub token_rules: TokenRules,
    /// `mqtt.websocket.allowed.origins`.
    pub websocket_origins: Vec<String>,
    /// The `login.hook` settings; `None` without `login.hook.url`.
    pub login_hook: Option<LoginHookSettings>,
}

/// The settings of the login hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginHookSettings {
    /// `login.hook.url`.
    pub url: String,
    /// `login.hook.query`.
    pub query: Option<Secret>,
    /// `login.hook.authorization`.
    pub authorization: Option<Secret>,
    /// `login.hook.truststore.location`.
    pub truststore: Option<String>,
    /// `login.hook.timeout.ms`.
    pub timeout_ms: u64,
    /// `login.hook.max.calls`.
    pub calls_max: usize,
    /// `login.hook.allow.cache.ms`.
    pub allow_cache_ms: u64,
    /// `login.hook.deny.cache.ms`.
    pub deny_cache_ms: u64,
    /// `login.hook.outage.cache.ms`.
    pub outage_cache_ms: u64,
    /// `login.hook.recheck.ms`.
    pub recheck_ms: u64,
    /// `login.hook.allow.super.users`.
    pub allows_super_users: bool,
}

impl Layers<'_> {
    pub(super) fn security_settings(&self) -> SecuritySettings {
        let optional = |name| self.broker_value(name).map(|setting| setting.value);
        let text = |name| optional(name).unwrap_or_default();
        let count = |name| self.number(name).unsigned_abs();
        let list = |name, separator| {
            let text = text(name);
            let items = text.split(separator).filter(|item| !item.is_empty());
            items.map(str::to_owned).collect()
        };
        let users = self.secret("sasl.initial.users");
        let users = users.map_or("", |users| users.expose()).parse();
        SecuritySettings {
            has_authorizer: text("authorizer.enable") == "true"
                || text("authorizer.class.name") == STANDARD_AUTHORIZER,
            allows_unprotected: text("allow.everyone.if.no.acl.found") == "true",
            mqtt_acl_mode: match text("mqtt.acl.mode").as_str() {
                "mosquitto" => MqttAclMode::Mosquitto,
                _ => MqttAclMode::Standard,
            },
            drops_denied_publishes: text("mqtt.drop.denied.publishes") == "true",
            has_audit_topic: text("audit.topic.enable") == "true",
            audits_successful_logins: text("audit.successful.logins.enable") == "true",
            super_users: list("super.users", ';'),
            initial_users: Arc::new(users.expect("values are checked when they are set")),
            failure_delay_ms: count("connection.failed.authentication.delay.ms"),
            reauthentication_ms: Some(count("connections.max.reauth.ms"))
                .filter(|interval_ms| *interval_ms > 0),
            login_bytes_max: count("sasl.server.max.receive.size") as usize,
            jwks_url: optional("sasl.oauthbearer.jwks.endpoint.url"),
            jwks_refresh_ms: count("sasl.oauthbearer.jwks.endpoint.refresh.ms"),
            websocket_origins: list("mqtt.websocket.allowed.origins", ','),
            login_hook: optional("login.hook.url").map(|url| LoginHookSettings {
                url,
                query: self.secret("login.hook.query").cloned(),
                authorization: self.secret("login.hook.authorization").cloned(),
                truststore: optional("login.hook.truststore.location"),
                timeout_ms: count("login.hook.timeout.ms"),
                calls_max: count("login.hook.max.calls") as usize,
                allow_cache_ms: count("login.hook.allow.cache.ms"),
                deny_cache_ms: count("login.hook.deny.cache.ms"),
                outage_cache_ms: count("login.hook.outage.cache.ms"),
                recheck_ms: count("login.hook.recheck.ms"),
                allows_super_users: text("login.hook.allow.super.users") == "true",
            }),
            token_rules: TokenRules {
                audiences: list("sasl.oauthbearer.expected.audience", ','),
                issuer: optional("sasl.oauthbearer.expected.issuer"),
                user_claim: text("sasl.oauthbearer.sub.claim.name"),
                clock_skew_ms: self.number("sasl.oauthbearer.clock.skew.seconds") * 1_000,
            },
        }
    }
}

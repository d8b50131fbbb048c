//! The options of mosquitto 1.6, 2.0 and 2.1, and what each becomes. Source: mosquitto.conf(5).

use Rule::*;
use Scope::*;

/// Options with the same scope and rule.
#[derive(Debug)]
pub(crate) struct Directive {
    /// Separated by whitespace. A name that ends with `*` is a prefix.
    names: &'static str,
    pub(crate) scope: Scope,
    pub(crate) rule: Rule,
}

/// What an option applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Global,
    /// The current listener.
    Listener,
    /// The current listener with `per_listener_settings true`, and otherwise all.
    Security,
    /// The current bridge.
    Bridge,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Rule {
    /// The module of its scope decides, because the result depends on other lines or on files.
    Translated,
    /// It becomes this setting, or this option of its bridge.
    Setting(&'static str, Value),
    NoEffect(&'static str),
    /// Why it is not kept, unless its value is one of the words, which describe Highwater too.
    NotKept(&'static str, &'static str),
    /// The same, for a line that restricts who may connect, or which topics a client may use.
    Stops(&'static str, &'static str),
}

/// How a value is converted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value {
    Text,
    Flag,
    /// Pairs of mosquitto's word and ours.
    Choice(&'static [(&'static str, &'static str)]),
    /// A number that is raised by `extra` and clamped. Below 1 it means no limit.
    Limit {
        min: i64,
        max: i64,
        extra: i64,
    },
    /// A number with one of the units h, d, w, m and y, which becomes seconds.
    Period,
}

const INT_MAX: i64 = i32::MAX as i64;
const COUNT: Value = Value::Limit {
    min: 1,
    max: INT_MAX,
    extra: 0,
};
const SHORT: Value = Value::Limit {
    min: 1,
    max: 65_535,
    extra: 0,
};
/// The options that load a plugin.
pub(crate) const PLUGINS: &str = "plugin auth_plugin global_plugin plugin_load plugin_use";
const OFF: &str = "false 0";
const ON: &str = "true 1";

const CONNECTION_LIMIT: Rule = NotKept(
    "max.connections also counts Kafka clients and highwater commands, and at that limit a new client can \
     replace a connected one. Set it yourself, well above the number of devices",
    "-1 0",
);

const fn packet_limit(extra: i64) -> Rule {
    let (min, max) = (1 << 10, 48 << 20);
    Setting("mqtt.max.packet.bytes", Value::Limit { min, max, extra })
}

const fn row(scope: Scope, names: &'static str, rule: Rule) -> Directive {
    Directive { names, scope, rule }
}

#[rustfmt::skip]
static DIRECTIVES: &[Directive] = &[
    row(Global, "include_dir per_listener_settings persistence persistence_file persistence_location pid_file
                 check_retain_source max_inflight_messages sys_interval", Translated),
    row(Global, "max_keepalive", Setting("mqtt.max.keep.alive.seconds", SHORT)),
    row(Global, "max_packet_size", packet_limit(0)),
    // It limits the payload, so a packet needs room for the topic name and the properties.
    row(Global, "message_size_limit", packet_limit(4 << 10)),
    row(Global, "persistent_client_expiration", Setting("mqtt.max.session.expiry.seconds", Value::Period)),
    row(Global, "queue_qos0_messages", Setting("mqtt.queue.qos0.messages", Value::Flag)),
    row(Global, "global_max_connections", CONNECTION_LIMIT),
    row(Global, "global_max_clients", Setting("mqtt.max.sessions", COUNT)),
    row(Global, "autosave_interval autosave_on_changes", NoEffect("every message is fsynced before it is acknowledged")),
    row(Global, "max_queued_messages max_queued_bytes", NotKept("no message is dropped from a queue. Above mqtt.max.unread.bytes for all \
        sessions together, the largest session ends", "0")),
    row(Global, "log_dest log_type log_facility log_timestamp log_timestamp_format websockets_log_level connection_messages",
        NoEffect("the log goes to standard error, which the service passes to the journal")),
    row(Global, "user", NoEffect("the service runs as the user highwater")),
    row(Global, "set_tcp_nodelay", NoEffect("it is always on")),
    row(Global, "websockets_headers_size packet_buffer_size", NoEffect("the headers of a WebSocket handshake may have 16 KiB")),
    row(Global, "retain_expiry_interval", NoEffect("expired retained messages are always deleted")),
    row(Global, "retry_interval store_clean_interval", NoEffect("mosquitto ignores it too")),
    row(Global, "allow_duplicate_messages", NotKept("overlapping subscriptions get one copy of a message", OFF)),
    row(Global, "max_inflight_bytes", NotKept("mqtt.max.inflight.messages counts messages, not bytes", "0")),
    row(Global, "memory_limit", NotKept("memory.limit includes caches and buffers, so choose its value yourself", "0")),
    row(Global, "retain_available", NotKept("whoever may publish a message may also retain it", ON)),
    row(Global, "upgrade_outgoing_qos", NotKept("a message is never delivered above the QoS of its publish", OFF)),
    row(Global, "enable_control_api", NotKept("there are no $CONTROL topics; use the command line or the console", OFF)),
    row(Global, "clientid_prefixes", Stops("a client without a client id cannot be rejected here. Remove the line, and restrict the \
        other clients after the import: highwater acl allow '*' connect 'client-id:PREFIX*'", "")),
    row(Global, PLUGINS, Stops("there are no plugins, and this one may decide who has access. Replace the line with \
        allow_anonymous false, a password_file and an acl_file. If your own service has the passwords, use empty files, add \
        -c login.hook.url=URL, and grant rights after the import with highwater acl allow", "")),
    row(Global, "plugin_opt_* auth_opt_* auth_plugin_deny_special_chars", NoEffect("it configures a plugin")),

    row(Security, "allow_anonymous password_file acl_file", Translated),
    row(Security, "psk_file", NoEffect("it applies only to a listener with psk_hint")),
    row(Security, "allow_zero_length_clientid", Stops("a client that may connect may also leave its client id to the broker. \
        Remove the line if that is acceptable", ON)),
    row(Security, "auto_id_prefix listener_auto_id_prefix", NotKept("assigned client ids start with highwater-", "")),

    row(Listener, "listener port bind_address bind_interface socket_domain protocol listener_allow_anonymous
                   use_username_as_clientid certfile keyfile cafile capath crlfile require_certificate
                   use_identity_as_username use_subject_as_username", Translated),
    row(Listener, "ciphers", Setting("ssl.openssl.ciphers", Value::Text)),
    row(Listener, "tls_version", Setting("ssl.openssl.min.version",
        Value::Choice(&[("tlsv1.1", "TLSv1.1"), ("tlsv1.2", "TLSv1.2"), ("tlsv1.3", "TLSv1.3")]))),
    row(Listener, "dhparamfile", NoEffect("DHE uses a built-in group of 2048 bits")),
    row(Listener, "max_topic_alias", NoEffect("a client may always use 64 topic aliases")),
    row(Listener, "max_topic_alias_broker", NoEffect("the broker sends topic names in full")),
    row(Listener, "ciphers_tls1.3", NotKept("TLS 1.3 has OpenSSL's default cipher suites", "")),
    row(Listener, "max_connections", CONNECTION_LIMIT),
    row(Listener, "max_qos", NotKept("clients may use every QoS", "2")),
    row(Listener, "http_dir", NotKept("the listener serves no files; use a web server", "")),
    row(Listener, "disable_client_cert_date_checks", NotKept("expired client certificates are rejected", OFF)),
    row(Listener, "mount_point", Stops("clients cannot be confined to a prefix that they do not see. Remove the listener, or \
        separate its clients with acl_file", "")),
    row(Listener, "psk_hint", Stops("TLS with pre-shared keys is not supported. Remove the listener, and terminate it in a proxy", "")),
    row(Listener, "tls_engine tls_engine_kpass_sha1 tls_keyform", Stops("the private key must be in a PEM file", "pem")),
    row(Listener, "accept_protocol_versions", Stops("a listener accepts all MQTT versions. Remove the line if that is acceptable", "3,4,5")),
    row(Listener, "websockets_origin", Stops("mqtt.websocket.allowed.origins applies only to listeners without passwords. Remove the \
        line, and add -c mqtt.websocket.allowed.origins=ORIGIN", "")),
    row(Listener, "enable_proxy_protocol proxy_protocol_v2_require_tls", Stops("the PROXY protocol needs the addresses of the proxies. \
        Remove the line, and add -c proxy.protocol.trusted.addresses=ADDRESS", OFF)),

    row(Bridge, "connection address topic cleansession local_cleansession local_clientid remote_clientid remote_password
                 notifications notifications_local_only bridge_cafile bridge_capath bridge_certfile bridge_keyfile
                 bridge_insecure bridge_tls_use_os_certs", Translated),
    row(Bridge, "bridge_protocol_version", Setting("version", Value::Choice(&[("mqttv31", "3.1"), ("mqttv311", "3.1.1"), ("mqttv50", "5")]))),
    row(Bridge, "bridge_alpn", Setting("tls.alpn", Value::Text)),
    row(Bridge, "bridge_max_packet_size", Setting("max.packet.bytes", COUNT)),
    row(Bridge, "bridge_outgoing_retain", Setting("outgoing.retain", Value::Flag)),
    row(Bridge, "keepalive_interval", Setting("keep.alive.seconds", Value::Limit { min: 5, max: 65_535, extra: 0 })),
    row(Bridge, "notification_topic", Setting("notification.topic", Value::Text)),
    row(Bridge, "remote_username", Setting("user", Value::Text)),
    row(Bridge, "round_robin", Setting("round.robin", Value::Flag)),
    row(Bridge, "try_private", Setting("try.private", Value::Flag)),
    row(Bridge, "local_username local_password", NoEffect("as in mosquitto, ACLs do not restrict the bridge")),
    row(Bridge, "bridge_attempt_unsubscribe", NoEffect("the bridge drops what its filters do not match")),
    row(Bridge, "restart_timeout", NoEffect("the bridge retries within 5 seconds")),
    row(Bridge, "idle_timeout threshold", NoEffect("the bridge stays connected")),
    row(Bridge, "bridge_reload_type", NoEffect("a change of the bridge applies at once")),
    row(Bridge, "bridge_tcp_keepalive bridge_tcp_user_timeout", NoEffect("the MQTT keep alive detects a lost connection")),
    row(Bridge, "bridge_max_topic_alias bridge_receive_maximum", NoEffect("the bridge has the limits of a client of this broker")),
    row(Bridge, "start_type", NotKept("the bridge stays connected, and always reconnects", "automatic")),
    row(Bridge, "bridge_session_expiry_interval", NotKept("the remote session expires after seven days", "604800")),
    row(Bridge, "bridge_bind_address", NotKept("the routing table decides on the local address", "")),
    row(Bridge, "bridge_tls_version", NotKept("the bridge uses TLS 1.3 or 1.2", "tlsv1.2")),
    row(Bridge, "bridge_ciphers bridge_ciphers_tls1.3", NotKept("the bridge offers OpenSSL's default cipher suites", "")),
    row(Bridge, "bridge_require_ocsp", Stops("OCSP is not checked. Remove the line if that is acceptable", OFF)),
    row(Bridge, "bridge_identity bridge_psk", Stops("TLS with pre-shared keys is not supported. Use certificates, or a proxy", "")),
];

/// Earlier names that mosquitto still accepts, with the current ones.
const ALIASES: [(&str, &str); 6] = [
    ("addresses", "address"),
    ("clientid", "remote_clientid"),
    ("username", "remote_username"),
    ("password", "remote_password"),
    ("maximum_qos", "max_qos"),
    ("retained_persistence", "persistence"),
];

const SECRETS: &str =
    "remote_password local_password bridge_psk tls_engine_kpass_sha1 plugin_opt_* auth_opt_*";

/// How exceeding the imported limit `name` differs from exceeding it in mosquitto, if it does.
pub(crate) fn other_consequence(name: &str) -> Option<&'static str> {
    Some(match name {
        "max_keepalive" => {
            "an MQTT 3 client with a longer keep alive is not rejected, and keeps its own"
        }
        "message_size_limit" => {
            "a larger message disconnects its publisher, which may send it again. mosquitto only drops it"
        }
        "global_max_clients" => {
            "only stored sessions count, and only those of the user with the most are rejected"
        }
        _ => return None,
    })
}

pub(crate) fn current_name(name: &str) -> &str {
    let alias = ALIASES.iter().find(|(old, _)| *old == name);
    alias.map_or(name, |(_, current)| current)
}

pub(crate) fn find(name: &str) -> Option<&'static Directive> {
    DIRECTIVES
        .iter()
        .find(|directive| lists(directive.names, name))
}

/// Whether the report must not show the value of the option `name`.
pub(crate) fn is_secret(name: &str) -> bool {
    lists(SECRETS, name)
}

fn lists(names: &str, name: &str) -> bool {
    names
        .split_ascii_whitespace()
        .any(|listed| match listed.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => listed == name,
        })
}

/// All names, for tests.
#[cfg(all(test, debug_assertions))]
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    DIRECTIVES
        .iter()
        .flat_map(|directive| directive.names.split_ascii_whitespace())
}

//! The table of the settings that secure listeners, and their overrides for one listener.

use super::address::listener_name;
use super::key::{Key, Support, bool, key};
use super::kind::Kind;

/// The start of the name of an override: `listener.name.<listener in lower case>.<key>`.
pub(super) const OVERRIDE_PREFIX: &str = "listener.name.";

/// The setting that enables the PROXY protocol.
pub(super) const TRUSTED_PROXIES: &str = "proxy.protocol.trusted.addresses";

/// The SASL mechanisms that a listener may enable.
pub(super) const MECHANISMS: &[&str] = &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];

/// The keys, sorted by name.
pub static LISTENER_KEYS: &[Key] = &[
    key(
        "connection.authentication.timeout.ms",
        Kind::Int { min: 100, max: 600_000 },
        Some("30000"),
        "How long a new connection may take for its TLS handshake, and again for its login.",
    )
    .at_start(),
    key(
        "insecure",
        bool(),
        Some("false"),
        "Allows a listener that authenticates no one on an address other than loopback. Anyone who reaches its port can use the broker. Also allows an `http:` URL for the JWKS, with which anyone on the network path can forge logins.",
    )
    .at_start(),
    key(
        "listener.security.protocol.map",
        Kind::ProtocolMap,
        None,
        "The security protocol of each listener name. The names of the four protocols map to themselves. `MQTT`, `MQTT_WS` and `HTTP` default to `PLAINTEXT`, and `MQTT_TLS`, `MQTT_WSS` and `HTTPS` to `SSL`; if any Kafka listener uses SASL, they default to `SASL_PLAINTEXT` and `SASL_SSL`.",
    )
    .at_start(),
    key(
        "mqtt.allow.anonymous",
        bool(),
        Some("false"),
        "Whether an MQTT listener with SASL accepts a client without a user name, as `ANONYMOUS`. To set it for one listener, put `listener.name.NAME.` before this key.",
    )
    .at_start(),
    key(
        "mqtt.trust.username",
        bool(),
        Some("false"),
        "Whether an MQTT listener without SASL takes the user name from the CONNECT, without any proof and instead of from a certificate. The names of super users and of users with a password are rejected. To set it for one listener, put `listener.name.NAME.` before this key.",
    )
    .at_start(),
    key(
        "mqtt.username.as.client.id",
        bool(),
        Some("false"),
        "Whether an MQTT client's user name replaces its client id. A client without a user name is rejected. To set it for one listener, put `listener.name.NAME.` before this key.",
    )
    .at_start(),
    key(
        TRUSTED_PROXIES,
        Kind::Networks,
        None,
        "The load balancers whose Kafka and MQTT connections must start with a PROXY protocol header, version 1 or 2. Connections from other addresses must not have one. To set it for one listener, put `listener.name.NAME.` before this key.",
    )
    .at_start(),
    key(
        "sasl.enabled.mechanisms",
        Kind::Choices { supported: MECHANISMS },
        Some("SCRAM-SHA-256,SCRAM-SHA-512,PLAIN"),
        "The mechanisms by which clients log in on `SASL_PLAINTEXT` and `SASL_SSL` listeners. To set this key or an `ssl.` key for one listener, put `listener.name.NAME.` before it, with the listener's name in lower case.",
    )
    .at_start(),
    key(
        "security.inter.broker.protocol",
        Kind::Choice { supported: &["PLAINTEXT", "SSL"] },
        Some("PLAINTEXT"),
        "With `SSL`, brokers connect to each other by mutual TLS with the keystore and the truststore, in addition to proving the cluster secret. It must be the same on all nodes.",
    )
    .at_start(),
    key(
        "ssl.client.auth",
        Kind::Choice { supported: &["none", "requested", "required"] },
        Some("none"),
        "Whether TLS clients present a certificate that a CA of the truststore has signed. It also applies to `SASL_SSL` listeners.",
    )
    .at_start(),
    key(
        "ssl.crl.location",
        Kind::Text,
        None,
        "A PEM file with certificate revocation lists, for the certificates of clients and of other brokers. It is read again when it changes, and open connections with a revoked certificate are closed.",
    )
    .at_start(),
    key(
        "ssl.key.location",
        Kind::Text,
        None,
        "A PEM file with the unencrypted private key, if the keystore does not hold it.",
    )
    .at_start(),
    key(
        "ssl.keystore.location",
        Kind::Text,
        None,
        "A PEM file with the broker's certificate, then any intermediate certificates, and the unencrypted private key. It is read again when it changes.",
    )
    .at_start(),
    pem_only("ssl.keystore.type"),
    key(
        "ssl.max.record.bytes",
        Kind::Int { min: 64, max: 16_384 },
        None,
        "The most application data in one TLS record that the broker sends. The default is 928 on MQTT listeners, for devices with a buffer of 1 KiB, and 16384 elsewhere. Larger records take less CPU time.",
    )
    .at_start(),
    key(
        "ssl.openssl.ciphers",
        Kind::Text,
        None,
        "The cipher suites for TLS 1.2 and earlier, in the syntax of `openssl ciphers`. The default is OpenSSL's. It needs `ssl.provider=openssl`.",
    )
    .at_start(),
    key(
        "ssl.openssl.min.version",
        Kind::Choice { supported: &["TLSv1.1", "TLSv1.2", "TLSv1.3"] },
        None,
        "The oldest TLS version that clients may use; the default is `TLSv1.2`. It needs `ssl.provider=openssl`.",
    )
    .at_start(),
    key(
        "ssl.openssl.subject.format",
        Kind::Choice { supported: &["java", "openssl"] },
        None,
        "How the subject of a client certificate is written: `java` as in Kafka, which is the default, or `openssl` as in mosquitto. It needs `ssl.provider=openssl`.",
    )
    .at_start(),
    key(
        "ssl.principal.mapping.rules",
        Kind::PrincipalMapping,
        Some("DEFAULT"),
        "Turns the subject of a client certificate into a user name. The first rule that matches applies; `DEFAULT` is the whole subject, as in RFC 2253.",
    )
    .at_start(),
    key(
        "ssl.provider",
        Kind::Choice { supported: &["rustls", "openssl"] },
        Some("rustls"),
        "The TLS library of listeners. `openssl` also accepts X.509 version 1 certificates, more curves, and cipher suites with CBC or without forward secrecy.",
    )
    .at_start(),
    key(
        "ssl.truststore.location",
        Kind::Text,
        None,
        "A PEM file with the CAs that sign the certificates of clients and of other brokers, or with those certificates themselves. It is read again when it changes, and open connections that it no longer trusts are closed.",
    )
    .at_start(),
    pem_only("ssl.truststore.type"),
];

const fn pem_only(name: &'static str) -> Key {
    let why = "convert JKS and PKCS #12 files with `keytool` and `openssl pkcs12`";
    let mut key = key(name, Kind::Text, Some("PEM"), why).at_start();
    key.support = Support::Only("PEM");
    key
}

/// Splits the name of an override into the listener's name, in upper case, and the key that it
/// overrides. `None` if `name` is not an override.
pub(super) fn split_override(name: &str) -> Option<(String, &'static Key)> {
    let (listener, name) = name.strip_prefix(OVERRIDE_PREFIX)?.split_once('.')?;
    let key = LISTENER_KEYS.iter().find(|key| key.name == name)?;
    let is_overridable = name.starts_with("ssl.")
        || name.starts_with("mqtt.")
        || ["sasl.enabled.mechanisms", TRUSTED_PROXIES].contains(&name);
    is_overridable.then_some((listener_name(listener).ok()?, key))
}

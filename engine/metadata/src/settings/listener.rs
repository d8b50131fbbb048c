//! A client listener: its name, protocol, address and security settings.

use std::fmt;
use std::sync::Arc;

use super::address::Address;
use super::networks::Networks;
use super::principal_mapping::PrincipalMapping;

/// An address on which a broker serves one client protocol.
#[derive(Clone, Debug)]
pub struct Listener {
    /// The name, in upper case; unique within a broker.
    pub name: Arc<str>,
    /// The client protocol.
    pub protocol: Protocol,
    /// Whether connections use TLS, and whether clients must log in.
    pub security: SecurityProtocol,
    /// The address to bind.
    pub address: Address,
    /// The entry of `advertised.listeners`, if any; port 0 means the bound port.
    pub advertised: Option<Address>,
    /// The effective `sasl.enabled.mechanisms`; not empty. Applies only with SASL.
    pub mechanisms: Vec<String>,
    /// The effective `ssl.*` settings; present exactly if `security` has TLS.
    pub tls: Option<TlsSettings>,
    /// The effective `proxy.protocol.trusted.addresses`. HTTP listeners do not use it.
    pub trusted_proxies: Networks,
    /// All false unless the listener serves MQTT.
    pub mqtt_login: MqttLogin,
}

/// What an MQTT listener does with the user name of a CONNECT.
#[derive(Clone, Copy, Debug, Default)]
pub struct MqttLogin {
    /// `mqtt.allow.anonymous`. Applies only with SASL.
    pub allows_anonymous: bool,
    /// `mqtt.trust.username`. Applies only without SASL.
    pub trusts_username: bool,
    /// `mqtt.username.as.client.id`.
    pub replaces_client_id: bool,
}

impl Listener {
    /// Whether every client must prove who it is, by SASL or by a certificate.
    #[must_use]
    pub fn authenticates(&self) -> bool {
        let client_auth = self.tls.as_ref().map(|tls| tls.client_auth);
        self.requires_sasl() || client_auth == Some(ClientAuth::Required)
    }

    /// Whether every client needs a password or a token.
    #[must_use]
    pub fn requires_sasl(&self) -> bool {
        self.security.has_sasl() && !self.mqtt_login.allows_anonymous
    }
}

/// The protocol and the listener through which a client is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// The protocol.
    pub protocol: Protocol,
    /// The listener's name on the client's broker.
    pub listener: Arc<str>,
}

impl From<&Listener> for Interface {
    fn from(listener: &Listener) -> Self {
        Self {
            protocol: listener.protocol,
            listener: Arc::clone(&listener.name),
        }
    }
}

/// The client protocol that a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Kafka's protocol.
    Kafka,
    /// MQTT 3.1, 3.1.1 and 5 over TCP.
    Mqtt,
    /// MQTT over WebSocket.
    MqttWebSocket,
    /// The console, the metrics and the health checks. The process serves it, not the engine.
    Http,
}

impl Protocol {
    /// Every protocol, with the setting that holds its listen addresses.
    pub const SETTINGS: [(Self, &str); 4] = [
        (Self::Kafka, "listeners"),
        (Self::Mqtt, "mqtt.listeners"),
        (Self::MqttWebSocket, "mqtt.websocket.listeners"),
        (Self::Http, "http.listeners"),
    ];

    /// The value of the label `protocol` in metrics.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Mqtt | Self::MqttWebSocket => "mqtt",
            Self::Http => "http",
        }
    }

    /// The name of a listener that is given only an address.
    #[must_use]
    pub fn default_listener_name(self) -> &'static str {
        match self {
            Self::Kafka => "PLAINTEXT",
            Self::Mqtt => "MQTT",
            Self::MqttWebSocket => "MQTT_WS",
            Self::Http => "HTTP",
        }
    }
}

/// Kafka's security protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// No encryption and no authentication.
    Plaintext,
    /// TLS, optionally with client certificates.
    Ssl,
    /// A login without encryption.
    SaslPlaintext,
    /// A login over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// The protocol with this name, in any case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [
            Self::Plaintext,
            Self::Ssl,
            Self::SaslPlaintext,
            Self::SaslSsl,
        ]
        .into_iter()
        .find(|candidate| candidate.name().eq_ignore_ascii_case(name))
    }

    /// The name in settings.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Whether connections are encrypted.
    #[must_use]
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients must log in.
    #[must_use]
    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The TLS settings of a listener, or of the connections between brokers.
#[derive(Clone, Debug)]
pub struct TlsSettings {
    /// `ssl.keystore.location`: a PEM file with the certificate chain.
    pub keystore: String,
    /// `ssl.key.location`: a PEM file with the private key; `None` if the keystore holds it.
    pub key: Option<String>,
    /// `ssl.truststore.location`: a PEM file with the CAs of client certificates. Present unless
    /// `client_auth` is [`ClientAuth::None`].
    pub truststore: Option<String>,
    /// `ssl.crl.location`: a PEM file with certificate revocation lists. Only with a truststore.
    pub crl: Option<String>,
    /// `ssl.client.auth`.
    pub client_auth: ClientAuth,
    /// `ssl.principal.mapping.rules`.
    pub principal_mapping: PrincipalMapping,
    /// `ssl.max.record.bytes`; `None` for the largest records that TLS allows.
    pub record_bytes_max: Option<usize>,
    /// Present if `ssl.provider` is `openssl`; never between brokers.
    pub openssl: Option<OpenSslSettings>,
}

impl TlsSettings {
    /// The default of `ssl.max.record.bytes` for MQTT. With any cipher suite, the encrypted record
    /// fits into 1 KiB.
    pub const MQTT_RECORD_BYTES: usize = 928;
}

/// The settings that only OpenSSL supports.
#[derive(Clone, Debug, Default)]
pub struct OpenSslSettings {
    /// `ssl.openssl.ciphers`.
    pub ciphers: Option<String>,
    /// `ssl.openssl.min.version`.
    pub min_version: Option<String>,
    /// `ssl.openssl.subject.format` is `openssl`.
    pub has_openssl_subjects: bool,
}

/// Whether clients present certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// Clients are not asked for a certificate.
    None,
    /// A client may connect without a certificate; one that it presents must be valid.
    Requested,
    /// Every client must present a valid certificate.
    Required,
    /// Every client must present a certificate that is also valid for a server, as a broker's is.
    Broker,
}

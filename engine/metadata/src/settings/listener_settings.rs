//! The typed view of the listener settings, and the checks that span several of them.
//!
//! The checks run on the merged settings: a file may name a listener that a flag maps.

use std::collections::BTreeMap;

use thiserror::Error;

use super::address::{self, NamedAddress, listener_name};
use super::error::BadValue;
use super::kind::items;
use super::layers::Layers;
use super::listener::{
    ClientAuth, Listener, MqttLogin, OpenSslSettings, Protocol, SecurityProtocol, TlsSettings,
};
use super::listener_keys::{OVERRIDE_PREFIX, TRUSTED_PROXIES, split_override};
use super::statics::StaticSettings;

const CHECKED: &str = "values are checked when they are set";

/// A broker's listeners and how they are secured.
#[derive(Clone, Debug)]
pub struct ListenerSettings {
    /// In the order of [`Protocol::SETTINGS`]; the first is a Kafka listener.
    pub listeners: Vec<Listener>,
    /// The TLS settings between brokers; `None` if `security.inter.broker.protocol` is PLAINTEXT.
    pub inter_broker_tls: Option<TlsSettings>,
    /// `insecure`.
    pub is_insecure: bool,
}

/// Listener settings that contradict each other. The operator must correct them.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ListenerError {
    /// Two listeners have this name.
    #[error(
        "two listeners are named {0}: give each its own name, as in NAME://HOST:PORT, and add the \
         names to listener.security.protocol.map"
    )]
    DuplicateName(String),
    /// The listener with this name has no security protocol.
    #[error(
        "listener {0} has no security protocol: add {0}:PLAINTEXT, {0}:SSL, {0}:SASL_PLAINTEXT or \
         {0}:SASL_SSL to listener.security.protocol.map"
    )]
    NoProtocol(String),
    /// `advertised.listeners` has this name, and `listeners` does not.
    #[error("advertised.listeners names {0}, but `listeners` has no listener of that name")]
    UnknownAdvertised(String),
    /// `advertised.listeners` has two addresses for this listener.
    #[error("advertised.listeners has two addresses for listener {0}: remove one")]
    DuplicateAdvertised(String),
    /// This key overrides a setting for a listener that does not exist.
    #[error("{0} is set, but there is no listener of that name: correct the name or remove it")]
    UnknownOverride(String),
    /// The PROXY protocol is enabled for the HTTP listener with this name.
    #[error("the HTTP listener {0} does not support {TRUSTED_PROXIES}: remove its override")]
    ProxiedHttp(String),
    /// This setting applies to connections that use rustls.
    #[error(
        "{0} needs ssl.provider=openssl: set both for the same listener, with listener.name.NAME. \
         before each"
    )]
    NeedsOpenSsl(&'static str),
    /// `ssl.provider=openssl` applies to the connections between brokers.
    #[error(
        "TLS between brokers does not support ssl.provider=openssl: set it for one listener, as \
         listener.name.NAME.ssl.provider"
    )]
    OpenSslBetweenBrokers,
    /// A file that TLS needs is not configured.
    #[error("{needed_by}, but {key} is not set: set it to a PEM file with {content}")]
    MissingFile {
        /// The setting that needs the file, as a clause.
        needed_by: String,
        /// The missing setting.
        key: &'static str,
        /// What the file must hold.
        content: &'static str,
    },
}

impl StaticSettings {
    /// Resolves the listeners, each with its overrides.
    ///
    /// # Errors
    /// The first [`ListenerError`].
    pub fn listener_settings(&self) -> Result<ListenerSettings, ListenerError> {
        let mut listeners: Vec<Listener> = Vec::new();
        for (protocol, key) in Protocol::SETTINGS {
            for entry in self.addresses(key) {
                let listener = self.listener(protocol, entry)?;
                if listeners.iter().any(|other| other.name == listener.name) {
                    return Err(ListenerError::DuplicateName(listener.name.to_string()));
                }
                listeners.push(listener);
            }
        }
        for NamedAddress { name, address } in self.addresses("advertised.listeners") {
            let name = name.unwrap_or_else(|| listeners[0].name.to_string());
            let is_named = |listener: &&mut Listener| {
                listener.protocol == Protocol::Kafka && *listener.name == name
            };
            let Some(listener) = listeners.iter_mut().find(is_named) else {
                return Err(ListenerError::UnknownAdvertised(name));
            };
            if listener.advertised.replace(address).is_some() {
                return Err(ListenerError::DuplicateAdvertised(name));
            }
        }
        // A misspelled name would silently leave a listener without its client authentication.
        for key in self.values().keys() {
            if let Some((name, _)) = split_override(key)
                && !listeners.iter().any(|listener| *listener.name == name)
            {
                return Err(ListenerError::UnknownOverride(key.clone()));
            }
        }
        let is = |key, value| {
            self.effective(None, key)
                .is_some_and(|actual| actual == value)
        };
        let inter_broker_tls = is("security.inter.broker.protocol", "SSL").then(|| self.tls(None));
        Ok(ListenerSettings {
            listeners,
            inter_broker_tls: inter_broker_tls.transpose()?,
            is_insecure: is("insecure", "true"),
        })
    }

    /// The listener that `entry` would be in the list of `protocol`, without an advertised address.
    ///
    /// # Errors
    /// [`ListenerError::NoProtocol`] or [`ListenerError::MissingFile`].
    pub fn listener(
        &self,
        protocol: Protocol,
        entry: NamedAddress,
    ) -> Result<Listener, ListenerError> {
        let name = entry.name.as_deref();
        let name = name.unwrap_or(protocol.default_listener_name());
        let security = self.security_protocol(protocol, name);
        let security = security.ok_or_else(|| ListenerError::NoProtocol(name.to_owned()))?;
        let mechanisms = self.effective(Some(name), "sasl.enabled.mechanisms");
        let mechanisms = mechanisms.expect("it has a default");
        let mut tls = security.has_tls().then(|| self.tls(Some(name)));
        if let (Some(Ok(tls)), Protocol::Mqtt | Protocol::MqttWebSocket) = (&mut tls, protocol) {
            tls.record_bytes_max
                .get_or_insert(TlsSettings::MQTT_RECORD_BYTES);
        }
        if protocol == Protocol::Http && self.overridden(Some(name), TRUSTED_PROXIES).is_some() {
            return Err(ListenerError::ProxiedHttp(name.to_owned()));
        }
        let proxies = self.effective(Some(name), TRUSTED_PROXIES);
        let is_mqtt = !matches!(protocol, Protocol::Kafka | Protocol::Http);
        let is_on = |key| is_mqtt && self.effective(Some(name), key).as_deref() == Some("true");
        Ok(Listener {
            name: name.into(),
            protocol,
            security,
            address: entry.address,
            advertised: None,
            mechanisms: items(&mechanisms).map(str::to_owned).collect(),
            tls: tls.transpose()?,
            trusted_proxies: proxies.unwrap_or_default().parse().expect(CHECKED),
            mqtt_login: MqttLogin {
                allows_anonymous: is_on("mqtt.allow.anonymous"),
                trusts_username: is_on("mqtt.trust.username"),
                replaces_client_id: is_on("mqtt.username.as.client.id"),
            },
        })
    }

    fn addresses(&self, key: &'static str) -> Vec<NamedAddress> {
        let list = self.effective(None, key);
        list.map_or_else(Vec::new, |list| address::parse(&list).expect(CHECKED))
    }

    fn security_protocol(&self, protocol: Protocol, name: &str) -> Option<SecurityProtocol> {
        let map = self.value("listener.security.protocol.map");
        let map = parse_protocol_map(map.unwrap_or_default()).expect(CHECKED);
        let mapped = |name: &str| map.get(name).copied().or(SecurityProtocol::from_name(name));
        if protocol == Protocol::Kafka || mapped(name).is_some() {
            return mapped(name);
        }
        // MQTT and HTTP must not be a way around the login that Kafka clients need.
        let has_sasl = self.addresses("listeners").iter().any(|entry| {
            let name = entry.name.as_deref();
            mapped(name.unwrap_or(Protocol::Kafka.default_listener_name()))
                .is_some_and(SecurityProtocol::has_sasl)
        });
        match (name, has_sasl) {
            ("MQTT" | "MQTT_WS" | "HTTP", false) => Some(SecurityProtocol::Plaintext),
            ("MQTT" | "MQTT_WS" | "HTTP", true) => Some(SecurityProtocol::SaslPlaintext),
            ("MQTT_TLS" | "MQTT_WSS" | "HTTPS", false) => Some(SecurityProtocol::Ssl),
            ("MQTT_TLS" | "MQTT_WSS" | "HTTPS", true) => Some(SecurityProtocol::SaslSsl),
            _ => None,
        }
    }

    /// The TLS settings of `listener`, or with `None` those between brokers.
    fn tls(&self, listener: Option<&str>) -> Result<TlsSettings, ListenerError> {
        let value = |key| self.effective(listener, key);
        let file = |key, listener_needs: &str, content| {
            value(key).ok_or_else(|| ListenerError::MissingFile {
                needed_by: match listener {
                    Some(name) => format!("listener {name} {listener_needs}"),
                    None => "security.inter.broker.protocol is SSL".to_owned(),
                },
                key,
                content,
            })
        };
        let content = "the broker's certificate and key (`highwater secure init` creates one)";
        let keystore = file("ssl.keystore.location", "uses TLS", content)?;
        let client_auth = match (listener, value("ssl.client.auth").as_deref()) {
            (None, _) => ClientAuth::Broker,
            (_, Some("required")) => ClientAuth::Required,
            (_, Some("requested")) => ClientAuth::Requested,
            _ => ClientAuth::None,
        };
        let truststore = (client_auth != ClientAuth::None).then(|| {
            let needs = "asks for client certificates";
            file("ssl.truststore.location", needs, "the CAs that sign them")
        });
        // The broker's key does not belong to the certificate of a listener with its own keystore.
        let key = match self.overridden(listener, "ssl.keystore.location") {
            Some(_) => self.overridden(listener, "ssl.key.location"),
            None => value("ssl.key.location"),
        };
        let rules = value("ssl.principal.mapping.rules").expect("it has a default");
        Ok(TlsSettings {
            keystore,
            key,
            crl: value("ssl.crl.location").filter(|_| truststore.is_some()),
            truststore: truststore.transpose()?,
            client_auth,
            principal_mapping: rules.parse().expect(CHECKED),
            record_bytes_max: value("ssl.max.record.bytes")
                .map(|text| text.parse().expect(CHECKED)),
            openssl: self.openssl(listener)?,
        })
    }

    fn openssl(&self, listener: Option<&str>) -> Result<Option<OpenSslSettings>, ListenerError> {
        let is_selected = self.effective(listener, "ssl.provider").as_deref() == Some("openssl");
        if is_selected && listener.is_none() {
            return Err(ListenerError::OpenSslBetweenBrokers);
        }
        let value = |key| match self.effective(listener, key) {
            Some(_) if !is_selected => Err(ListenerError::NeedsOpenSsl(key)),
            value => Ok(value),
        };
        let settings = OpenSslSettings {
            ciphers: value("ssl.openssl.ciphers")?,
            min_version: value("ssl.openssl.min.version")?,
            has_openssl_subjects: value("ssl.openssl.subject.format")?.as_deref()
                == Some("openssl"),
        };
        Ok(is_selected.then_some(settings))
    }

    /// The value of `key` for `listener`: its override, else the broker's value or the default.
    fn effective(&self, listener: Option<&str>, key: &'static str) -> Option<String> {
        let general = || Some(Layers::of_statics(self).broker_value(key)?.value);
        self.overridden(listener, key).or_else(general)
    }

    fn overridden(&self, listener: Option<&str>, key: &str) -> Option<String> {
        let name = format!("{OVERRIDE_PREFIX}{}.{key}", listener?.to_ascii_lowercase());
        self.value(&name).map(str::to_owned)
    }
}

/// Parses `listener.security.protocol.map`: comma-separated `NAME:PROTOCOL`.
pub(super) fn parse_protocol_map(
    text: &str,
) -> Result<BTreeMap<String, SecurityProtocol>, BadValue> {
    let mut map = BTreeMap::new();
    for part in items(text) {
        let bad = || BadValue::ProtocolMap {
            part: part.to_owned(),
        };
        let (name, protocol) = part.split_once(':').ok_or_else(bad)?;
        let protocol = SecurityProtocol::from_name(protocol.trim()).ok_or_else(bad)?;
        if map.insert(listener_name(name.trim())?, protocol).is_some() {
            let why = "a listener name appears twice";
            return Err(BadValue::Unsupported { why });
        }
    }
    Ok(map)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(lines: &str) -> Result<ListenerSettings, ListenerError> {
        let pairs = lines
            .split_whitespace()
            .flat_map(|pair| pair.split_once('='));
        let settings = StaticSettings::parse(pairs, Default::default());
        settings.expect("each value is valid").listener_settings()
    }

    fn protocols(lines: &str) -> String {
        let listeners = resolve(lines).expect(lines).listeners;
        let shown = listeners
            .iter()
            .map(|listener| format!("{}:{} ", listener.name, listener.security));
        shown.collect()
    }

    #[test]
    fn mqtt_listeners_need_a_login_if_a_kafka_listener_does() {
        let mqtt = "ssl.keystore.location=k mqtt.listeners=a:1,mqtt_tls://a:2 \
                    mqtt.websocket.listeners=a:3";
        assert_eq!(
            protocols(mqtt),
            "PLAINTEXT:PLAINTEXT MQTT:PLAINTEXT MQTT_TLS:SSL MQTT_WS:PLAINTEXT "
        );
        let map = "listener.security.protocol.map=out:sasl_ssl,MQTT_WS:PLAINTEXT";
        assert_eq!(
            protocols(&format!("{mqtt} {map} listeners=a:4,OUT://a:5")),
            "PLAINTEXT:PLAINTEXT OUT:SASL_SSL MQTT:SASL_PLAINTEXT MQTT_TLS:SASL_SSL \
             MQTT_WS:PLAINTEXT "
        );
    }

    #[test]
    fn http_listeners_need_a_login_if_a_kafka_listener_does() {
        let http = "ssl.keystore.location=k http.listeners=a:1,https://a:2";
        assert_eq!(
            protocols(http),
            "PLAINTEXT:PLAINTEXT HTTP:PLAINTEXT HTTPS:SSL "
        );
        assert_eq!(
            protocols(&format!("{http} listeners=SASL_SSL://a:3")),
            "SASL_SSL:SASL_SSL HTTP:SASL_PLAINTEXT HTTPS:SASL_SSL "
        );
    }

    #[test]
    fn only_mqtt_listeners_have_small_records_by_default() {
        let settings = resolve(
            "ssl.keystore.location=k listeners=SSL://a:1 mqtt.listeners=MQTT_TLS://a:2 \
             mqtt.websocket.listeners=MQTT_WSS://a:3 listener.name.mqtt_tls.ssl.max.record.bytes=99",
        );
        let listeners = settings.expect("they are valid").listeners.into_iter();
        let limits: Vec<_> = listeners
            .map(|listener| listener.tls?.record_bytes_max)
            .collect();
        assert_eq!(limits, [None, Some(99), Some(928)]);
    }

    #[test]
    fn an_openssl_setting_is_never_ignored() {
        let tls = "ssl.keystore.location=k ssl.truststore.location=t listeners=SSL://a:1";
        let error = |more| resolve(&format!("{tls} {more}")).err();
        assert_eq!(
            error("ssl.openssl.min.version=TLSv1.3"),
            Some(ListenerError::NeedsOpenSsl("ssl.openssl.min.version"))
        );
        assert_eq!(
            error("ssl.provider=openssl security.inter.broker.protocol=SSL"),
            Some(ListenerError::OpenSslBetweenBrokers)
        );
    }

    #[test]
    fn overrides_apply_to_their_listener_only() {
        let settings = resolve(
            "listeners=SSL://a:1,SASL_SSL://a:2 advertised.listeners=SASL_SSL://b:3 \
             ssl.keystore.location=k ssl.key.location=key ssl.truststore.location=t \
             listener.name.SSL.ssl.client.auth=required listener.name.ssl.ssl.keystore.location=own \
             listener.name.sasl_ssl.sasl.enabled.mechanisms=PLAIN",
        );
        let shown = |listener: &Listener| {
            let tls = listener.tls.as_ref().expect("it has TLS");
            let advertised = listener.advertised.as_ref().map(address::Address::addr);
            let (keystore, key, auth) = (&tls.keystore, &tls.key, tls.client_auth);
            let mechanisms = listener.mechanisms.len();
            format!("{keystore} {key:?} {auth:?} {mechanisms} {advertised:?}")
        };
        let listeners = settings.expect("they are valid").listeners;
        assert_eq!(shown(&listeners[0]), "own None Required 3 None");
        assert_eq!(shown(&listeners[1]), r#"k Some("key") None 1 Some("b:3")"#);
    }

    #[test]
    fn contradictions_are_rejected() {
        let tls = "listeners=SSL://a:1 ssl.keystore.location=k";
        for (lines, expected) in [
            ("listeners=a:1,a:2", "two listeners are named PLAINTEXT"),
            ("mqtt.listeners=PLAINTEXT://a:1", "two listeners are named"),
            ("listeners=OUT://a:1", "OUT has no security protocol"),
            ("advertised.listeners=SSL://a:1", "names SSL, but"),
            ("advertised.listeners=a:1,a:2", "two addresses"),
            ("listener.name.x.ssl.client.auth=none", "no listener of"),
            ("listeners=SSL://a:1", "ssl.keystore.location is not set"),
            (&format!("{tls} ssl.client.auth=requested"), "truststore"),
            (
                &format!("{tls} security.inter.broker.protocol=SSL"),
                "truststore",
            ),
        ] {
            let error = resolve(lines).expect_err(lines).to_string();
            assert!(error.contains(expected), "{lines}: {error}");
        }
    }
}

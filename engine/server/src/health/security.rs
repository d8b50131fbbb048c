//! Compares the security settings of the brokers, which exchange only digests of the values.
//!
//! File names and contents are not compared: certificates and the cluster secret differ
//! legitimately, at least during a rotation.

use std::collections::BTreeMap;

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{Layers, Protocol};
use highwater_sasl::ScramHash;
use highwater_types::BrokerId;

use super::facts::{Affected, Brokers, id_list};

/// This setting is ignored once the metadata has users.
pub(super) const INITIAL_USERS: &str = "sasl.initial.users";

/// The settings that must be equal, each with the separators if its value is an unordered list.
const BROKER_KEYS: &[(&str, &[char])] = &[
    ("allow.everyone.if.no.acl.found", &[]),
    ("audit.successful.logins.enable", &[]),
    ("audit.topic.enable", &[]),
    ("connections.max.reauth.ms", &[]),
    ("console.mode", &[]),
    ("http.metrics.anonymous", &[]),
    ("login.hook.allow.super.users", &[]),
    ("login.hook.url", &[]),
    ("mqtt.acl.mode", &[]),
    ("mqtt.drop.denied.publishes", &[]),
    ("mqtt.websocket.allowed.origins", &[',']),
    (INITIAL_USERS, &[',']),
    ("sasl.oauthbearer.expected.audience", &[',']),
    ("sasl.oauthbearer.expected.issuer", &[]),
    ("sasl.oauthbearer.jwks.endpoint.url", &[]),
    ("sasl.oauthbearer.sub.claim.name", &[]),
    ("super.users", &[';']),
];

/// The name and the digest of each security setting of one broker.
pub(super) fn digests(statics: &StaticSettings, has_authorizer: bool) -> Vec<(String, u64)> {
    let layers = Layers::of_statics(statics);
    let value = |key| {
        let secret = layers.secret(key).map(|it| it.expose().clone());
        let plain = || layers.broker_value(key).map(|it| it.value);
        secret.or_else(plain).unwrap_or_default()
    };
    let mut digests = vec![("authorizer.enable".to_owned(), has_authorizer.into())];
    for (key, separators) in BROKER_KEYS {
        digests.push(((*key).to_owned(), digest(&value(key), separators)));
    }
    // Invalid listener settings are reported when the listeners are bound.
    let listeners = statics
        .listener_settings()
        .map(|it| it.listeners)
        .unwrap_or_default();
    // These two also cover a listener that only one broker has.
    let needs_login = listeners.iter().all(|it| it.authenticates());
    let needs_tls = listeners.iter().all(|it| it.security.has_tls());
    digests.push(("listeners without a login".to_owned(), needs_login.into()));
    digests.push(("listeners without TLS".to_owned(), needs_tls.into()));
    for listener in &listeners {
        let effective = |key| {
            let name = format!("listener.name.{}.{key}", listener.name.to_lowercase());
            statics
                .value(&name)
                .map_or_else(|| value(key), str::to_owned)
        };
        let mut add = |key, digest| digests.push((format!("{key} of {}", listener.name), digest));
        add("security protocol", digest(listener.security.name(), &[]));
        if !matches!(listener.protocol, Protocol::Kafka | Protocol::Http) {
            let login = listener.mqtt_login;
            add("mqtt.allow.anonymous", login.allows_anonymous.into());
            add("mqtt.trust.username", login.trusts_username.into());
            add(
                "mqtt.username.as.client.id",
                login.replaces_client_id.into(),
            );
        }
        if listener.security.has_sasl() {
            let key = "sasl.enabled.mechanisms";
            add(key, digest(&effective(key), &[',']));
        }
        if let Some(tls) = &listener.tls {
            add("ssl.crl.location", tls.crl.is_some().into());
            for key in ["ssl.client.auth", "ssl.principal.mapping.rules"] {
                add(key, digest(&effective(key), &[]));
            }
        }
    }
    digests
}

/// The settings that differ between the brokers that have them, as `super.users (brokers 1, 2 vs 3)`.
pub(super) fn differences(brokers: &Brokers) -> Affected {
    let mut settings: BTreeMap<&str, BTreeMap<u64, Vec<BrokerId>>> = BTreeMap::new();
    for (id, health) in brokers {
        for (name, digest) in &health.security_digests {
            let values = settings.entry(name).or_default();
            values.entry(*digest).or_default().push(*id);
        }
    }
    let mut different = Affected::default();
    for (name, values) in settings.into_iter().filter(|(_, it)| it.len() > 1) {
        let mut groups: Vec<String> = values.values().map(id_list).collect();
        groups.sort();
        different.add(None, || format!("{name} (brokers {})", groups.join(" vs ")));
    }
    different
}

/// 64 bits of the SHA-256 of the sorted items of `value`. The only secret values are salted
/// credentials, which cannot be guessed without their random salts.
fn digest(value: &str, separators: &[char]) -> u64 {
    let mut items: Vec<&str> = value.split(separators).map(str::trim).collect();
    items.sort_unstable();
    let hash = ScramHash::Sha256.digest(items.join("\n").as_bytes());
    u64::from_be_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes"))
}

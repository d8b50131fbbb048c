//! Translates Kafka's security settings.
//!
//! A setting that Highwater cannot honour is rejected, unless dropping it lets no one in that Kafka
//! would keep out, and locks out no user that it defines.

use highwater_metadata::settings::SecurityProtocol;

use super::listeners::ControllerListener;
use super::{Property, Translator, cluster, items};

const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The authorizers of a cluster with ZooKeeper, which apply the same rules.
const ZOOKEEPER_AUTHORIZERS: [&str; 2] = [
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

const CREATE_USERS: &str = "create the users with `highwater secure init` or `highwater user set`";
const CLUSTER_SECRET: &str = "brokers authenticate each other with cluster.secret.file";

/// Parts of the keys with which a Kafka broker logs in to other brokers.
const CLIENT_LOGIN_KEYS: &[&str] = &[
    "sasl.client.",
    "sasl.login.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.client.",
    "sasl.oauthbearer.jwt.retriever.",
    "sasl.oauthbearer.token.endpoint.",
];

/// The words that mark a key as a security setting.
const SECURITY_WORDS: &[&str] = &[
    "acl",
    "auth",
    "authorizer",
    "jaas",
    "principal",
    "reauth",
    "sasl",
    "security",
    "ssl",
    "super",
    "tls",
];

/// Whether `key` is about authentication, authorization or encryption.
pub(super) fn is_security_key(key: &str) -> bool {
    // The name of a listener says nothing about the setting that it overrides.
    let skipped = if key.starts_with("listener.name.") {
        3
    } else {
        0
    };
    let mut words = key.split('.').skip(skipped);
    words.any(|word| SECURITY_WORDS.contains(&word))
}

/// Sets `security.inter.broker.protocol` to SSL if Kafka's brokers or controllers use TLS among
/// themselves, so that replication stays encrypted.
pub(super) fn translate_inter_broker_protocol(
    translator: &mut Translator<'_>,
    controller: Option<&ControllerListener>,
) {
    let is_cluster = cluster::has_node_list(translator)
        || translator.context.is_local_cluster
        || translator.get("internal.listener").is_some()
        || translator.explicit("internal.listener").is_some();
    let keys = [INTER_BROKER_PROTOCOL, "inter.broker.listener.name"];
    let mut is_translated = false;
    let why = "Kafka uses TLS between its nodes";
    for key in keys {
        let Some(property) = translator.take(key) else {
            continue;
        };
        if !is_cluster {
            translator.no_effect(&property, "there are no other brokers");
            continue;
        }
        match protocol_of(translator, &property.value) {
            None => translator.reject(&property, "has no known security protocol"),
            Some(protocol) if protocol.has_tls() => {
                translator.translated(&property, INTER_BROKER_PROTOCOL, "SSL", why);
                is_translated = true;
            }
            Some(_) => translator.no_effect(&property, CLUSTER_SECRET),
        }
    }
    if let Some(controller) = controller.filter(|_| is_cluster && !is_translated)
        && protocol_of(translator, &controller.name).is_some_and(SecurityProtocol::has_tls)
    {
        translator.translated(&controller.names, INTER_BROKER_PROTOCOL, "SSL", why);
    }
}

/// The security protocol of the listener or protocol `name`.
fn protocol_of(translator: &Translator<'_>, name: &str) -> Option<SecurityProtocol> {
    let key = "listener.security.protocol.map";
    let map = translator.get(key).map(|it| it.value.as_str());
    let map = map.or(translator.explicit(key)).unwrap_or_default();
    let mut entries = items(map).filter_map(|entry| entry.split_once(':'));
    let mapped = entries.find(|(listener, _)| listener.trim().eq_ignore_ascii_case(name));
    SecurityProtocol::from_name(mapped.map_or(name, |(_, protocol)| protocol.trim()))
}

/// Takes the variables with which the images' scripts configure security out of `variables`.
pub(super) fn check_image_variables(
    translator: &mut Translator<'_>,
    variables: &mut Vec<Property>,
) {
    variables.retain(|variable| {
        let key = variable.key.as_str();
        if key == "opts" && variable.value.contains("java.security.auth.login.config") {
            let what = format!("names a JAAS file, which is not read; {CREATE_USERS}");
            translator.warn(variable, &what);
        } else if key == "client.users" {
            let what = format!("is not supported; {CREATE_USERS}, and unset the variable");
            translator.reject(variable, &what);
        } else if key.starts_with("tls.") && key.ends_with(".client.auth") {
            translator.reject(variable, "is not supported; use ssl.client.auth instead");
        } else {
            return true;
        }
        false
    });
}

/// Handles the values of Highwater's security settings that need a translation or a warning.
/// Returns whether `property` is done.
pub(super) fn translate_value(translator: &mut Translator<'_>, property: &Property) -> bool {
    let (key, value) = (property.key.as_str(), property.value.as_str());
    if key == "authorizer.class.name" && ZOOKEEPER_AUTHORIZERS.contains(&value) {
        let why = "the rules are the same, but the ACLs in ZooKeeper must be created again";
        translator.translated(property, key, STANDARD_AUTHORIZER, why);
        return true;
    }
    if key == "allow.everyone.if.no.acl.found" && value.eq_ignore_ascii_case("true") {
        let what = "opens every resource to everyone until the cluster has Kafka's ACLs for it";
        translator.warn(property, what);
    }
    false
}

/// Handles a security setting that Highwater does not have. `advice` is the registry's, if any.
pub(super) fn translate_unsupported(
    translator: &mut Translator<'_>,
    property: &Property,
    advice: &str,
) {
    if let Some(why) = why_harmless(&property.key, &property.value) {
        return translator.no_effect(property, why);
    }
    let advice = match property.key.as_str() {
        key if key.ends_with("sasl.jaas.config") => CREATE_USERS,
        key if key.ends_with(".filename") || key.ends_with(".credentials") => {
            "set ssl.keystore.location and ssl.truststore.location to PEM files"
        }
        _ => advice,
    };
    let advice = match advice {
        "" => String::new(),
        advice => format!(" ({advice})"),
    };
    let what = format!(
        "is a security setting that Highwater cannot honour{advice}. Remove it to start without it"
    );
    translator.reject(property, &what);
}

/// Why the security setting `key` can be dropped; `None` if it cannot.
fn why_harmless(key: &str, value: &str) -> Option<&'static str> {
    // The overrides of one listener, and of one of its mechanisms, end in the general key.
    let is = |name: &str| {
        key == name || key.starts_with("listener.name.") && key.ends_with(&format!(".{name}"))
    };
    let is_any = |names: &[&str]| names.iter().any(|name| is(name));
    let has_class = |classes: &[&str]| {
        let class = value.split_whitespace().next().unwrap_or_default();
        let class = class.strip_prefix("org.apache.kafka.common.security.");
        class.is_some_and(|class| classes.contains(&class.rsplit('.').next().unwrap_or(class)))
    };
    let passwords = [
        "ssl.key.password",
        "ssl.keystore.password",
        "ssl.truststore.password",
    ];
    let java_only = [
        "ssl.allow.dn.changes",
        "ssl.allow.san.changes",
        "ssl.keymanager.algorithm",
        "ssl.trustmanager.algorithm",
        "ssl.secure.random.implementation",
    ];
    Some(if value.is_empty() {
        "it is empty"
    } else if key.starts_with("zookeeper.") {
        "there is no ZooKeeper"
    } else if is_any(&passwords) {
        "keys and certificates are read from unencrypted PEM files"
    } else if is_any(&java_only) {
        "it configures Java's TLS implementation"
    } else if is("ssl.protocol") || is("ssl.enabled.protocols") && value.contains("TLSv1.2") {
        "listeners accept TLS 1.2 and 1.3"
    } else if is("ssl.endpoint.identification.algorithm") {
        "it applies to the connections that Kafka opens as a client"
    } else if key.starts_with("sasl.mechanism")
        || CLIENT_LOGIN_KEYS.iter().any(|part| key.contains(part))
        || is_any(&["security.protocol", "sasl.oauthbearer.scope"])
    {
        CLUSTER_SECRET
    } else if is("sasl.jaas.config") && has_class(&["ScramLoginModule", "OAuthBearerLoginModule"])
        || is("sasl.server.callback.handler.class")
            && has_class(&["OAuthBearerValidatorCallbackHandler"])
        || is("sasl.oauthbearer.jwt.validator.class")
            && has_class(&["DefaultJwtValidator", "BrokerJwtValidator"])
    {
        "the mechanism is built in"
    } else if key.contains("sasl.oauthbearer.jwks.endpoint.retry.") {
        "the broker has its own backoff"
    } else if is("sasl.oauthbearer.scope.claim.name") {
        "scopes grant no rights"
    } else if is("principal.builder.class") && has_class(&["DefaultKafkaPrincipalBuilder"]) {
        "principals are built in the same way"
    } else {
        return None;
    })
}

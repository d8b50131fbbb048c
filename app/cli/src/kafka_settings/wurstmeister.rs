//! The variables of the image wurstmeister/kafka, which runs Kafka 2 and has a start script of its own.

use super::{Property, Translator};
use crate::settings_environment::Variables;

pub(super) const ADVERTISED_HOST: &str = "advertised.host.name";

/// The variables with a shell command, and the keys that make its result unnecessary.
const COMMANDS: [(&str, &[&str]); 3] = [
    (
        "HOSTNAME_COMMAND",
        &["advertised.listeners", ADVERTISED_HOST],
    ),
    ("PORT_COMMAND", &["advertised.listeners", "advertised.port"]),
    ("BROKER_ID_COMMAND", &["broker.id"]),
];

/// Rejects the commands on whose output the settings depend. The broker runs no shell.
pub(super) fn reject_commands(translator: &mut Translator<'_>, variables: &Variables) {
    if !variables.contains_key("KAFKA_ZOOKEEPER_CONNECT") {
        return;
    }
    for (name, keys) in COMMANDS {
        let placeholder = format!("_{{{name}}}");
        let user = translator
            .pending
            .iter()
            .find(|it| it.value.contains(&placeholder));
        let is_set =
            |key: &&str| translator.get(key).is_some() || translator.explicit(key).is_some();
        if let Some(user) = user.cloned() {
            let what = format!(
                "contains {placeholder}, but Highwater runs no commands. Replace it with its value"
            );
            translator.reject(&user, &what);
        } else if variables.get(name).is_some_and(|it| !it.is_empty()) && !keys.iter().any(is_set) {
            let variable = keys[0].replace('.', "_").to_ascii_uppercase();
            translator.errors.push(format!(
                "environment variable {name}: Highwater runs no commands. Set KAFKA_{variable} instead"
            ));
        }
    }
}

/// Translates `KAFKA_ADVERTISED_HOST_NAME`, `KAFKA_ADVERTISED_PORT` and `KAFKA_PORT`. As in Kafka 2,
/// `advertised.listeners` takes precedence.
pub(super) fn translate_address(translator: &mut Translator<'_>) {
    let is_variable = translator
        .get(ADVERTISED_HOST)
        .is_some_and(|it| it.may_be_other_variable);
    if !is_variable || translator.get("advertised.listeners").is_some() {
        return;
    }
    let host = translator.take(ADVERTISED_HOST).expect("it is set");
    let is_host_char = |it: char| it.is_ascii_alphanumeric() || ".-_:[]".contains(it);
    if !host.value.chars().all(is_host_char) {
        return translator.reject(&host, "is neither a host name nor an IP address");
    }
    let port = translator
        .take("port")
        .map_or_else(|| "9092".to_owned(), |it| it.value);
    let advertised_port = translator.take("advertised.port").map(|it| it.value);
    let advertised = format!(
        "PLAINTEXT://{}:{}",
        host.value,
        advertised_port.as_ref().unwrap_or(&port)
    );
    let mut what = format!("sets advertised.listeners={advertised}");
    if advertised_port.is_none() {
        what += "; if clients use another port, set KAFKA_ADVERTISED_PORT";
    }
    translator.note(&host, &what);
    let listeners = (!super::listeners::is_set(translator)).then(|| format!("PLAINTEXT://:{port}"));
    for (key, value) in [
        ("advertised.listeners", Some(advertised)),
        ("listeners", listeners),
    ] {
        translator.pending.extend(value.map(|value| Property {
            key: key.to_owned(),
            value,
            ..host.clone()
        }));
    }
}

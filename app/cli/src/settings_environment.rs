//! Reads broker settings from `HIGHWATER_*` environment variables.
//!
//! A variable's name is the prefix and the setting's name in upper case, with `_` for each `.`:
//! `HIGHWATER_LOG_RETENTION_MS` sets `log.retention.ms`. Documented in `docs/operators/install.md`.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;

use highwater_metadata::settings::{
    LISTENER_KEYS, SettingError, broker_key, effective_broker_keys,
};

use crate::command::{BOOTSTRAP, CLIENT_CONFIG, MQTT, PASSWORD};
use crate::settings_file::LocatedSetting;

const PREFIX: &str = "HIGHWATER_";

/// Variables that are not settings: those of the client commands, of `docs/operators/limits.md`, and of the
/// test suites, whose brokers inherit them.
const OTHER_VARIABLES: &[&str] = &[
    BOOTSTRAP,
    MQTT,
    CLIENT_CONFIG,
    PASSWORD,
    "HIGHWATER_MAX_MAP_COUNT",
    "HIGHWATER_CLIENTS",
];

/// The prefix of any other variable of a test suite.
const TEST_PREFIX: &str = "HIGHWATER_TEST_";

/// A variable that the operator must correct or unset. No message contains its value, which may be
/// a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum VariableError {
    /// The name is not that of a setting.
    #[error("environment variable {name}: no such setting{}", suggestion(nearest))]
    Unknown {
        /// The variable.
        name: String,
        /// The variable of the most similar setting, if any is close enough.
        nearest: Option<String>,
    },
    /// The value is not UTF-8.
    #[error("environment variable {name}: the value is not UTF-8")]
    NotText {
        /// The variable.
        name: String,
    },
    /// Two variables name the same setting. The environment has no order that could decide.
    #[error("environment variables {first} and {second} both set {key}; unset one of them")]
    Duplicate {
        /// One variable.
        first: String,
        /// The other variable.
        second: String,
        /// The setting.
        key: String,
    },
}

fn suggestion(nearest: &Option<String>) -> String {
    let text = nearest.as_ref().map(|it| format!("; did you mean {it}?"));
    text.unwrap_or_default()
}

/// Environment variables by name.
pub type Variables = BTreeMap<String, OsString>;

/// The environment of this process.
pub fn variables() -> Variables {
    let all = env::vars_os().map(|(name, value)| (name.to_string_lossy().into_owned(), value));
    all.collect()
}

/// The settings in `variables`, each with its variable as its origin. An empty
/// variable counts as unset. [`crate::settings_file::check`] validates the values.
///
/// # Errors
/// One line for each [`VariableError`].
pub fn read(variables: &Variables) -> Result<Vec<LocatedSetting>, String> {
    settings_of(variables).map_err(|errors| {
        let lines: Vec<String> = errors.iter().map(ToString::to_string).collect();
        lines.join("\n")
    })
}

fn settings_of(variables: &Variables) -> Result<Vec<LocatedSetting>, Vec<VariableError>> {
    let (mut settings, mut errors) = (Vec::new(), Vec::new());
    let mut set_by: BTreeMap<String, &String> = BTreeMap::new();
    for (name, value) in variables {
        let is_ignored = value.is_empty()
            || !name.starts_with(PREFIX)
            || name.starts_with(TEST_PREFIX)
            || OTHER_VARIABLES.contains(&name.as_str())
            || is_service_link(name, variables);
        if is_ignored {
            continue;
        }
        let key = key_of(name);
        if let Err(SettingError::UnknownKey { nearest, .. }) = broker_key(&key) {
            errors.push(VariableError::Unknown {
                name: name.clone(),
                nearest: nearest.map(variable_of),
            });
        } else if let Some(first) = set_by.insert(key.clone(), name) {
            let (first, second) = (first.clone(), name.clone());
            errors.push(VariableError::Duplicate { first, second, key });
        } else if let Some(value) = value.to_str() {
            let origin = format!("environment variable {name}");
            settings.push((origin, key, value.to_owned()));
        } else {
            errors.push(VariableError::NotText { name: name.clone() });
        }
    }
    if errors.is_empty() {
        Ok(settings)
    } else {
        Err(errors)
    }
}

/// Whether Kubernetes set `name`. For a Service `highwater-x`, it gives every pod of the namespace
/// `HIGHWATER_X_SERVICE_HOST`, `HIGHWATER_X_SERVICE_PORT*` and `HIGHWATER_X_PORT*`.
pub fn is_service_link(name: &str, variables: &Variables) -> bool {
    let hosts = variables.keys();
    let services = hosts.filter_map(|host| host.strip_suffix("_SERVICE_HOST"));
    let mut suffixes = services.filter_map(|service| name.strip_prefix(service));
    suffixes.any(|it| it == "_PORT" || it.starts_with("_PORT_") || it.starts_with("_SERVICE_"))
}

fn variable_of(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "_").to_ascii_uppercase())
}

/// The name of the setting that `variable` stands for; there may be no such setting.
fn key_of(variable: &str) -> String {
    // The names of a few settings, and of listeners, contain `_`.
    for key in effective_broker_keys() {
        let mut names = key.aliases.iter().chain([&key.name]);
        if names.any(|name| variable_of(name) == variable) {
            return key.name.to_owned();
        }
    }
    let name = variable[PREFIX.len()..].to_ascii_lowercase();
    for key in LISTENER_KEYS {
        let suffix = format!("_{}", key.name.replace('.', "_"));
        let rest = name.strip_prefix("listener_name_");
        if let Some(listener) = rest.and_then(|rest| rest.strip_suffix(&suffix)) {
            return format!("listener.name.{listener}.{}", key.name);
        }
    }
    name.replace('_', ".")
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    /// The keys that `names` set, or the error messages.
    fn keys(names: &[&str]) -> Result<Vec<String>, Vec<String>> {
        let variables = names.iter().map(|name| (name.to_string(), "1".into()));
        match settings_of(&variables.collect()) {
            Ok(settings) => Ok(settings.into_iter().map(|(_, key, _)| key).collect()),
            Err(errors) => Err(errors.iter().map(ToString::to_string).collect()),
        }
    }

    #[test]
    fn every_setting_has_a_variable_of_its_own() {
        let others = ["num.io.threads", "listener.name.mqtt_tls.ssl.client.auth"];
        for key in effective_broker_keys().map(|key| key.name).chain(others) {
            assert_eq!(keys(&[&variable_of(key)]), Ok(vec![key.to_owned()]));
        }
    }

    #[test]
    fn variables_of_clients_and_of_kubernetes_are_ignored() {
        let names = [
            "PATH",
            "HIGHWATER_BOOTSTRAP",
            "HIGHWATER_SERVICE_HOST",
            "HIGHWATER_SERVICE_PORT_KAFKA",
            "HIGHWATER_PORT",
            "HIGHWATER_MQTT_SERVICE_HOST",
            "HIGHWATER_MQTT_PORT_1883_TCP_ADDR",
            "HIGHWATER_MQTT_LISTENERS",
        ];
        assert_eq!(keys(&names), Ok(vec!["mqtt.listeners".to_owned()]));
    }

    #[test]
    fn a_port_variable_without_a_kubernetes_service_is_rejected() {
        assert!(keys(&["HIGHWATER_PORT"]).is_err());
    }

    #[test]
    fn two_aliases_of_one_setting_are_rejected() {
        let errors = keys(&["HIGHWATER_DATA_DIR", "HIGHWATER_LOG_DIRS"]).expect_err("ambiguous");
        assert!(errors[0].contains("both set data_dir"), "{errors:?}");
    }

    #[test]
    fn an_empty_variable_is_unset_and_a_binary_one_is_rejected() {
        let name = "HIGHWATER_BROKER_RACK".to_owned();
        let with = |value| settings_of(&[(name.clone(), OsString::from_vec(value))].into());
        assert_eq!(with(vec![]), Ok(vec![]));
        let error = VariableError::NotText { name: name.clone() };
        assert_eq!(with(vec![0xff]), Err(vec![error]));
    }
}

//! Translates `listeners` and `advertised.listeners`, which in KRaft mode include the controller's.

use highwater_metadata::settings::{NamedAddress, parse_listeners};

use super::{Property, Translator, items};

const NO_CONTROLLER_LISTENER: &str = "a controller listener serves no clients";

/// The listener on which a KRaft node serves the controller quorum.
pub(super) struct ControllerListener {
    /// The property `controller.listener.names`.
    pub names: Property,
    /// The first name, in upper case.
    pub name: String,
    /// Its entry in `listeners`, if any.
    pub bound: Option<NamedAddress>,
    /// The hosts of all of this node's listeners, bound or advertised.
    pub own_hosts: Vec<String>,
}

/// Removes the listeners that `controller.listener.names` names, and their overrides.
pub(super) fn remove_controller_listeners(
    translator: &mut Translator<'_>,
) -> Option<ControllerListener> {
    let property = translator.take("controller.listener.names")?;
    translator.note(
        &property,
        "names the listeners that are not opened for clients",
    );
    let names = items(&property.value).map(str::to_ascii_uppercase);
    let names: Vec<String> = names.collect();
    let mut controller = ControllerListener {
        name: names.first()?.clone(),
        names: property,
        bound: None,
        own_hosts: Vec::new(),
    };
    for key in ["listeners", "advertised.listeners"] {
        // The validation of the settings reports a malformed list.
        let mut entries = parse_listeners(translator.value(key)).unwrap_or_default();
        let hosts = entries.iter().map(|it| it.address.host.clone());
        controller.own_hosts.extend(hosts);
        if key == "listeners" {
            let is_first = |it: &&NamedAddress| it.name.as_ref() == Some(&controller.name);
            controller.bound = entries.iter().find(is_first).cloned();
        }
        let count = entries.len();
        entries.retain(|it| it.name.as_ref().is_none_or(|name| !names.contains(name)));
        if entries.len() == count {
            continue;
        }
        let property = translator.take(key).expect("it has entries");
        if entries.is_empty() {
            translator.no_effect(&property, NO_CONTROLLER_LISTENER)
        } else {
            translator.translated(&property, key, &list(&entries), NO_CONTROLLER_LISTENER)
        }
    }
    for name in &names {
        let prefix = format!("listener.name.{}.", name.to_ascii_lowercase());
        let is_override = |it: &mut Property| it.key.starts_with(&prefix);
        let overrides: Vec<Property> = translator.pending.extract_if(.., is_override).collect();
        for property in &overrides {
            translator.no_effect(property, NO_CONTROLLER_LISTENER);
        }
    }
    Some(controller)
}

/// Handles a configuration of Kafka without `listeners`.
pub(super) fn default_listeners(translator: &mut Translator<'_>) {
    if is_set(translator) {
        return;
    }
    let advertised = translator.get("advertised.listeners").cloned();
    match advertised.filter(|it| it.may_be_other_variable) {
        Some(advertised) => {
            let Ok(mut entries) = parse_listeners(&advertised.value) else {
                return;
            };
            entries.iter_mut().for_each(|it| it.address.host.clear());
            let why = "as in Kafka's images, because `listeners` is not set";
            translator.translated(&advertised, "listeners", &list(&entries), why);
        }
        None if translator.has_file => translator.report.warnings.push(
            "`listeners` is not set, so the broker listens on 127.0.0.1:9092 only; Kafka would \
             listen on all interfaces"
                .to_owned(),
        ),
        None => {}
    }
}

/// Whether any source sets `listeners`.
pub(super) fn is_set(translator: &Translator<'_>) -> bool {
    translator.get("listeners").is_some()
        || translator.override_of("listeners").is_some()
        // An address without a name, as in the image's TOML file, has no security to preserve.
        || translator.explicit("listeners").is_some_and(|it| it.contains("://"))
}

fn list(entries: &[NamedAddress]) -> String {
    let entries: Vec<String> = entries.iter().map(ToString::to_string).collect();
    entries.join(",")
}

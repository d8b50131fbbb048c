//! Translates Kafka's `server.properties` and the `KAFKA_*` variables of its container images into
//! Highwater's settings. Documented in `docs/operators/kafka-settings.md`.
//!
//! The variables are appended to the file, as the images do, so that Kafka's precedence among
//! synonyms holds across both. Each property is then applied, translated, reported as having no
//! effect, or rejected. Only the values of addresses, ids and protocol names appear in messages.

mod cluster;
mod environment;
mod keys;
mod listeners;
pub mod properties;
mod security;
#[cfg(test)]
mod tests;
mod wurstmeister;

use std::mem;

use highwater_metadata::settings::{LISTENER_KEYS, SettingError, broker_key, shown_key};

use crate::settings_environment::Variables;
use crate::settings_file::LocatedSetting;

/// A line of a properties file, or a `KAFKA_*` variable.
#[derive(Clone)]
pub struct Property {
    /// The file and line, or the variable.
    place: String,
    key: String,
    value: String,
    /// Whether this is a variable whose prefix other programs use too.
    may_be_other_variable: bool,
}

/// The settings that do not come from Kafka's sources.
#[derive(Clone, Copy, Default)]
pub struct Context<'a> {
    /// Those that Kafka's override: the TOML file.
    pub below: &'a [LocatedSetting],
    /// Those that override Kafka's, in ascending precedence.
    pub above: &'a [LocatedSetting],
    /// Whether `--nodes` configures the cluster.
    pub is_local_cluster: bool,
}

/// What became of Kafka's settings, as lines for the operator.
#[derive(Default)]
pub struct Report {
    /// The settings that apply, are translated, or have no effect.
    pub notes: Vec<String>,
    /// The settings without effect that the broker keeps, and logs by itself.
    kept: Vec<String>,
    /// The cases in which the operator may have to act.
    pub warnings: Vec<String>,
}

impl Report {
    /// All lines, for use without a broker.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = [&self.notes[..], &self.kept].concat();
        lines.extend(self.warnings.iter().map(|it| format!("warning: {it}")));
        lines
    }
}

/// Translates the properties of a `file` and the `KAFKA_*` entries of `variables` into one level of
/// settings, which [`crate::settings_file::check`] must still validate.
///
/// # Errors
/// One line for each property with which the broker must not start.
pub fn translate(
    file: Vec<Property>,
    variables: &Variables,
    context: Context<'_>,
) -> Result<(Vec<LocatedSetting>, Report), Vec<String>> {
    let mut translator = Translator {
        context,
        has_file: !file.is_empty(),
        pending: Vec::new(),
        settings: Vec::new(),
        applied: Vec::new(),
        report: Report::default(),
        errors: Vec::new(),
    };
    let environment = environment::read(variables, &file, &mut translator);
    for property in file.into_iter().chain(environment) {
        if let Some(earlier) = translator.take(&property.key) {
            translator.overridden(&earlier, &property.place);
        }
        translator.pending.push(property);
    }
    wurstmeister::reject_commands(&mut translator, variables);
    wurstmeister::translate_address(&mut translator);
    keys::resolve_synonyms(&mut translator);
    let controller = listeners::remove_controller_listeners(&mut translator);
    cluster::translate(&mut translator, controller.as_ref());
    security::translate_inter_broker_protocol(&mut translator, controller.as_ref());
    listeners::default_listeners(&mut translator);
    keys::translate_assignors(&mut translator);
    for property in mem::take(&mut translator.pending) {
        keys::translate(&mut translator, property);
    }
    translator.finish()
}

/// The state of one translation. Each step takes its properties out of `pending`.
struct Translator<'a> {
    context: Context<'a>,
    has_file: bool,
    /// At most one property for each key.
    pending: Vec<Property>,
    settings: Vec<LocatedSetting>,
    /// The keys that apply unchanged.
    applied: Vec<String>,
    report: Report,
    errors: Vec<String>,
}

impl<'a> Translator<'a> {
    fn get(&self, key: &str) -> Option<&Property> {
        self.pending.iter().find(|it| it.key == key)
    }

    /// The value of the pending property `key`; empty if there is none.
    fn value(&self, key: &str) -> &str {
        self.get(key).map_or("", |it| &it.value)
    }

    fn take(&mut self, key: &str) -> Option<Property> {
        let at = self.pending.iter().position(|it| it.key == key)?;
        Some(self.pending.remove(at))
    }

    /// The origin of the setting that overrides Kafka's value of `key`, if any.
    fn override_of(&self, key: &str) -> Option<&'a str> {
        let mut above = self.context.above.iter();
        let found = above.rfind(|(_, other, _)| is_same_setting(other, key));
        found.map(|(place, ..)| place.as_str())
    }

    /// The effective value of `key` among the settings outside `pending`; `None` if it is empty.
    fn explicit(&self, key: &str) -> Option<&str> {
        let Context { below, above, .. } = self.context;
        let mut all = below.iter().chain(&self.settings).chain(above);
        let (.., value) = all.rfind(|(_, other, _)| is_same_setting(other, key))?;
        Some(value.trim()).filter(|value| !value.is_empty())
    }

    /// Sets `key` to `value` because of the property `from`. `value` must not be a secret.
    fn translated(&mut self, from: &Property, key: &str, value: &str, why: &str) {
        if let Some(place) = self.override_of(key) {
            return self.overridden(from, place);
        }
        if from.key == key {
            self.note(from, &format!("is translated to {value}: {why}"))
        } else {
            self.note(from, &format!("sets {key}={value}: {why}"))
        }
        let setting = (from.place.clone(), key.to_owned(), value.to_owned());
        self.settings.push(setting);
    }

    fn overridden(&mut self, property: &Property, by: &str) {
        self.note(property, &format!("is overridden by {by}"));
    }

    fn no_effect(&mut self, property: &Property, why: &str) {
        self.note(property, &format!("has no effect: {why}"));
    }

    fn note(&mut self, property: &Property, predicate: &str) {
        self.report.notes.push(property.line(predicate));
    }

    fn warn(&mut self, property: &Property, predicate: &str) {
        self.report.warnings.push(property.line(predicate));
    }

    fn reject(&mut self, property: &Property, predicate: &str) {
        self.errors.push(property.line(predicate));
    }

    fn finish(mut self) -> Result<(Vec<LocatedSetting>, Report), Vec<String>> {
        if !self.errors.is_empty() {
            return Err(self.errors);
        }
        if !self.applied.is_empty() {
            let keys = self.applied.join(", ");
            let line = format!("these settings of Kafka apply unchanged: {keys}");
            self.report.notes.insert(0, line);
        }
        Ok((self.settings, self.report))
    }
}

impl Property {
    /// A message about this property. A line that lost its continuation mark may start with a
    /// secret, so the key is shown only if it is spelled like a setting.
    fn line(&self, predicate: &str) -> String {
        let is_dotted = self.key.contains('.') && shown_key(&self.key) == self.key;
        if is_dotted || is_setting(&self.key) {
            format!("{}: {} {predicate}", self.place, self.key)
        } else {
            format!("{}: this entry {predicate}", self.place)
        }
    }
}

/// Whether the registry knows `key` as a broker setting of Highwater or of Kafka.
fn is_setting(key: &str) -> bool {
    !matches!(broker_key(key), Err(SettingError::UnknownKey { .. }))
}

/// Whether two keys name the same setting, also by an alias or in another unit.
fn is_same_setting(one: &str, other: &str) -> bool {
    let (one, other) = (one.trim(), other.trim());
    let (Ok(first), Ok(second)) = (broker_key(one), broker_key(other)) else {
        return false;
    };
    // `broker_key` also resolves the overrides of one listener, which are settings of their own.
    if LISTENER_KEYS.iter().any(|key| key.name == first.name) {
        return one.eq_ignore_ascii_case(other);
    }
    first.name == second.name || first.synonyms.iter().any(|it| it.key == second.name)
}

/// The non-empty items of a comma-separated list.
fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}

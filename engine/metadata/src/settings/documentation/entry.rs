//! The entry of one setting on the page: its heading, anchor, description and default.

use crate::settings::key::{Key, Update};
use crate::settings::{LONG_MAX, compat_keys, effective_broker_keys, group_keys, topic_keys};

const TIME_UNITS: &[(u64, &str)] = &[
    (86_400_000, "day"),
    (3_600_000, "hour"),
    (60_000, "minute"),
    (1_000, "second"),
];
const SIZE_UNITS: &[(u64, &str)] = &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];

/// What a setting is set on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Topic,
    Group,
    Broker,
}

/// A setting that has an effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    scope: Scope,
    key: &'static Key,
}

impl Scope {
    /// The entries of this scope, sorted by name.
    pub(super) fn entries(self) -> Vec<Entry> {
        let has_effect = |key: &&Key| {
            !compat_keys::TOPIC
                .iter()
                .any(|other| other.name == key.name)
        };
        let mut keys: Vec<&'static Key> = match self {
            Self::Topic => topic_keys().filter(has_effect).collect(),
            Self::Group => group_keys().collect(),
            Self::Broker => effective_broker_keys().collect(),
        };
        keys.sort_by_key(|key| key.name);
        let entries = keys.into_iter().map(|key| Entry { scope: self, key });
        entries.collect()
    }

    fn entry(self, name: &str) -> Option<Entry> {
        let mut entries = self.entries().into_iter();
        entries.find(|entry| entry.key.name == name)
    }
}

impl Entry {
    /// Finds a setting. A topic setting hides the broker setting of the same name.
    pub(super) fn find(name: &str) -> Option<Self> {
        [Scope::Topic, Scope::Group, Scope::Broker]
            .into_iter()
            .find_map(|scope| scope.entry(name))
    }

    /// The heading, the description and a list of the values, default and update mode.
    pub(super) fn markdown(self) -> String {
        let key = self.key;
        let values = key.kind.bounds_text().replace("``", "or empty");
        let mut facts = vec![
            format!("Values: {values}"),
            format!("Default: {}", self.default_text()),
        ];
        if self.scope == Scope::Broker {
            facts.push(format!("Update mode: {}", self.update_mode()));
        } else if !key.synonyms.is_empty() {
            let links = key.synonyms.iter().map(|synonym| {
                let entry = Scope::Broker.entry(synonym.key);
                entry.map_or_else(|| format!("`{}`", synonym.key), Self::link)
            });
            let links = Vec::from_iter(links).join(", ");
            facts.push(format!("Broker setting for the default: {links}"));
        }
        if !key.aliases.is_empty() {
            facts.push(format!("Other names: `{}`", key.aliases.join("`, `")));
        }
        let (heading, description) = (self.heading(), self.with_links(&key.description()));
        let facts = facts.join("\n- ");
        format!("\n### {heading}\n\n{description}\n\n- {facts}\n")
    }

    /// The name as a link to the entry.
    pub(super) fn link(self) -> String {
        format!("[`{}`](#{})", self.key.name, self.anchor())
    }

    /// The fragment that GitHub and mdBook derive from the heading.
    pub(super) fn anchor(self) -> String {
        let heading = self.heading().replace(['`', '.', '(', ')'], "");
        heading.replace(' ', "-")
    }

    /// The default, also in a larger unit if it is a round duration or size.
    pub(super) fn default_text(self) -> String {
        let key = self.key;
        if let Some(formula) = key.default_formula().filter(|_| key.synonyms.is_empty()) {
            return formula;
        }
        match key.default {
            None => "not set".to_owned(),
            Some("") => "empty".to_owned(),
            Some(value) => match explained(key.name, value) {
                Some(meaning) => format!("`{value}` ({meaning})"),
                None => format!("`{value}`"),
            },
        }
    }

    fn heading(self) -> String {
        let name = self.key.name;
        if self.scope == Scope::Broker && Scope::Topic.entry(name).is_some() {
            format!("`{name}` (broker)")
        } else {
            format!("`{name}`")
        }
    }

    fn update_mode(self) -> &'static str {
        match self.key.update {
            Update::Dynamic if self.key.is_privileged => {
                "dynamic, [privileged](security.md#privileged-settings)"
            }
            Update::Dynamic => "dynamic",
            Update::AtStart => "requires a restart",
        }
    }

    /// `text` with a link for each other setting that it names in backticks.
    fn with_links(self, text: &str) -> String {
        let parts = text.split('`').enumerate().map(|(index, part)| {
            if index % 2 == 0 {
                return part.to_owned();
            }
            let other = Self::find(part).filter(|other| other.anchor() != self.anchor());
            other.map_or_else(|| format!("`{part}`"), Self::link)
        });
        parts.collect()
    }
}

/// What the number `value` of the setting `name` means, such as "7 days" or "1 GiB".
fn explained(name: &str, value: &str) -> Option<String> {
    if value == LONG_MAX || value.parse() == Ok(i32::MAX) {
        return Some("no limit".to_owned());
    }
    let number: u64 = value.parse().ok().filter(|number| *number > 0)?;
    if name.contains("bytes") {
        let (count, unit) = in_largest_unit(number, SIZE_UNITS)?;
        return Some(format!("{count} {unit}"));
    }
    let unit_ms = match name.rsplit('.').next()? {
        "ms" => 1,
        "seconds" => 1_000,
        "minutes" => 60_000,
        "hours" => 3_600_000,
        _ => return None,
    };
    let (count, unit) = in_largest_unit(number.checked_mul(unit_ms)?, TIME_UNITS)?;
    let plural = if count == 1 { "" } else { "s" };
    (count != number).then(|| format!("{count} {unit}{plural}"))
}

fn in_largest_unit(number: u64, units: &[(u64, &'static str)]) -> Option<(u64, &'static str)> {
    let (size, unit) = units.iter().find(|(size, _)| number % size == 0)?;
    Some((number / size, *unit))
}

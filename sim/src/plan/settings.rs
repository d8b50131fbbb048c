//! How the swarm varies each broker, topic and group setting that has an effect.

mod knobs;
mod table;

use std::collections::BTreeMap;

use highwater_sim_runtime::{chance, stream};

use super::{Plan, one_of, pick};

pub use knobs::KNOBS;
pub use table::{BROKER_SETTINGS, TOPIC_SETTINGS};

/// How the swarm chooses the value of a setting.
#[derive(Clone, Copy, Debug)]
pub enum Draw {
    /// One of these values or the default, and it changes under load if the setting is dynamic.
    OneOf(&'static [&'static str]),
    /// Like `OneOf`, but only on the repeater's topics: the checks of other topics depend on it.
    ForRepeater(&'static [&'static str]),
    /// This value, in the seeds with small limits. Reaching it may delay a client, but must not fail it.
    Small(&'static str),
    /// One of these values in the seeds with limits. Reaching it rejects a client.
    Limit(&'static [&'static str]),
    /// The value follows from the topics, clients and timeouts of the plan.
    Planned,
    /// The value is never varied, for this reason.
    Not(&'static str),
}

/// The names of settings, separated by whitespace, and how their values are chosen.
pub type SettingsRow = (&'static str, Draw);

/// Each setting of `table`, with how its value is chosen.
pub fn settings_of(table: &[SettingsRow]) -> impl Iterator<Item = (&'static str, Draw)> {
    let rows = table.iter();
    rows.flat_map(|(names, draw)| names.split_whitespace().map(|name| (name, *draw)))
}

impl Plan {
    /// Whether the plan sets the broker setting `name` to `true`.
    pub(crate) fn enables(&self, name: &str) -> bool {
        self.settings.get(name).is_some_and(|it| it == "true")
    }

    /// The settings of the brokers, without the knobs.
    pub(crate) fn broker_settings(&self) -> impl Iterator<Item = (&'static str, String)> {
        let settings = self.settings.clone().into_iter();
        let omitted = self.default_budget.then_some("mqtt.retention.bytes");
        settings.filter(move |(name, _)| !name.starts_with(knobs::PREFIX) && Some(*name) != omitted)
    }

    /// The overrides of the engine's knobs, by their names in the engine.
    pub(crate) fn knobs(&self) -> BTreeMap<&'static str, u64> {
        let knobs = self.settings.iter().filter_map(|(name, value)| {
            let name = name.strip_prefix(knobs::PREFIX)?;
            Some((
                name,
                value.parse().expect("the value of a knob is a number"),
            ))
        });
        knobs.collect()
    }

    /// Overrides no knob, a few, or many: one small value can hide what another would reach.
    pub(super) fn add_knobs(&mut self) {
        let rng = &mut stream(self.seed, "plan.knobs");
        let permille = one_of(rng, &[0, 60, 300]);
        for (name, values) in KNOBS {
            if chance(rng, permille) {
                self.settings.insert(name, one_of(rng, values).to_string());
            }
        }
    }

    /// Draws the broker settings that no other part of the plan determines.
    pub(super) fn add_settings(&mut self) {
        let rng = &mut stream(self.seed, "plan.settings");
        let permille = [0, 100, 400][pick(rng, 0, 2) as usize];
        for (name, draw) in settings_of(BROKER_SETTINGS) {
            if let Draw::OneOf(values) = draw
                && chance(rng, permille)
            {
                let value = values[pick(rng, 0, values.len() as u64 - 1) as usize];
                self.settings.insert(name, value.to_owned());
            }
        }
        // The journal is on the path of every acknowledgement, so most seeds vary its size.
        if let Some(bytes) = table::JOURNAL_BYTES.get(pick(rng, 0, 4) as usize) {
            self.settings.insert("journal.bytes", (*bytes).to_owned());
        }
        // A third of the seeds have small pools, caches and tables.
        if let Some(mib) = [64, 256].get(pick(rng, 0, 5) as usize) {
            self.settings
                .insert("memory.limit", (mib << 20).to_string());
        }
        let has_small_limits = chance(rng, 100);
        if has_small_limits {
            self.settings
                .insert("testing.memory.kind.bytes", "65536".to_owned());
        }
        for (name, draw) in settings_of(BROKER_SETTINGS).filter(|_| has_small_limits) {
            if let Draw::Small(value) = draw
                && chance(rng, 700)
            {
                self.settings.insert(name, value.to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use highwater_metadata::settings::{
        Key, SettingsLimits, Support, effective_broker_keys, group_keys, topic_keys,
    };

    use super::*;
    use crate::plan::CLUSTER_SEEDS;

    fn assert_lists(table: &[SettingsRow], keys: impl Iterator<Item = &'static Key>) {
        let mut unlisted = Vec::from_iter(keys.filter(|key| key.support == Support::Full));
        for (name, draw) in settings_of(table) {
            let at = unlisted.iter().position(|key| key.name == name);
            let key =
                unlisted.remove(at.unwrap_or_else(|| panic!("{name} is unknown or repeated")));
            if let Draw::OneOf(values) | Draw::ForRepeater(values) | Draw::Limit(values) = draw {
                for value in values {
                    key.check(value, SettingsLimits::TINY).expect("it is valid");
                }
            }
        }
        let unlisted = Vec::from_iter(unlisted.iter().map(|key| key.name));
        assert!(
            unlisted.is_empty(),
            "add to sim/src/plan/settings/table.rs: {unlisted:?}"
        );
    }

    #[test]
    fn every_setting_is_drawn_or_listed_with_a_reason() {
        assert_lists(BROKER_SETTINGS, effective_broker_keys());
        assert_lists(TOPIC_SETTINGS, topic_keys().chain(group_keys()));
    }

    #[test]
    fn a_broker_setting_varies_between_seeds_unless_it_is_listed_as_not_drawn() {
        let seeds = (0..100).chain(CLUSTER_SEEDS..CLUSTER_SEEDS + 100);
        let all = Vec::from_iter(seeds.map(Plan::draw).map(|plan| {
            let mut settings = crate::cluster::process::settings(&plan, 1);
            // Admin clients set these during the run.
            let drains = plan
                .get::<crate::workloads::mqtt::MqttPlan>()
                .and_then(|it| it.drain_time_max);
            settings.extend(drains.map(|_| ("broker.drained", "true".to_owned())));
            let bridge = plan
                .get::<crate::workloads::mqtt::MqttPlan>()
                .and_then(|it| it.bridge);
            settings.extend(bridge.map(|it| ("mqtt.bridges", it.definition("remote", "both=#"))));
            settings
        }));
        let constant = settings_of(BROKER_SETTINGS).filter(|(name, draw)| {
            let values = BTreeSet::from_iter(all.iter().map(|settings| settings.get(name)));
            values.len() == 1 && !matches!(draw, Draw::Not(_) | Draw::Limit(_))
        });
        assert_eq!(Vec::from_iter(constant.map(|(name, _)| name)), [""; 0]);
    }
}

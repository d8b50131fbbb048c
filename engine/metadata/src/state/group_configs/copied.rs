//! The settings of a group that a link or an import takes from another cluster.

use std::sync::Arc;

use super::{GROUP_ID_BYTES_MAX, GROUPS_MAX};
use crate::links::link_principal;
use crate::settings::{Configs, DEAD_LETTER_TOPIC_KEY, Layers, SettingsLimits, group_key};
use crate::state::{ConfigChange, MetadataRecord, MetadataState};

/// The result of [`MetadataState::copy_group_configs`].
#[derive(Debug, Default)]
pub struct CopiedGroupConfigs {
    /// Empty if nothing changes.
    pub records: Vec<MetadataRecord>,
    /// The original's settings that the group lacks afterwards, as `KEY=VALUE`.
    pub omitted: Vec<String>,
}

impl MetadataState {
    /// Whether the overrides of `group` were first set by [`MetadataState::copy_group_configs`].
    #[must_use]
    pub fn has_copied_configs(&self, group: &str) -> bool {
        let entry = self.group_configs.groups.get(group);
        entry.is_some_and(|entry| entry.creator == link_principal())
    }

    /// Replaces the overrides of `group` with those of `original` that are valid with `settings`. It
    /// leaves a group that a user has configured first.
    ///
    /// Dead letters get no author, because a user of another cluster has no rights here.
    #[must_use]
    pub fn copy_group_configs(
        &self,
        group: &str,
        original: &Configs,
        settings: &Layers<'_>,
    ) -> CopiedGroupConfigs {
        let (present, creator) = (self.group_configs(group), link_principal());
        let may_change = if present.is_empty() {
            let admitted = self.group_configs.usage.admit(&creator, 1, GROUPS_MAX);
            (1..=GROUP_ID_BYTES_MAX).contains(&group.len()) && admitted.is_ok()
        } else {
            self.has_copied_configs(group)
        };
        let limits = SettingsLimits::default().at_level(self.level);
        let canonical = |key: &str, value: &str| group_key(key).ok()?.check(value, limits).ok();
        let mut after = present.clone();
        if may_change {
            let known = original.iter();
            let known =
                known.filter_map(|(key, value)| Some((key.clone(), canonical(key, value)?)));
            after = within_bounds(known.collect(), settings);
        }
        let is_omitted = |(key, value): &(&String, &String)| {
            canonical(key, value).is_none_or(|value| after.get(*key) != Some(&value))
        };
        let omitted = original.iter().filter(is_omitted);
        let omitted = omitted.map(|(key, value)| format!("{key}={value}"));
        let record = |changes| MetadataRecord::GroupConfigured {
            group: Arc::from(group),
            changes,
            creator: creator.clone(),
        };
        // Deleting all first also drops an author, who has not agreed to the new settings.
        let is_same_author = DEAD_LETTER_KEYS
            .iter()
            .all(|key| present.get(*key) == after.get(*key));
        let deleted = present.keys();
        let deleted = deleted.filter(|key| !is_same_author || !after.contains_key(*key));
        let deleted = Vec::from_iter(deleted.map(|key| ConfigChange::new(key, None)));
        let set = after.iter();
        let set = set.filter(|(key, value)| !is_same_author || present.get(*key) != Some(value));
        let set =
            Vec::from_iter(set.map(|(key, value)| ConfigChange::new(key, Some(value.clone()))));
        let steps = [deleted, set]
            .into_iter()
            .filter(|changes| !changes.is_empty());
        CopiedGroupConfigs {
            records: steps.map(record).collect(),
            omitted: omitted.collect(),
        }
    }
}

const DEAD_LETTER_KEYS: [&str; 2] = [
    DEAD_LETTER_TOPIC_KEY,
    "errors.deadletterqueue.copy.record.enable",
];

/// All of `configs` if the broker's bounds allow that, and else as many as they allow one by one.
fn within_bounds(configs: Configs, settings: &Layers<'_>) -> Configs {
    let (consumer, share) = (
        settings.consumer_group_settings(),
        settings.share_group_settings(),
    );
    let is_valid = |all: &Configs| consumer.check(all).is_ok() && share.check(all).is_ok();
    if is_valid(&configs) {
        return configs;
    }
    let mut valid = Configs::new();
    for (key, value) in configs {
        valid.insert(key.clone(), value);
        if !is_valid(&valid) {
            valid.remove(&key);
        }
    }
    valid
}

#[cfg(test)]
mod tests {
    use highwater_types::BrokerId;

    use super::*;
    use crate::acl::Identity;
    use crate::state::ConfigOp;
    use crate::{ConfigsChange, StaticSettings};

    const RESET: (&str, &str) = ("share.auto.offset.reset", "earliest");

    /// Returns what was omitted.
    fn copy(state: &mut MetadataState, pairs: &[(&str, &str)]) -> Vec<String> {
        let statics = StaticSettings::default();
        let configs = pairs
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()));
        let (configs, layers) = (configs.collect(), state.layers(BrokerId(1), &statics));
        let copied = state.copy_group_configs("g", &configs, &layers);
        for record in &copied.records {
            state.apply(record).unwrap();
        }
        let layers = state.layers(BrokerId(1), &statics);
        assert_eq!(state.copy_group_configs("g", &configs, &layers).records, []);
        copied.omitted
    }

    fn set_as_user(state: &mut MetadataState, (key, value): (&str, &str)) {
        let (statics, ops) = (StaticSettings::default(), [ConfigOp::set(key, Some(value))]);
        let user = Identity::new("ann", [10, 0, 0, 7].into());
        let layers = state.layers(BrokerId(1), &statics);
        let records = state.alter_group_configs("g", ConfigsChange::Ops(&ops), &user, &layers);
        for record in records.unwrap() {
            state.apply(&record).unwrap();
        }
    }

    #[test]
    fn valid_settings_are_copied_and_removed_and_the_others_are_named() {
        let mut state = MetadataState::default();
        let others = [("consumer.session.timeout.ms", "1"), ("streams.x", "2")];
        assert_eq!(
            copy(&mut state, &[RESET, others[0], others[1]]),
            ["consumer.session.timeout.ms=1", "streams.x=2"]
        );
        assert_eq!(Vec::from_iter(state.group_configs("g").keys()), [RESET.0]);
        copy(&mut state, &[]);
        assert!(state.group_configs("g").is_empty());
    }

    #[test]
    fn a_group_that_a_user_has_configured_is_left_as_it_is() {
        let mut state = MetadataState::default();
        set_as_user(&mut state, (RESET.0, "latest"));
        assert_eq!(copy(&mut state, &[RESET]).len(), 1);
        assert_eq!(state.group_configs("g")[RESET.0], "latest");
    }

    #[test]
    fn the_author_of_dead_letters_stays_only_while_their_settings_do() {
        let mut state = MetadataState::default();
        let topic = |name| (DEAD_LETTER_TOPIC_KEY, name);
        copy(&mut state, &[topic("dlq.a")]);
        assert_eq!(state.dead_letter_author("g"), None);
        set_as_user(&mut state, topic("dlq.a"));
        copy(&mut state, &[topic("dlq.a"), RESET]);
        assert!(state.dead_letter_author("g").is_some());
        copy(&mut state, &[topic("dlq.b"), RESET]);
        assert_eq!(state.dead_letter_author("g"), None);
        assert_eq!(state.group_configs("g").len(), 2);
    }
}

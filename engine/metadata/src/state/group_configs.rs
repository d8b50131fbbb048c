//! The setting overrides of groups. As in Kafka, they are independent of the group's existence:
//! they can be set before its first member joins, and they outlive its deletion.

use std::sync::Arc;

use super::MetadataState;
use super::apply::configure;
use super::configs::{ConfigOp, changed, each_once, with_the_rest_deleted};
use super::error::AlterConfigError;
use super::record::{ConfigChange, MetadataRecord};
use crate::ConfigsChange;
use crate::settings::{Configs, ConsumerGroupSettings, SettingsLimits, group_key};

/// The maximum number of groups with overrides. Every broker keeps them all in memory.
const GROUPS_MAX: usize = 100_000;

/// The maximum length of the id of such a group, in bytes.
const GROUP_ID_BYTES_MAX: usize = 1_024;

impl MetadataState {
    /// The setting overrides of `group`.
    #[must_use]
    pub fn group_configs(&self, group: &str) -> &Configs {
        static NONE: Configs = Configs::new();
        self.group_configs.get(group).unwrap_or(&NONE)
    }

    /// Every group that has overrides, sorted by id.
    pub fn configured_groups(&self) -> impl Iterator<Item = (&Arc<str>, &Configs)> {
        self.group_configs.iter()
    }

    /// The record that changes the overrides of `group`, which must be within the bounds of
    /// `settings`.
    ///
    /// # Errors
    /// [`AlterConfigError`]; nothing changes.
    pub fn alter_group_configs(
        &self,
        group: &str,
        change: ConfigsChange<'_>,
        settings: &ConsumerGroupSettings,
    ) -> Result<MetadataRecord, AlterConfigError> {
        if group.is_empty() || group.len() > GROUP_ID_BYTES_MAX {
            let max = GROUP_ID_BYTES_MAX;
            return Err(AlterConfigError::GroupId { max });
        }
        let present = self.group_configs(group);
        let checked = |ops: &[ConfigOp]| {
            each_once(
                ops,
                |name| group_key(name).map_err(Into::into),
                |key, op| changed(key, op, present, SettingsLimits::default(), false),
            )
        };
        let changes = match change {
            ConfigsChange::Ops(ops) => checked(ops)?,
            ConfigsChange::Replace(configs) => {
                let set =
                    |(key, value): &(String, Option<String>)| ConfigOp::set(key, value.as_deref());
                let ops: Vec<ConfigOp> = configs.iter().map(set).collect();
                with_the_rest_deleted(present, checked(&ops)?, false)
            }
        };
        let mut after = present.clone();
        configure(&mut after, &changes);
        settings.check(&after)?;
        if present.is_empty() && !after.is_empty() && self.group_configs.len() >= GROUPS_MAX {
            return Err(AlterConfigError::TooManyGroups { max: GROUPS_MAX });
        }
        let group = Arc::from(group);
        Ok(MetadataRecord::GroupConfigured { group, changes })
    }

    pub(super) fn configure_group(&mut self, group: &Arc<str>, changes: &[ConfigChange]) {
        let groups = Arc::make_mut(&mut self.group_configs);
        let configs = groups.entry(Arc::clone(group)).or_default();
        configure(configs, changes);
        if configs.is_empty() {
            groups.remove(group);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Layers, StaticSettings};

    const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
    const SESSION: &str = "consumer.session.timeout.ms";

    fn settings(pairs: &[(&str, &str)]) -> ConsumerGroupSettings {
        let statics = StaticSettings::parse(pairs.iter().copied(), SettingsLimits::default());
        Layers::of_statics(&statics.expect("valid")).consumer_group_settings()
    }

    fn set(
        state: &mut MetadataState,
        settings: &ConsumerGroupSettings,
        (key, value): (&str, &str),
    ) -> Result<(), String> {
        let ops = [ConfigOp::set(key, Some(value))];
        let record = state.alter_group_configs("g", ConfigsChange::Ops(&ops), settings);
        state
            .apply(&record.map_err(|it| it.to_string())?)
            .expect("consistent");
        Ok(())
    }

    #[test]
    fn overrides_must_be_within_the_bounds_of_the_broker() {
        let mut state = MetadataState::default();
        let settings = settings(&[("group.consumer.min.session.timeout.ms", "1000")]);
        for (pair, expected) in [
            ((SESSION, "60001"), "from 1000 to 60000"),
            ((HEARTBEAT, "4999"), "from 5000 to 15000"),
            ((SESSION, "5000"), "must be smaller than"),
            (("consumer.session.timeout", "5000"), "did you mean"),
            (("share.isolation.level", "x"), "no share groups"),
        ] {
            let error = set(&mut state, &settings, pair).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
        assert_eq!(state, MetadataState::default());
    }

    #[test]
    fn overrides_follow_bounds_that_changed_later() {
        let mut state = MetadataState::default();
        let before = settings(&[("group.consumer.min.session.timeout.ms", "1000")]);
        set(&mut state, &before, (SESSION, "6000")).expect("valid");
        let effective = |settings: ConsumerGroupSettings| {
            let it = settings.of_group(state.group_configs("g"));
            (it.heartbeat_interval_ms, it.session_timeout_ms)
        };
        assert_eq!(effective(before), (5_000, 6_000));
        assert_eq!(effective(settings(&[])), (5_000, 45_000));
        let slow = settings(&[
            ("group.consumer.min.session.timeout.ms", "1000"),
            ("group.consumer.heartbeat.interval.ms", "7000"),
        ]);
        assert_eq!(effective(slow), (7_000, 45_000));
    }

    #[test]
    fn a_group_without_overrides_has_no_entry() {
        let (mut state, settings) = (MetadataState::default(), settings(&[]));
        set(&mut state, &settings, (SESSION, "50000")).expect("valid");
        let mut restored = MetadataState::default();
        for record in state.records() {
            restored.apply(&record).expect("consistent");
        }
        assert_eq!(restored.group_configs("g")[SESSION], "50000");

        let record = state.alter_group_configs("g", ConfigsChange::Replace(&[]), &settings);
        state.apply(&record.expect("valid")).expect("consistent");
        assert_eq!(state, MetadataState::default());
    }
}

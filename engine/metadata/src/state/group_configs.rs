//! The setting overrides of groups. As in Kafka, they are independent of the group's existence:
//! they can be set before its first member joins, and they outlive its deletion.

mod copied;

use highwater_types::{FairUsage, Principal, Resource};
use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::copied::CopiedGroupConfigs;
use super::MetadataState;
use super::apply::{as_changes, configure};
use super::configs::{ConfigOp, ConfigOwner, changes_of_ops, value_after, with_others_deleted};
use super::error::AlterConfigError;
use super::record::{ConfigChange, MetadataRecord};
use crate::ConfigsChange;
use crate::acl::{Author, Identity};
use crate::settings::{Configs, DeadLetterConfig, Layers, SettingsLimits, group_key};

/// The limit on groups with overrides, without the headroom. Every broker keeps them in memory.
const GROUPS_MAX: usize = 100_000;

/// The maximum length of the id of such a group, in bytes.
const GROUP_ID_BYTES_MAX: usize = 1_024;

const GROUPS: Resource = Resource {
    name: "configured_groups",
    limit: "fixed",
};

/// The overrides of all groups, each with the user who first set any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GroupConfigs {
    /// No group has empty overrides.
    groups: BTreeMap<Arc<str>, GroupOverrides>,
    /// Of the groups in `groups` with a dead-letter topic. Data from before authors were stored has
    /// such groups without an entry.
    dead_letter_authors: BTreeMap<Arc<str>, Author>,
    usage: FairUsage,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct GroupOverrides {
    configs: Configs,
    creator: Principal,
}

impl Default for GroupConfigs {
    fn default() -> Self {
        Self {
            groups: BTreeMap::new(),
            dead_letter_authors: BTreeMap::new(),
            usage: FairUsage::new(GROUPS),
        }
    }
}

impl GroupConfigs {
    pub(super) fn overrides(&self, group: &str) -> Option<&Configs> {
        self.groups.get(group).map(|entry| &entry.configs)
    }

    pub(super) fn with_creators(&self) -> impl Iterator<Item = (&str, &Configs, &Principal)> {
        let groups = self.groups.iter();
        groups.map(|(group, GroupOverrides { configs, creator })| (&**group, configs, creator))
    }

    pub(super) fn configure(
        &mut self,
        group: &Arc<str>,
        changes: &[ConfigChange],
        creator: &Principal,
    ) {
        let GroupOverrides { configs, creator } =
            self.groups.entry(Arc::clone(group)).or_insert_with(|| {
                self.usage.add(creator, 1);
                GroupOverrides {
                    configs: Configs::new(),
                    creator: self.usage.intern(creator),
                }
            });
        configure(configs, changes);
        if DeadLetterConfig::of_group(configs).is_none() {
            self.dead_letter_authors.remove(group);
        }
        if configs.is_empty() {
            self.usage.sub(creator, 1);
            self.groups.remove(group);
        }
    }

    pub(super) fn set_author(&mut self, group: &Arc<str>, author: &Author) {
        if self.groups.contains_key(group) {
            self.dead_letter_authors
                .insert(Arc::clone(group), author.clone());
        }
    }

    /// The records for a snapshot.
    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let configs = self
            .groups
            .iter()
            .map(
                |(group, GroupOverrides { configs, creator })| MetadataRecord::GroupConfigured {
                    group: Arc::clone(group),
                    changes: as_changes(configs),
                    creator: creator.clone(),
                },
            );
        let authors = self.dead_letter_authors.clone().into_iter();
        configs.chain(
            authors
                .map(|(group, author)| MetadataRecord::DeadLetterAuthorChanged { group, author }),
        )
    }
}

impl MetadataState {
    /// The setting overrides of `group`.
    #[must_use]
    pub fn group_configs(&self, group: &str) -> &Configs {
        static NONE: Configs = Configs::new();
        self.group_configs
            .groups
            .get(group)
            .map_or(&NONE, |entry| &entry.configs)
    }

    /// The user whose rights and quotas apply to the dead letters of `group`. `None` if it has no
    /// dead-letter topic, or one that was set before authors were stored.
    #[must_use]
    pub fn dead_letter_author(&self, group: &str) -> Option<&Author> {
        self.group_configs.dead_letter_authors.get(group)
    }

    /// Every group that has overrides, sorted by id.
    pub fn configured_groups(&self) -> impl Iterator<Item = (&Arc<str>, &Configs)> {
        self.group_configs
            .groups
            .iter()
            .map(|(id, entry)| (id, &entry.configs))
    }

    /// The records that change the overrides of `group`, which must be within the bounds of
    /// `settings`.
    ///
    /// # Errors
    /// [`AlterConfigError`]; nothing changes.
    pub fn alter_group_configs(
        &self,
        group: &str,
        change: ConfigsChange<'_>,
        by: &Identity,
        settings: &Layers<'_>,
    ) -> Result<Vec<MetadataRecord>, AlterConfigError> {
        if group.is_empty() || group.len() > GROUP_ID_BYTES_MAX {
            let max = GROUP_ID_BYTES_MAX;
            return Err(AlterConfigError::GroupId { max });
        }
        let present = self.group_configs(group);
        let checked = |ops: &[ConfigOp]| {
            changes_of_ops(
                ops,
                |name| group_key(name).map_err(Into::into),
                |key, op| {
                    value_after(
                        key,
                        op,
                        present,
                        SettingsLimits::default().at_level(self.level),
                        ConfigOwner::Other,
                    )
                },
            )
        };
        let changes = match change {
            ConfigsChange::Ops(ops) => checked(ops)?,
            ConfigsChange::Replace(configs) => {
                let set =
                    |(key, value): &(String, Option<String>)| ConfigOp::set(key, value.as_deref());
                let ops: Vec<ConfigOp> = configs.iter().map(set).collect();
                with_others_deleted(present, checked(&ops)?, ConfigOwner::Other)
            }
        };
        let mut after = present.clone();
        configure(&mut after, &changes);
        settings.consumer_group_settings().check(&after)?;
        settings.share_group_settings().check(&after)?;
        if present.is_empty() && !after.is_empty() {
            let admitted = self.group_configs.usage.admit(by.owner(), 1, GROUPS_MAX);
            admitted.map_err(AlterConfigError::TooManyGroups)?;
        }
        let group = Arc::<str>::from(group);
        let has_new_author = DeadLetterConfig::of_group(&after).is_some()
            && changes.iter().any(DeadLetterConfig::changes_author);
        let mut records = vec![MetadataRecord::GroupConfigured {
            group: Arc::clone(&group),
            changes,
            creator: by.owner().clone(),
        }];
        if has_new_author {
            let author = Author::new(by, self.users().map(|users| &**users));
            records.push(MetadataRecord::DeadLetterAuthorChanged { group, author });
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::StaticSettings;
    use crate::state::ConfigOpKind;

    const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
    const SESSION: &str = "consumer.session.timeout.ms";

    fn settings(pairs: &[(&str, &str)]) -> StaticSettings {
        let statics = StaticSettings::parse(pairs.iter().copied(), SettingsLimits::default());
        statics.expect("valid")
    }

    fn user(name: &str) -> Identity {
        Identity::new(name, [10, 0, 0, 7].into())
    }

    fn apply_all(state: &mut MetadataState, records: &[MetadataRecord]) {
        for record in records {
            state.apply(record).expect("consistent");
        }
    }

    fn set(
        state: &mut MetadataState,
        settings: &StaticSettings,
        (key, value): (&str, &str),
    ) -> Result<(), String> {
        let ops = [ConfigOp::set(key, Some(value))];
        let records = state.alter_group_configs(
            "g",
            ConfigsChange::Ops(&ops),
            &user(Identity::ANONYMOUS),
            &Layers::of_statics(settings),
        );
        apply_all(state, &records.map_err(|error| error.to_string())?);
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
            (("testing.next.level.label", "a"), "needs cluster level 4"),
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
        let effective = |settings: StaticSettings| {
            let settings = Layers::of_statics(&settings).consumer_group_settings();
            let settings = settings.of_group(state.group_configs("g"));
            (settings.heartbeat_interval_ms, settings.session_timeout_ms)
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
    fn only_new_groups_of_the_largest_holder_are_rejected() {
        let (mut state, settings) = (MetadataState::default(), settings(&[]));
        set(&mut state, &settings, (SESSION, "50000")).expect("valid");
        let greedy = user(Identity::ANONYMOUS);
        Arc::make_mut(&mut state.group_configs)
            .usage
            .add(greedy.owner(), GROUPS_MAX - 1);
        let ops = [ConfigOp::set(SESSION, Some("55000"))];
        let alter = |group, by: &Identity| {
            state.alter_group_configs(
                group,
                ConfigsChange::Ops(&ops),
                by,
                &Layers::of_statics(&settings),
            )
        };
        assert!(matches!(
            alter("h", &greedy),
            Err(AlterConfigError::TooManyGroups(_))
        ));
        assert!(alter("g", &greedy).is_ok());
        assert!(alter("h", &user("other")).is_ok());
    }

    #[test]
    fn the_author_is_the_last_user_who_set_the_dead_letter_topic_or_turned_copying_on() {
        const TOPIC: &str = "errors.deadletterqueue.topic.name";
        const COPY: &str = "errors.deadletterqueue.copy.record.enable";
        let (mut state, settings) = (MetadataState::default(), settings(&[]));
        for (by, key, value, expected) in [
            ("ann", COPY, Some("true"), None),
            ("bob", TOPIC, Some("dlq.a"), Some("bob")),
            ("admin", SESSION, Some("50000"), Some("bob")),
            ("admin", COPY, Some("false"), Some("bob")),
            ("ann", COPY, Some("true"), Some("ann")),
            ("admin", COPY, None, Some("ann")),
            ("admin", TOPIC, Some("dlq.a"), Some("admin")),
            ("ann", TOPIC, Some(""), None),
        ] {
            let kind = value.map_or(ConfigOpKind::Delete, |_| ConfigOpKind::Set);
            let ops = [ConfigOp {
                kind,
                ..ConfigOp::set(key, value)
            }];
            let layers = Layers::of_statics(&settings);
            let records =
                state.alter_group_configs("g", ConfigsChange::Ops(&ops), &user(by), &layers);
            apply_all(&mut state, &records.expect("valid"));
            let mut restored = MetadataState::default();
            apply_all(&mut restored, &state.records());
            let author = restored.dead_letter_author("g").map(|author| &*author.user);
            assert_eq!(author, expected, "{by} sets {key} to {value:?}");
        }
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

        let records = state.alter_group_configs(
            "g",
            ConfigsChange::Replace(&[]),
            &user(Identity::ANONYMOUS),
            &Layers::of_statics(&settings),
        );
        apply_all(&mut state, &records.expect("valid"));
        assert_eq!(state, MetadataState::default());
    }
}

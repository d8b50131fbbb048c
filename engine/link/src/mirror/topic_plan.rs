//! Decides what a pull link does about one topic.

use std::sync::Arc;

use highwater_metadata::links::{MirrorChange, link_principal};
use highwater_metadata::{NewTopic, Topic};
use highwater_protocol_admin::links::LinkProblem;
use highwater_types::{Offset, TopicId};
use kafka_protocol::ResponseError;

use super::mirrored_topics::TopicFault;
use super::settings::{LocalRules, Overrides, SourceSettings};
use super::source::{OMITTED, error_text, shown};

/// This cluster's topic with the name of a selected topic.
#[derive(Clone, Debug)]
pub(super) enum Local {
    /// There is none.
    Missing,
    /// No link mirrors it.
    Writable(Arc<Topic>),
    /// This link mirrors it.
    Mirrored(Arc<Topic>),
    /// This link mirrors it, and must copy it again.
    Outdated(TopicId),
}

/// A topic of the source that a link selects or mirrors.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) name: String,
    pub(super) source_id: TopicId,
    /// At the source.
    pub(super) partition_count: u32,
    pub(super) local: Local,
}

impl Candidate {
    pub(super) fn is_mirrored(&self) -> bool {
        matches!(self.local, Local::Mirrored(_))
    }

    /// Whether a writable topic may become the mirror: only an unused one that the broker has created
    /// for MQTT, because the broker would create it again after a deletion.
    /// `ends` has the log end offset of each of its
    /// partitions, if the leader has reported it. `stores_mqtt` is whether the mapping rules name it.
    pub(super) fn check_adoption(
        &self,
        stores_mqtt: bool,
        ends: &[Option<Offset>],
    ) -> Result<(), LinkProblem> {
        let has_records = ends.iter().flatten().any(|end| *end > Offset::ZERO);
        let has_creator =
            matches!(&self.local, Local::Writable(topic) if !topic.creators.is_empty());
        let detail = if has_records {
            " and has records"
        } else if has_creator || !stores_mqtt {
            ""
        } else if ends.len() > self.partition_count as usize {
            " and has more partitions"
        } else if ends.contains(&None) {
            let why = "a topic of this name exists here, and waits for its leaders";
            return Err(LinkProblem::passing(why));
        } else {
            return Ok(());
        };
        Err(LinkProblem::lasting(format!(
            "not mirrored, because a topic of this name exists here{detail}. First check the link's \
             direction: it copies from the other cluster to this one. If that is intended, exclude the \
             topic with !{} in --topics, or delete it here to get the source's",
            self.name
        )))
    }

    /// The changes that give the local topic the source's partitions, and `overrides` if those are
    /// known. A new topic also gets the other `configs`.
    pub(super) fn changes(
        &self,
        overrides: Option<&Overrides>,
        configs: Vec<(String, Option<String>)>,
    ) -> Vec<MirrorChange> {
        if let Local::Outdated(id) = self.local {
            // The next round creates it, which needs the source's settings.
            return Vec::from_iter(overrides.map(|_| MirrorChange::Delete(id)));
        }
        let values = overrides.iter().flat_map(|overrides| &overrides.values);
        let values = values.map(|(key, value)| ((*key).to_owned(), value.clone()));
        let (Local::Writable(local) | Local::Mirrored(local)) = &self.local else {
            let create = |overrides: &Overrides| {
                let is_own = |(key, _): &(String, _)| !overrides.values.contains_key(&**key);
                let followed = values.filter(|(_, value)| value.is_some());
                let topic = NewTopic {
                    partitions: i32::try_from(self.partition_count).unwrap_or(i32::MAX),
                    configs: configs.into_iter().filter(is_own).chain(followed).collect(),
                    creator: Some(link_principal()),
                    ..NewTopic::named(&self.name)
                };
                let source_id = self.source_id;
                MirrorChange::Create { topic, source_id }
            };
            return overrides.map(create).into_iter().collect();
        };
        let differs =
            |(key, value): &(String, Option<String>)| local.configs.get(key) != value.as_ref();
        let settings = Vec::from_iter(values.filter(differs));
        let update = |adopts, partition_count, settings| MirrorChange::Update {
            topic: local.id,
            adopts,
            partition_count,
            settings,
        };
        if !self.is_mirrored() {
            let adopt = |_| update(Some(self.source_id), self.partition_count, settings);
            return overrides.map(adopt).into_iter().collect();
        }
        // Two changes, so that neither fails because of the other.
        let count = local.partitions.len() as u32;
        let configure = (!settings.is_empty()).then(|| update(None, count, settings));
        let grow =
            (count < self.partition_count).then(|| update(None, self.partition_count, Vec::new()));
        configure.into_iter().chain(grow).collect()
    }
}

/// The overrides for the source's response to DescribeConfigs; `None` if it has omitted the topic.
pub(super) fn overrides_for(
    described: Option<&Result<SourceSettings, i16>>,
    follows_settings: bool,
    rules: LocalRules,
) -> Result<Overrides, LinkProblem> {
    let unread = |why: &str| LinkProblem::passing(format!("its settings cannot be read: {why}"));
    match described {
        Some(Ok(settings)) => Ok(settings.overrides(rules)),
        Some(Err(code)) if *code != ResponseError::TopicAuthorizationFailed.code() => {
            Err(unread(&error_text(*code)))
        }
        // This cluster's defaults might delete records that the source keeps.
        Some(Err(_)) if follows_settings => Err(LinkProblem::lasting(
            "the source denies access to its settings. Grant the link's user DESCRIBE_CONFIGS on the \
             topic, or use --keep-settings to mirror it with infinite retention",
        )),
        Some(Err(_)) => Ok(SourceSettings::default().overrides(rules)),
        None => Err(unread(OMITTED)),
    }
}

/// What to report about a topic with `fault`. The leaders report a topic that was created again.
pub(super) fn problem_of(fault: &TopicFault, is_mirrored: bool) -> Option<LinkProblem> {
    match fault {
        TopicFault::Missing if is_mirrored => Some(LinkProblem::passing(
            "the topic was deleted at the source. Its records stay here until you delete it",
        )),
        TopicFault::Missing | TopicFault::Unavailable(_) => {
            Some(LinkProblem::passing(fault.to_string()))
        }
        TopicFault::Denied => Some(LinkProblem::lasting(fault.to_string())),
        TopicFault::Recreated => None,
    }
}

/// What to report about the topic `name`, which only the pattern `*` selects.
pub(super) fn stores_mqtt(name: &str) -> LinkProblem {
    LinkProblem::passing(format!(
        "not mirrored, because it stores MQTT messages here, and devices could no longer publish. Add \
         {name} to --topics to mirror it, or !{name} to leave it out"
    ))
}

/// What to report about the topic `name` that the link `owner` already mirrors.
pub(super) fn mirrored_by(owner: &str, name: &str) -> LinkProblem {
    LinkProblem::lasting(format!(
        "the link {owner} already mirrors a topic of this name. Exclude it with !{} in --topics",
        shown(name)
    ))
}

#[cfg(test)]
mod tests {
    use highwater_metadata::PartitionState;
    use highwater_metadata::settings::{Configs, SettingsLimits};
    use highwater_types::BrokerId;

    use super::*;

    const RULES: LocalRules = LocalRules {
        limits: SettingsLimits::TINY,
        has_budget: true,
    };

    fn local() -> Arc<Topic> {
        Arc::new(Topic {
            partitions: vec![PartitionState::new(vec![BrokerId(1)], &[])],
            ..Topic::with_configs(Configs::from([("retention.ms".into(), "5".into())]))
        })
    }

    fn candidate(local: Local, partition_count: u32) -> Candidate {
        Candidate {
            name: "t".to_owned(),
            source_id: TopicId([1; 16]),
            partition_count,
            local,
        }
    }

    #[test]
    fn only_a_topic_without_records_and_without_more_partitions_is_adopted() {
        let candidate = candidate(Local::Writable(local()), 2);
        let (empty, written) = (Some(Offset::ZERO), Some(Offset(1)));
        for (ends, expected) in [
            (&[empty, empty][..], Ok(())),
            (&[empty, None], Err(false)),
            (&[written, None], Err(true)),
            (&[empty, empty, empty], Err(true)),
        ] {
            let outcome = candidate.check_adoption(true, ends);
            assert_eq!(outcome.map_err(|problem| problem.needs_operator), expected);
        }
    }

    #[test]
    fn an_empty_topic_of_a_user_is_not_adopted() {
        let created = Arc::new(Topic {
            creators: [(0, link_principal())].into(),
            ..Topic::clone(&local())
        });
        for (topic, stores_mqtt) in [(created, true), (local(), false)] {
            let candidate = candidate(Local::Writable(topic), 1);
            let outcome = candidate.check_adoption(stores_mqtt, &[Some(Offset::ZERO)]);
            assert!(outcome.is_err_and(|problem| problem.message.contains("direction")));
        }
    }

    #[test]
    fn without_the_sources_settings_only_a_mirrored_topic_changes() {
        let locals = [
            Local::Missing,
            Local::Writable(local()),
            Local::Mirrored(local()),
        ];
        let counts = locals.map(|local| candidate(local, 2).changes(None, Vec::new()).len());
        assert_eq!(counts, [0, 0, 1]);
    }

    #[test]
    fn equal_settings_and_partitions_change_nothing() {
        let changes = |value: &str| {
            let overrides = Overrides {
                values: [
                    ("retention.ms", Some(value.to_owned())),
                    ("retention.bytes", None),
                ]
                .into(),
                replaced: Vec::new(),
            };
            candidate(Local::Mirrored(local()), 1).changes(Some(&overrides), Vec::new())
        };
        assert_eq!([changes("5").len(), changes("6").len()], [0, 1]);
    }

    #[test]
    fn denied_settings_need_an_operator_unless_the_link_keeps_its_own() {
        let denied = Err(ResponseError::TopicAuthorizationFailed.code());
        let follows = overrides_for(Some(&denied), true, RULES);
        assert!(follows.is_err_and(|problem| problem.needs_operator));
        let keeps = overrides_for(Some(&denied), false, RULES).expect("it needs no settings");
        assert_eq!(keeps.values["retention.ms"].as_deref(), Some("-1"));
    }
}

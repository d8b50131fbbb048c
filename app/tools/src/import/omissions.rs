//! Finds what Kafka's metadata shows and an import does not copy.

use std::collections::BTreeSet;

use highwater_kafka_log::metadata::ClusterMetadata;
use highwater_metadata::{MetadataState, StaticSettings};
use highwater_types::{BrokerId, Omission, StateKind};

/// The omissions of all kinds. `state` is that of a new cluster.
pub(super) fn find(kafka: &ClusterMetadata, state: &MetadataState) -> Vec<Omission> {
    let kinds = StateKind::ALL.into_iter();
    kinds
        .filter_map(|kind| of_kind(kind, kafka, state))
        .collect()
}

fn of_kind(kind: StateKind, kafka: &ClusterMetadata, state: &MetadataState) -> Option<Omission> {
    let named = |names: BTreeSet<&String>, rest| Omission::of_names(kind, names, rest);
    match kind {
        StateKind::Records => {
            let tiered = kafka.topic_configs.iter().filter(|(_, configs)| {
                (configs.get("remote.storage.enable"))
                    .is_some_and(|it| it.eq_ignore_ascii_case("true"))
            });
            let rest = " may have older records in Kafka's tier. A link copies those too";
            named(tiered.map(|(name, _)| name).collect(), rest)
        }
        StateKind::GroupSettings => {
            let statics = StaticSettings::default();
            let layers = state.layers(BrokerId(1), &statics);
            let invalid = kafka.group_configs.iter().flat_map(|(group, configs)| {
                let omitted = state.copy_group_configs(group, configs, &layers).omitted;
                (omitted.into_iter()).map(move |setting| format!("{setting} of {group}"))
            });
            Omission::of_names(
                kind,
                invalid,
                " is not valid with Highwater's default bounds",
            )
        }
        StateKind::Users => named(
            kafka.users.iter().map(|(name, _)| name).collect(),
            ". Create them again with `highwater user set`",
        ),
        StateKind::Acls => named(
            kafka.acls.values().collect(),
            ". Add them again with `highwater acl`, before clients can connect",
        ),
        StateKind::Quotas => named(
            kafka.quotas.iter().map(|(entity, _)| entity).collect(),
            ". Set them again with `highwater quota set`",
        ),
        // These are imported. What is unreadable fails the import by itself.
        StateKind::Transactions
        | StateKind::Deletions
        | StateKind::TopicSettings
        | StateKind::GroupOffsets
        | StateKind::ShareGroups
        | StateKind::BrokerSettings => None,
        // Kafka has none.
        StateKind::RetainedMessages
        | StateKind::Sessions
        | StateKind::MappingRules
        | StateKind::Bridges
        | StateKind::Links => None,
    }
}

//! Finds what a cluster has and an export does not copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use highwater_coordinator::sessions::stored_client_id;
use highwater_metadata::Topic;
use highwater_metadata::state::{RETAINED_TOPIC, SESSIONS_TOPIC};
use highwater_types::{Omission, StateKind};

use super::coordinators::{GroupOffsets, for_each_record};
use super::log_files::Visited;
use super::restore_files::is_readable_id;
use super::source::Source;
use super::tiers::Tiers;
use crate::ToolError;

const NOT_IN_KAFKA: &str = ". Kafka has no such thing";

/// The omissions of all kinds, for an export of `topics`.
pub(super) fn find(
    source: &Source,
    topics: &[Arc<Topic>],
    offsets: &GroupOffsets,
    tiers: &Tiers,
) -> Result<Vec<Omission>, ToolError> {
    let (state, settings) = (source.state(), source.layers().broker_settings());
    let mapped = topics
        .iter()
        .filter(|it| state.topic_history(it.id).is_some());
    let has_mqtt = mapped.clone().next().is_some();
    let mut all = Vec::new();
    for kind in StateKind::ALL {
        let named = |names: BTreeSet<String>, rest| Omission::of_names(kind, names, rest);
        let unreadable = |ids: &mut dyn Iterator<Item = &Arc<str>>| {
            let ids = ids
                .filter(|id| !is_readable_id(id))
                .map(|id| format!("{id:?}"));
            named(ids.collect(), " is an id that Kafka's tools cannot read")
        };
        let found = match kind {
            StateKind::Records => {
                all.extend(tiers.unreadable.iter().filter_map(|(why, names)| {
                    let rest = format!(
                        ", whose older records are in the object store: {}",
                        why.trim_end_matches('.')
                    );
                    Omission::of_names(kind, names, &rest)
                }));
                let mirrored = topics
                    .iter()
                    .filter(|it| state.links().mirror(it.id).is_some());
                let rest = " is mirrored, so its source may have newer records and offsets";
                named(mirrored.map(|it| it.name.to_string()).collect(), rest)
            }
            StateKind::GroupOffsets => unreadable(&mut offsets.iter().map(|(key, _)| &key.0)),
            StateKind::ShareGroups => {
                unreadable(&mut offsets.share_starts().map(|(key, _)| &key.0))
            }
            StateKind::GroupSettings => {
                unreadable(&mut state.configured_groups().map(|(id, _)| id))
            }
            StateKind::RetainedMessages if has_mqtt => {
                let name_of = |key: &Bytes| {
                    Some(str::from_utf8(key).ok()?.to_owned()).filter(|it| !it.starts_with('\0'))
                };
                named(live_names(source, RETAINED_TOPIC, &name_of)?, NOT_IN_KAFKA)
            }
            StateKind::Sessions if has_mqtt => named(
                live_names(source, SESSIONS_TOPIC, &stored_client_id)?,
                NOT_IN_KAFKA,
            ),
            StateKind::MappingRules if has_mqtt => {
                let rules = state.mapping().rules().as_slice().iter();
                named(rules.map(ToString::to_string).collect(), NOT_IN_KAFKA)
            }
            StateKind::Bridges if has_mqtt => {
                let bridges = settings.mqtt_bridges.iter();
                named(bridges.map(|it| it.name.clone()).collect(), NOT_IN_KAFKA)
            }
            // They do not concern the exported topics.
            StateKind::RetainedMessages
            | StateKind::Sessions
            | StateKind::MappingRules
            | StateKind::Bridges => None,
            StateKind::Links => {
                let links = state.links().iter();
                let links = links.filter(|link| topics.iter().any(|it| state.is_linked(link, it)));
                named(
                    links.map(|it| it.definition.name.clone()).collect(),
                    NOT_IN_KAFKA,
                )
            }
            StateKind::Users => {
                let users = state.users().into_iter().flat_map(|users| users.names());
                named(
                    users.map(ToString::to_string).collect(),
                    ". Create them again in Kafka",
                )
            }
            StateKind::Acls => {
                let principals = state.acls().iter().map(|acl| acl.principal.clone());
                named(
                    principals.collect(),
                    ". Add them again in Kafka, before clients can connect",
                )
            }
            StateKind::Quotas => {
                let entities = state.quotas().iter().map(|(entity, _)| entity.to_string());
                named(entities.collect(), ". Set them again in Kafka")
            }
            StateKind::Transactions
            | StateKind::Deletions
            | StateKind::TopicSettings
            | StateKind::BrokerSettings => None,
        };
        all.extend(found);
    }
    Ok(all)
}

/// What `name_of` returns for the keys of the internal `topic` whose last record has a value.
fn live_names(
    source: &Source,
    topic: &str,
    name_of: &dyn Fn(&Bytes) -> Option<String>,
) -> Result<BTreeSet<String>, ToolError> {
    let mut keys = BTreeSet::new();
    let logs = source
        .state()
        .topic(topic)
        .map(|topic| source.logs_of(topic));
    for log in logs.transpose()?.into_iter().flatten() {
        log.scan(&mut |Visited { stored: batch, .. }| {
            for_each_record(&log, batch, &mut |_, record| {
                match record.value {
                    Some(_) => keys.insert(record.key.clone()),
                    None => keys.remove(&record.key),
                };
                Ok(())
            })
        })?;
    }
    Ok(keys.iter().filter_map(name_of).collect())
}

//! Compares the metadata of a restored cluster with the original's.

use std::collections::BTreeMap;

use highwater_metadata::MetadataState;
use highwater_metadata::bridges::with_client_ids;
use highwater_metadata::mapping::RULES_SETTING;
use highwater_metadata::settings::BRIDGES_SETTING;
use highwater_types::StateKind;

use crate::history::Failure;
use crate::run::backup::Backup;

/// A restore replaces the settings with these prefixes.
const REPLACED: [&str; 3] = ["backup.", "broker.drained", "remote.storage."];

/// Checks each entry of `kind` that the original did not change during the backup.
pub(super) fn check(
    backup: &Backup,
    restored: &MetadataState,
    kind: StateKind,
) -> Result<(), Failure> {
    // The first scheduled backup may be complete before the simulator watches the store.
    if backup.before.at.is_zero() {
        return Ok(());
    }
    let mut originals = Vec::from_iter(backup.originals.iter().map(|it| entries(it, kind)));
    originals.dedup();
    let restored = entries(restored, kind);
    // The restored broker creates the MQTT topics that are missing.
    let added = restored.keys().filter(|_| kind != StateKind::TopicSettings);
    for name in originals[0].keys().chain(added) {
        let (original, copy) = (originals[0].get(name), restored.get(name));
        if original != copy && originals.iter().all(|it| it.get(name) == original) {
            let kind = kind.name();
            let what = format!("{kind}: {name} is {copy:?}, and in the original {original:?}");
            return Err(backup.failure("restore: it has the original's metadata", what));
        }
    }
    Ok(())
}

/// Each thing of `kind` by its name, with all that clients can see of it.
fn entries(state: &MetadataState, kind: StateKind) -> BTreeMap<String, String> {
    let settings = |is_wanted: &dyn Fn(&str) -> bool| {
        let all = state.cluster_configs().iter();
        let wanted = all.filter(|(key, value)| is_wanted(key) && value.secret().is_none());
        let effective = wanted.map(|(key, value)| match key.as_str() {
            // The default client id of a bridge has the cluster id, which a restore changes.
            BRIDGES_SETTING => (
                key.clone(),
                with_client_ids(value.shown(), state.cluster_id()),
            ),
            _ => (key.clone(), value.shown().to_string()),
        });
        effective.collect()
    };
    match kind {
        StateKind::TopicSettings => (state.topics())
            .map(|it| {
                (
                    it.name.to_string(),
                    format!("{} {:?}", it.partitions.len(), it.configs),
                )
            })
            .collect(),
        StateKind::GroupSettings => (state.configured_groups())
            .map(|(id, configs)| (id.to_string(), format!("{configs:?}")))
            .collect(),
        StateKind::Users => (state.users().into_iter())
            .flat_map(|users| users.names())
            .map(|name| (name.to_string(), String::new()))
            .collect(),
        StateKind::Acls => (state.acls().iter())
            .map(|acl| (format!("{acl:?}"), String::new()))
            .collect(),
        StateKind::Quotas => (state.quotas().iter())
            .map(|(entity, values)| (entity.to_string(), format!("{values:?}")))
            .collect(),
        StateKind::Links => (state.links().iter())
            .map(|link| link.definition.without_secrets())
            .map(|it| (it.name.clone(), format!("{it:?}")))
            .collect(),
        StateKind::MappingRules => settings(&|key| key == RULES_SETTING),
        StateKind::Bridges => settings(&|key| key == BRIDGES_SETTING),
        StateKind::BrokerSettings => {
            settings(&|key| !REPLACED.iter().any(|it| key.starts_with(it)))
        }
        StateKind::Records
        | StateKind::Transactions
        | StateKind::Deletions
        | StateKind::GroupOffsets
        | StateKind::ShareGroups
        | StateKind::RetainedMessages
        | StateKind::Sessions => unreachable!("{kind:?} is in a log"),
    }
}

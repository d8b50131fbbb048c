//! Logs metadata changes for the operator, one line per applied change. In a cluster only the
//! controller logs them.

use std::fmt::Write as _;

use highwater_metadata::state::{ConfigChange, MetadataRecord};
use highwater_runtime::{info, warn};
use highwater_sasl::Mechanism;
use highwater_types::TopicId;

use crate::control::publisher::MetadataPublisher;

impl MetadataPublisher {
    /// Logs what `record` changes. Called before the change takes effect, while the catalog still
    /// has the name of a deleted topic.
    pub(super) fn log_change(&self, record: &MetadataRecord) {
        let ctx = &self.ctx;
        if !ctx.is_single_node() && !ctx.metadata.is_controller() {
            return;
        }
        match record {
            MetadataRecord::TopicCreated { topic } => {
                let (name, id) = (&topic.name, topic.id.kafka_text());
                let partitions = partitions(topic.partitions.len());
                info!(ctx.runtime, topic = %name, "topic {name} created: {partitions}, id {id}");
            }
            MetadataRecord::TopicDeleted { id } => {
                let catalog = ctx.catalog();
                let Some(entry) = catalog.with_id(*id) else {
                    return;
                };
                let (name, id) = (&entry.name, id.kafka_text());
                let partitions = partitions(entry.partitions.len());
                info!(ctx.runtime, topic = %name, "topic {name} deleted: {partitions}, id {id}");
            }
            MetadataRecord::PartitionsAdded {
                id,
                first,
                partitions: added,
                ..
            } => {
                let (name, count) = (self.name_of(*id), *first as usize + added.len());
                let partitions = partitions(count);
                info!(ctx.runtime, topic = %name, "topic {name} expanded to {partitions}");
            }
            MetadataRecord::TopicConfigured { id, changes, .. } if !changes.is_empty() => {
                let (name, changes) = (self.name_of(*id), settings(changes));
                info!(ctx.runtime, topic = %name, "settings of topic {name} changed: {changes}");
            }
            MetadataRecord::BrokerConfigured { broker, changes } if !changes.is_empty() => {
                let scope = broker.map_or("all brokers".to_owned(), |id| format!("broker {id}"));
                let changes = settings(changes);
                info!(ctx.runtime, "settings of {scope} changed: {changes}");
            }
            MetadataRecord::GroupConfigured { group, changes, .. } if !changes.is_empty() => {
                let changes = settings(changes);
                info!(
                    ctx.runtime,
                    "settings of group {group:?} changed: {changes}"
                );
            }
            MetadataRecord::MappingChanged { mapping } => {
                let rules = mapping.rules();
                let routing = mapping.routing();
                let note = routing
                    .previous()
                    .map_or("", |_| "; topic names are moving to other partitions");
                info!(
                    ctx.runtime,
                    routing_epoch = routing.epoch().0,
                    "active MQTT mapping rules: [{rules}]{note}"
                );
            }
            MetadataRecord::AclChanged { acl, is_present } => {
                let action = if *is_present { "created" } else { "deleted" };
                info!(ctx.runtime, "ACL {action}: {acl}");
            }
            MetadataRecord::CredentialChanged { change } => {
                let action = change.credential.as_ref().map_or("deleted", |_| "set");
                let (mechanism, user) = (Mechanism::Scram(change.hash), &change.user);
                info!(
                    ctx.runtime,
                    "{mechanism} credential of user {user:?} {action}"
                );
            }
            MetadataRecord::QuotasChanged { entity, values } => {
                info!(ctx.runtime, "quotas of {entity} changed: {values}");
            }
            MetadataRecord::RebalanceChanged { rebalance } if !rebalance.phase.is_running() => {
                let (id, end, moves) =
                    (rebalance.id, rebalance.phase.label(), rebalance.done.moves);
                info!(ctx.runtime, "rebalance {id} was {end} after {moves} moves");
            }
            MetadataRecord::LevelChanged { level } => {
                info!(
                    ctx.runtime,
                    "the upgrade to cluster level {level} was finalized"
                );
            }
            MetadataRecord::BrokerRemoved { broker } => {
                info!(
                    ctx.runtime,
                    broker = broker.0,
                    "broker {broker} was removed from the cluster"
                );
            }
            MetadataRecord::TopicConfigured { .. }
            | MetadataRecord::BrokerConfigured { .. }
            | MetadataRecord::GroupConfigured { .. }
            | MetadataRecord::DeadLetterAuthorChanged { .. }
            | MetadataRecord::PartitionChanged { .. }
            | MetadataRecord::Cluster { .. }
            | MetadataRecord::ClusterRecovered { .. }
            | MetadataRecord::MockKeyGenerated { .. }
            | MetadataRecord::UsersInitialized
            | MetadataRecord::UserDeleted { .. }
            | MetadataRecord::TestingMarker
            | MetadataRecord::GracePeriodGranted { .. }
            | MetadataRecord::ProducerIdsAllocated { .. }
            | MetadataRecord::BrokerRegistered { .. }
            | MetadataRecord::DeletionInputsReported { .. }
            | MetadataRecord::ClockStepped { .. }
            | MetadataRecord::ClockRestored { .. }
            | MetadataRecord::ClusterRan { .. }
            | MetadataRecord::FenceEpochChanged { .. }
            | MetadataRecord::UserRecreated { .. }
            | MetadataRecord::ReaderLossesChanged { .. }
            | MetadataRecord::LinkPaused { .. }
            | MetadataRecord::SitesChanged { .. }
            | MetadataRecord::LinkLimitsSent { .. }
            | MetadataRecord::BrokerChanged { .. }
            | MetadataRecord::RebalanceChanged { .. }
            | MetadataRecord::DecommissionChanged { .. }
            | MetadataRecord::DiskChanged { .. }
            | MetadataRecord::SegmentsSealed { .. }
            | MetadataRecord::BackupVerified { .. }
            | MetadataRecord::TierChanged { .. }
            | MetadataRecord::StoreTokenChanged { .. }
            | MetadataRecord::ReplicationTargetsChanged { .. }
            | MetadataRecord::TiersReleased { .. }
            | MetadataRecord::LinkChanged { .. }
            | MetadataRecord::LinkRemoved { .. }
            | MetadataRecord::MirrorAdded { .. }
            | MetadataRecord::LinkProgressed { .. }
            | MetadataRecord::BackupsChanged { .. } => {}
        }
        self.no_effect_log.log_record(&ctx.runtime, record);
    }

    /// Logs the settings from the file and the command line that dynamic settings override.
    pub(super) fn log_overridden_settings(&self) {
        let ctx = &self.ctx;
        let state = ctx.metadata.state();
        let layers = state.layers(ctx.metadata.broker(), ctx.metadata.statics());
        for setting in layers.overridden() {
            let (key, value) = (setting.key, &setting.value);
            let lockout = match key {
                "max.connections.per.ip" => {
                    ". If that command cannot connect, restart with \
                     `-c max.connections.per.ip.overrides=ADDRESS:10` and run it from that address"
                }
                _ => "",
            };
            warn!(
                ctx.runtime,
                "the dynamic setting {key}={value} overrides the value that this broker was \
                 started with: run `highwater config set --delete {key}` to remove it{lockout}"
            );
        }
    }

    fn name_of(&self, id: TopicId) -> String {
        let state = self.ctx.metadata.state();
        let topic = state.topic_by_id(id);
        // The topic has been deleted since the change: only its id is left.
        topic.map_or_else(|| id.kafka_text(), |topic| topic.name.to_string())
    }
}

fn partitions(count: usize) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} partition{plural}")
}

/// Formats setting changes, for example `a=1, b back to its default`.
fn settings(changes: &[ConfigChange]) -> String {
    let mut text = String::new();
    for ConfigChange { key, value } in changes {
        let comma = if text.is_empty() { "" } else { ", " };
        let _ = match value {
            Some(value) => write!(text, "{comma}{key}={}", value.shown()),
            None => write!(text, "{comma}{key} back to its default"),
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_named_with_their_values() {
        let change =
            |key: &str, value: Option<&str>| ConfigChange::new(key, value.map(str::to_owned));
        let changes = [change("a", Some("1")), change("b", None)];
        assert_eq!(settings(&changes), "a=1, b back to its default");
    }
}

//! What each broker has reported about its settings file, volume and clock (ADR 48).

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_types::{BrokerId, ClockHistory, ClusterLevel, DeletionInputs, Uptime, UptimePeriod};

use super::{MetadataRecord, MetadataState};
use crate::settings::MajorityDefaults;

/// The last report of each broker. It also counts while that broker is down.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DeletionReports {
    inputs: BTreeMap<BrokerId, Arc<DeletionInputs>>,
    /// Follows from all of `inputs`.
    majority: MajorityDefaults,
}

impl DeletionReports {
    /// Replaces the report of `broker`, or removes it.
    pub(super) fn set(&mut self, broker: BrokerId, inputs: Option<&Arc<DeletionInputs>>) {
        match inputs {
            Some(inputs) => self.inputs.insert(broker, Arc::clone(inputs)),
            None => self.inputs.remove(&broker),
        };
        let settings = self.inputs.values().map(|inputs| &inputs.settings);
        self.majority = MajorityDefaults::of(&Vec::from_iter(settings));
    }

    /// The records for a snapshot.
    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.inputs
            .iter()
            .map(|(broker, inputs)| MetadataRecord::DeletionInputsReported {
                broker: *broker,
                inputs: Arc::clone(inputs),
            })
    }
}

impl MetadataState {
    /// What `broker` reported when it last registered.
    #[must_use]
    pub fn deletion_inputs(&self, broker: BrokerId) -> Option<&DeletionInputs> {
        self.deletion_reports
            .inputs
            .get(&broker)
            .map(|inputs| &**inputs)
    }

    /// The steps of the brokers' clocks.
    #[must_use]
    pub fn clock_history(&self) -> &Arc<ClockHistory> {
        &self.clock_history
    }

    /// When the cluster has run. It is empty below [`ClusterLevel::UPTIME`].
    #[must_use]
    pub fn uptime(&self) -> &Arc<Uptime> {
        &self.uptime
    }

    /// What known readers have lost. It is empty below [`ClusterLevel::KNOWN_READERS`].
    #[must_use]
    pub fn reader_losses(&self) -> &Arc<highwater_types::ReaderLosses> {
        &self.reader_losses
    }

    /// The record that adds `period` to the uptime; `None` if the cluster level does not allow it.
    #[must_use]
    pub fn uptime_record(&self, period: UptimePeriod) -> Option<MetadataRecord> {
        (self.level >= ClusterLevel::UPTIME).then_some(MetadataRecord::ClusterRan { period })
    }

    /// The startup settings that all brokers use where theirs differ.
    #[must_use]
    pub fn majority_defaults(&self) -> &MajorityDefaults {
        &self.deletion_reports.majority
    }

    /// Like [`MetadataState::majority_defaults`], for a decision among `replicas` alone.
    #[must_use]
    pub fn majority_defaults_of(&self, replicas: &[BrokerId]) -> MajorityDefaults {
        let inputs = replicas.iter().filter_map(|id| self.deletion_inputs(*id));
        MajorityDefaults::of(&Vec::from_iter(inputs.map(|inputs| &inputs.settings)))
    }

    /// The effective value of the size limit `key` on any `broker`, if it is set; `u64::MAX` for no limit.
    #[must_use]
    pub fn size_setting(&self, broker: BrokerId, key: &str) -> Option<u64> {
        let levels = [self.broker_configs(broker), self.cluster_configs()];
        let dynamic = levels
            .into_iter()
            .find_map(|configs| Some(configs.get(key)?.shown()));
        let reported = || Some(self.deletion_inputs(broker)?.settings.get(key)?.as_str());
        Some(dynamic.or_else(reported)?.parse().unwrap_or(u64::MAX))
    }
}

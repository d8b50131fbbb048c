//! Names the brokers whose clock, or whose startup settings that delete data, differ from the others'.

use std::collections::BTreeMap;

use highwater_broker::PeerClocks;
use highwater_metadata::MetadataState;
use highwater_types::BrokerId;

use super::facts::id_list;
use super::{Report, Status};

/// The brokers that the majority overrules.
#[derive(Default)]
pub(super) struct DeletionFacts {
    /// By setting: the brokers that were started with another value than the one in effect.
    other_settings: BTreeMap<&'static str, Vec<BrokerId>>,
    other_clocks: Vec<BrokerId>,
}

impl DeletionFacts {
    pub(super) fn of(state: &MetadataState, clocks: &PeerClocks) -> Self {
        let mut other_settings = BTreeMap::<_, Vec<_>>::new();
        for broker in state.brokers() {
            let Some(inputs) = state.deletion_inputs(broker.id) else {
                continue;
            };
            for key in state.majority_defaults().differences(&inputs.settings) {
                other_settings.entry(key).or_default().push(broker.id);
            }
        }
        Self {
            other_settings,
            other_clocks: clocks.outliers(),
        }
    }

    pub(super) fn assess(&self, report: &mut Report) {
        if !self.other_settings.is_empty() {
            let settings = self.other_settings.iter();
            let settings = settings.map(|(key, ids)| format!("{key} (brokers {})", id_list(ids)));
            let message = format!(
                "Settings that delete data are not the same on all brokers: {}. These brokers use the \
                 value of the others instead of their own. Correct the settings files and restart them.",
                Vec::from_iter(settings).join("; ")
            );
            let mut brokers = Vec::from_iter(self.other_settings.values().flatten().copied());
            brokers.sort();
            brokers.dedup();
            report
                .add(Status::Warning, "retention_settings_differ", message)
                .set_brokers(&brokers);
        }
        if !self.other_clocks.is_empty() {
            let message = format!(
                "A clock differs from those of the other brokers by more than a minute (brokers {}). \
                 Retention goes no further than the time of the majority, but these brokers give \
                 MQTT messages wrong timestamps. Check NTP.",
                id_list(&self.other_clocks)
            );
            report
                .add(Status::Warning, "clocks_differ", message)
                .set_brokers(&self.other_clocks);
        }
    }
}

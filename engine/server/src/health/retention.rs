//! Names the brokers whose data directory, clock or startup settings would delete data if they decided alone,
//! and those on which retention cannot keep the disk from filling.

use std::collections::BTreeMap;

use highwater_broker::PeerClocks;
use highwater_metadata::MetadataState;
use highwater_types::BrokerId;

use super::facts::id_list;
use super::{Report, Status};
use crate::peer::BrokerHealth;

/// The brokers that the majority overrules.
#[derive(Default)]
pub(super) struct DeletionFacts {
    /// By setting: the brokers that were started with another value than the one in effect.
    other_settings: BTreeMap<&'static str, Vec<BrokerId>>,
    other_clocks: Vec<BrokerId>,
    other_directories: Vec<BrokerId>,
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
            other_directories: Vec::from_iter(state.brokers_with_missing_directory()),
        }
    }

    pub(super) fn assess(&self, report: &mut Report) {
        for id in &self.other_directories {
            let message = format!(
                "Broker {id} has started with an empty or older data directory. Some partitions are \
                 offline, because their only complete copy is in the directory with which it last led \
                 them. Mount that volume and restart the broker. If those records are lost or not \
                 needed, `highwater cluster elect TOPIC:PARTITION --unclean` continues without them."
            );
            report
                .add(Status::Down, "data_directory_missing", message)
                .set_brokers(&[*id]);
        }
        if !self.other_settings.is_empty() {
            let settings = self.other_settings.iter();
            let settings = settings.map(|(key, ids)| format!("{key} on {}", named(ids)));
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
                "A clock differs from those of the other brokers by more than a minute: {}. \
                 Timestamps and retention follow the majority, if one is known. Check NTP.",
                named(&self.other_clocks)
            );
            report
                .add(Status::Warning, "clocks_differ", message)
                .set_brokers(&self.other_clocks);
        }
    }
}

/// `broker 2`, `brokers 2, 3`.
fn named(brokers: &[BrokerId]) -> String {
    let plural = if brokers.len() == 1 { "" } else { "s" };
    format!("broker{plural} {}", id_list(brokers))
}

pub(super) fn assess_space(id: BrokerId, health: &BrokerHealth, report: &mut Report) {
    let mut warning = |code, message| {
        report
            .add(Status::Warning, code, message)
            .set_brokers(&[id])
    };
    if let Some((needed, available)) = health.retention_shortage {
        let message = format!(
            "The disk of broker {id} will be full before retention deletes enough. With retention.bytes, \
             one more segment for each partition and MQTT's retention budget, its replicas need {} MiB, \
             but they can have only {} MiB. Lower retention.bytes, segment.bytes or \
             mqtt.retention.bytes, enlarge the disk, or allow packing where segment.compression is none.",
            needed.div_ceil(1 << 20),
            available >> 20
        );
        warning("retention_exceeds_disk", message);
    }
    if health.has_failed_removals {
        let message = format!(
            "Broker {id} cannot remove the files of deleted partitions or segments, and keeps trying. \
             Check its disk and the permissions in its data directory."
        );
        warning("deletion_failing", message);
    }
}

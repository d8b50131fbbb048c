//! Compares the default retention in the brokers' startup settings. Whichever broker leads a partition
//! deletes its records on all replicas.

use std::collections::BTreeSet;

use highwater_metadata::settings::{Configs, Layers};
use highwater_metadata::{StaticSettings, Topic};

use super::facts::Brokers;
use super::{Report, Status};

/// For how long a topic without settings keeps its records; `u64::MAX` for no limit.
pub(super) fn default_ms(statics: &StaticSettings) -> u64 {
    let topic = Topic::with_configs(Configs::new());
    Layers::of_statics(statics)
        .topic_settings(&topic)
        .retention_ms
        .unwrap_or(u64::MAX)
}

pub(super) fn assess(brokers: &Brokers, report: &mut Report) {
    let values = BTreeSet::from_iter(brokers.values().map(|it| it.default_retention_ms));
    if values.len() > 1 {
        let shorter = brokers
            .iter()
            .filter(|(_, it)| Some(&it.default_retention_ms) < values.last());
        let shorter = Vec::from_iter(shorter.map(|(id, _)| *id));
        let message = "log.retention.ms or log.cleanup.policy is not the same on all brokers. A broker \
                       without a value uses the longest retention that the others report. Correct the \
                       settings files and restart those brokers.";
        report
            .add(
                Status::Warning,
                "retention_settings_differ",
                message.to_owned(),
            )
            .set_brokers(&shorter);
    }
}

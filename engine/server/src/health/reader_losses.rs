//! Reports what known readers have lost, until an operator acknowledges it.

use highwater_metadata::MetadataState;
use highwater_protocol_admin::health::Reason;
use highwater_types::{LossTally, MissedOffsets, MqttLosses, ReaderLosses};

use super::{Detail, Report, Status};

const ACKNOWLEDGE: &str = "`highwater cluster acknowledge-losses` ends this warning.";

/// The losses that are not acknowledged.
#[derive(Default)]
pub(super) struct LossFacts {
    mqtt: MqttLosses,
    /// The name of each link, with the offsets that it has missed.
    links: Vec<(String, u64)>,
}

impl LossFacts {
    /// `missed` has the counts of the links in `state`.
    pub(super) fn of(state: &MetadataState, losses: &ReaderLosses, missed: &MissedOffsets) -> Self {
        let by_link = losses.unacknowledged(missed).into_iter();
        let named = by_link.filter_map(|(id, count)| {
            Some((state.links().get(id)?.definition.name.clone(), count))
        });
        Self {
            mqtt: losses.mqtt.clone(),
            links: named.collect(),
        }
    }

    /// Each message ends with the command that acknowledges it.
    pub(super) fn assess(&self, report: &mut Report) {
        self.describe(&format!(" {ACKNOWLEDGE}"), report);
    }

    /// Adds a reason for each loss. Its message ends with `suffix`.
    pub(super) fn describe(&self, suffix: &str, report: &mut Report) {
        let plural = |count: u64| if count == 1 { "" } else { "s" };
        for (name, count) in &self.links {
            let message = format!(
                "The link {name} has missed {count} offset{}: the records were deleted before it \
                 copied them. `highwater link status {name}` shows the partitions.{suffix}",
                plural(*count)
            );
            report.add(Status::Warning, "link_missed_records", message);
        }
        let MqttLosses { deleted, ended } = &self.mqtt;
        let message = format!(
            "Retention has deleted at least {} unread MQTT message{} of stored sessions, shared \
             subscriptions or bridges.{suffix}",
            deleted.count,
            plural(deleted.count)
        );
        add(report, "mqtt_unread_deleted", message, deleted);
        let message = format!(
            "The broker has ended {} stored MQTT session{} whose unread messages exceeded \
             mqtt.max.unread.bytes.{suffix}",
            ended.count,
            plural(ended.count)
        );
        if let Some(reason) = add(report, "mqtt_sessions_ended", message, ended) {
            reason.count = Some(ended.count);
        }
    }
}

/// Only users who may describe the cluster see the names.
fn add<'a>(
    report: &'a mut Report,
    code: &str,
    message: String,
    tally: &LossTally,
) -> Option<&'a mut Reason> {
    let reason = (tally.count > 0).then(|| report.add(Status::Warning, code, message))?;
    reason
        .details
        .extend(tally.readers.iter().map(|reader| Detail {
            topic: None,
            text: reader.clone(),
        }));
    Some(reason)
}

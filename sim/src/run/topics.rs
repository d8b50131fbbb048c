//! The topics that exist for the whole run.

use std::time::Duration;

use super::Run;
use crate::history::topic_name;
use crate::mutant::Mutant;
use crate::plan::Durability;

/// The name of a topic, its numbers of partitions and replicas, and its settings.
pub(crate) type PlannedTopic = (String, (i32, i16), Vec<(&'static str, String)>);

impl Run {
    /// The topics of the plan and of the workloads, as they are created.
    pub(crate) fn planned_topics(&self) -> Vec<PlannedTopic> {
        let mut topics = Vec::new();
        for (number, plan) in self.plan.all_topics() {
            let durability = match plan.durability {
                Durability::Fsync if self.plan.mutant == Some(Mutant::AckBeforeSync) => {
                    "replicated"
                }
                Durability::Fsync => "fsync",
                Durability::Replicated => "replicated",
            };
            let retention = |limit: Option<u64>| limit.map_or(-1, |limit| limit as i64).to_string();
            let mut configs = vec![
                ("segment.bytes", plan.segment_bytes.to_string()),
                ("durability", durability.to_owned()),
                ("retention.ms", retention(plan.retention_ms)),
                ("retention.bytes", retention(plan.retention_bytes)),
                ("min.insync.replicas", plan.min_in_sync.to_string()),
                ("unclean.leader.election.enable", plan.unclean.to_string()),
            ];
            if self.plan.uses_default_retention(plan) && plan.compaction.is_none() {
                configs.retain(|(key, _)| *key != "retention.ms");
            }
            let is_outvoted = self.plan.has_small_volume()
                && self.plan.stays_replicated(plan)
                && plan.retention_bytes.is_none();
            if number == crate::history::MQTT_TOPIC
                && (self.plan.retention_budget().is_some() || is_outvoted)
            {
                configs.retain(|(key, _)| *key != "retention.bytes");
            }
            if let Some(compaction) = plan.compaction {
                let policy = if plan.may_advance_log_start() {
                    "compact,delete"
                } else {
                    "compact"
                };
                let ms = |time: Duration| time.as_millis().to_string();
                let ratio = compaction.dirty_percent as f64 / 100.0;
                configs.extend([
                    ("cleanup.policy", policy.to_owned()),
                    ("delete.retention.ms", ms(compaction.delete_retention)),
                    ("min.compaction.lag.ms", ms(compaction.lag_min)),
                    ("min.cleanable.dirty.ratio", ratio.to_string()),
                ]);
            } else {
                configs.extend(self.plan.tiering_setting());
            }
            topics.push((number, (plan.partitions, plan.replicas.into()), configs));
        }
        let topics = topics
            .into_iter()
            .map(|(number, shape, configs)| (topic_name(number), shape, configs));
        let own = self
            .setup
            .topics
            .iter()
            .cloned()
            .map(|it| (it.name, (it.partitions, self.replication()), it.settings));
        topics.chain(own).collect()
    }
}

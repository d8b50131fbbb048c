//! Election safety and high watermark monotonicity: each leader epoch has one leader, whose high
//! watermark never decreases and whose epoch cache ends with that epoch.

use std::collections::BTreeMap;

use highwater_types::{TopicId, TopicIdPartition};

use crate::cluster::replica::Replica;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::run::Run;

/// The observed leader of one epoch.
struct EpochLeader {
    node: u8,
    /// The broker's incarnation. A restarted broker must never lead in the same epoch.
    incarnation: u64,
    high_watermark: u64,
    /// Whether a cut was open at the last check, or has been since.
    may_decrease: bool,
}

/// The leader of every observed epoch, by topic, partition and epoch.
#[derive(Default)]
pub struct Leaders(BTreeMap<(TopicId, u32, u32), EpochLeader>);

impl Leaders {
    /// Lets the high watermarks of a partition that may have lost records decrease once. A sole replica
    /// keeps its epoch when a failed fsync loses some.
    pub fn allow_decrease(&mut self, TopicIdPartition { topic, partition }: TopicIdPartition) {
        let epochs = (topic, partition, 0)..=(topic, partition, u32::MAX);
        (self.0.range_mut(epochs)).for_each(|(_, known)| known.may_decrease = true);
    }

    /// Checks `replica` if it is the leader.
    ///
    /// # Errors
    /// One of the invariants in the module documentation is violated.
    pub fn check(&mut self, run: &Run, replica: &Replica<'_>) -> Result<(), Failure> {
        let Some(led) = &replica.leader else {
            return Ok(());
        };
        let high_watermark = replica.offsets.high_watermark;
        let (node, incarnation) = (replica.node.number(), replica.incarnation);
        if let Some(topic_partition) = replica.topic_partition {
            run.cluster.record_leader(topic_partition, node);
            let mut history = run.history.borrow_mut();
            history.record_epoch_start(topic_partition, replica.epoch.0, led.epoch_start as i64);
            history.record_committed(topic_partition, replica.epoch.0, high_watermark as i64);
        }
        let TopicIdPartition { topic, partition } = replica.key;
        let (name, epoch) = (replica.partition.name(), replica.epoch);
        let known = self
            .0
            .entry((topic, partition, epoch.0))
            .or_insert(EpochLeader {
                node,
                incarnation,
                high_watermark: 0,
                may_decrease: false,
            });
        if (known.node, known.incarnation) != (node, incarnation) {
            let (other, start) = (known.node, known.incarnation);
            return Err(Failure::safety(
                "election safety: a leader epoch has at most one leader, in one incarnation",
                format!(
                    "{name} in epoch {epoch}: broker {other} (incarnation {start}) and \
                     broker {node} (incarnation {incarnation})"
                ),
            )
            .about(replica));
        }
        let is_losing = super::open_cut(run, replica).is_some();
        if high_watermark < known.high_watermark
            && !run
                .exemptions
                .excuses(Exemption::LogRolledBack, is_losing || known.may_decrease)
        {
            let (before, now) = (known.high_watermark, high_watermark);
            return Err(Failure::safety(
                "high watermark monotonicity: it never decreases on a leader within an epoch",
                format!("{name} on broker {node} in epoch {epoch}: {now} after {before}"),
            )
            .about(replica));
        }
        // The loss may show only when the log is reopened, after the fault has ended.
        known.may_decrease = is_losing;
        known.high_watermark = high_watermark;
        let newest = replica.partition.with_log(|log| log.epochs().newest());
        if newest != Some(epoch) && replica.is_online {
            return Err(Failure::safety(
                "epoch cache consistency: a leader's latest cached epoch is its leader epoch",
                format!("{name} on broker {node} leads in epoch {epoch}, cached epoch {newest:?}"),
            )
            .about(replica));
        }
        Ok(())
    }
}

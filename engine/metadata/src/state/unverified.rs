//! Unverified replicas: ISR and ELR members that may have lost fsynced records without knowing it,
//! and so may not lead yet (ADR 17).
//!
//! ```text
//!  verified -- crash, disk error --> unverified -- no leader --> log end offset reported
//!     ^                                  |                                |
//!     +------- catches up, joins ISR ----+                                |
//!     +------- at least as long as `min.insync.replicas` reported logs ---+
//! ```
//! Fewer than `min.insync.replicas` disks are faulty, so one of that many members has all committed
//! records, and so has every member whose log is at least as long.
//!
//! Source: KIP-966, "unclean recovery".

use highwater_types::{BrokerId, LogEndReport, Offset, TopicIdPartition};

use super::{
    BrokerStatus, ElectionContext, MetadataRecord, MetadataState, PartitionState, StatusOf,
};

/// What a member that may not lead yet is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unverified {
    /// It had a crash or a disk error, and has reported nothing since the partition lost its leader.
    AwaitsReport,
    /// It has reported this log end offset, and waits for those of other members.
    Reported(Offset),
    /// It is the only member, and has started with another data directory than the one with the log.
    AwaitsDirectory {
        /// An incarnation that ran on the directory with the log. Only that one may report the log.
        incarnation: u64,
    },
}

impl PartitionState {
    /// Whether `broker` is an ISR or ELR member that may be elected without a comparison of logs.
    #[must_use]
    pub fn is_verified(&self, broker: BrokerId) -> bool {
        self.is_in_isr_or_elr(broker) && !self.unverified.contains_key(&broker)
    }

    /// Whether the controller needs a [`LogEndReport`] from this `incarnation` of `broker`.
    #[must_use]
    pub fn awaits_log_end_of(&self, broker: BrokerId, incarnation: u64) -> bool {
        let awaited = [
            Unverified::AwaitsReport,
            Unverified::AwaitsDirectory { incarnation },
        ];
        self.leader.is_none()
            && self
                .unverified
                .get(&broker)
                .is_some_and(|member| awaited.contains(member))
    }

    /// The unverified members that have reported their log end offsets, with those offsets.
    pub fn reported_log_ends(&self) -> impl Iterator<Item = (BrokerId, Offset)> {
        let members = self.unverified.iter();
        members.filter_map(|(broker, member)| match member {
            Unverified::Reported(end) => Some((*broker, *end)),
            Unverified::AwaitsReport | Unverified::AwaitsDirectory { .. } => None,
        })
    }

    /// The brokers for which an election waits; none if there is a leader. The election may need
    /// only some of them.
    pub fn awaited_brokers(&self) -> impl Iterator<Item = BrokerId> {
        let has_reported =
            |broker| matches!(self.unverified.get(&broker), Some(Unverified::Reported(_)));
        self.isr_and_elr()
            .filter(move |broker| self.leader.is_none() && !has_reported(*broker))
    }

    /// The status of `broker` in an election: an unverified member counts as fenced.
    pub(super) fn candidate_status(&self, status: StatusOf<'_>, broker: BrokerId) -> BrokerStatus {
        if self.unverified.contains_key(&broker) {
            return BrokerStatus::Fenced;
        }
        status(broker)
    }

    /// Verifies the members whose logs are long enough, and discards outdated entries.
    pub(super) fn verify_members(&mut self, min_isr: usize) {
        let mut unverified = std::mem::take(&mut self.unverified);
        let compared_count = self.logs_to_compare(min_isr);
        unverified.retain(|broker, member| {
            let lacks_log = matches!(member, Unverified::AwaitsDirectory { .. });
            (compared_count > 1 || lacks_log) && self.is_in_isr_or_elr(*broker)
        });
        if self.leader.is_some() {
            // With a leader the logs grow, so the reported log end offsets are outdated.
            unverified
                .values_mut()
                .for_each(|member| *member = Unverified::AwaitsReport);
        }
        self.unverified = unverified;
        let mut ends = Vec::from_iter(self.reported_log_ends().map(|(_, end)| end));
        ends.sort_unstable();
        if let Some(sufficient) = ends.get(compared_count.saturating_sub(1)) {
            let is_long_enough = |member: &Unverified| matches!(member, Unverified::Reported(end) if end >= sufficient);
            self.unverified.retain(|_, member| !is_long_enough(member));
        }
    }

    /// The number of members among which at least one has all committed records. There are fewer
    /// members than `min_isr` if faulty ones were removed.
    fn logs_to_compare(&self, min_isr: usize) -> usize {
        min_isr.min(self.isr_and_elr().count())
    }

    /// Prepares an unclean election. If all verified members are fenced, the active member with the
    /// longest reported log becomes the only one.
    pub(super) fn accept_longest_log(&mut self, status: StatusOf<'_>) {
        let is_fenced = |member| self.candidate_status(status, member) == BrokerStatus::Fenced;
        if !self.isr_and_elr().all(is_fenced) {
            return;
        }
        let active = self
            .reported_log_ends()
            .filter(|(member, _)| status(*member).is_active());
        if let Some((longest, _)) = active.max_by_key(|(_, end)| *end) {
            self.in_sync = vec![longest];
            self.eligible.clear();
            self.unverified.clear();
            self.unclean_epoch = self.leader_epoch.next();
        }
    }

    /// Whether no unverified member may be alive.
    pub(super) fn are_unverified_members_fenced(&self, status: StatusOf<'_>) -> bool {
        let mut members = self.unverified.keys();
        members.all(|member| status(*member) == BrokerStatus::Fenced)
    }
}

impl MetadataState {
    /// Returns the records that mark the ISR and ELR replicas of `broker` as unverified after a
    /// crash. The broker must be fenced.
    #[must_use]
    pub fn mark_unverified(
        &self,
        broker: BrokerId,
        context: &ElectionContext<'_>,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for topic in self.topics() {
            let min_isr = (context.topic_config)(topic).min_isr;
            for (state, partition) in topic.partitions.iter().zip(0..) {
                if state.is_in_isr_or_elr(broker) && state.logs_to_compare(min_isr) > 1 {
                    let mut next = state.clone();
                    next.unverified.insert(broker, Unverified::AwaitsReport);
                    if next != *state {
                        records.push(
                            state.change_to(next, TopicIdPartition::new(topic.id, partition)),
                        );
                    }
                }
            }
        }
        records
    }

    /// Returns the record that stores a `report` from an incarnation of a broker, and elects a
    /// leader if that is now possible. `None` if the report is outdated.
    #[must_use]
    pub fn record_log_end(
        &self,
        broker: BrokerId,
        incarnation: u64,
        report: &LogEndReport,
        context: &ElectionContext<'_>,
    ) -> Option<MetadataRecord> {
        let key = TopicIdPartition::new(report.topic, report.partition);
        let (topic, state) = self.topic_and_partition(key)?;
        if self.broker(broker)?.incarnation != incarnation
            || state.leader_epoch != report.leader_epoch
            || !state.awaits_log_end_of(broker, incarnation)
        {
            return None;
        }
        let mut next = state.clone();
        next.unverified
            .insert(broker, Unverified::Reported(report.end));
        let config = (context.topic_config)(topic);
        let elected = next.next_leader_and_isr(context.broker_status, config, None);
        Some(state.change_to(elected.unwrap_or(next), key))
    }
}

#[cfg(test)]
mod tests;

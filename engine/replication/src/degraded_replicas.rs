//! Decides whether a partition's ISR does without its replicas on slow or full disks (ADR 51).

use std::time::Duration;

use highwater_types::BrokerId;

use crate::IsrState;

/// No degraded replica is removed if that would leave new records with a single copy.
const COPIES_MIN: usize = 2;

/// A follower that keeps up can lag by four of its fsyncs, and by more when it rolls a segment.
const LAG_FACTOR: u32 = 6;

/// The replicas of one partition whose disk is slow or full, as its leader treats them.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct DegradedReplicas {
    brokers: Vec<BrokerId>,
    are_needed: bool,
    /// Whether the partition is below `min.insync.replicas` without them.
    are_needed_for_writes: bool,
    /// A lower bound of the controller's `min.insync.replicas`, if that exceeds the leader's.
    controller_min_isr: usize,
}

impl DegradedReplicas {
    /// Decides whether the degraded `brokers` are needed: whether too few other members stay in `isr`.
    pub(crate) fn update(
        &mut self,
        brokers: Vec<BrokerId>,
        isr: &IsrState,
        min_in_sync: usize,
        is_lagging: impl Fn(BrokerId) -> bool,
    ) {
        if !isr.eligible.is_empty() && isr.in_sync.len() >= min_in_sync {
            // Each further removal would stop the partition again.
            self.controller_min_isr = self.controller_min_isr.max(isr.in_sync.len() + 1);
        }
        let healthy = isr
            .in_sync
            .iter()
            .filter(|id| !brokers.contains(id) && !is_lagging(**id));
        let healthy = healthy.count();
        self.are_needed_for_writes = healthy < min_in_sync.max(self.controller_min_isr);
        self.are_needed = self.are_needed_for_writes || healthy < COPIES_MIN;
        self.brokers = brokers;
    }

    /// Whether `broker` is degraded, and belongs in the ISR nevertheless.
    pub(crate) fn is_needed(&self, broker: BrokerId) -> bool {
        self.are_needed && self.brokers.contains(&broker)
    }

    /// The lag at which `broker` leaves the ISR, given `replica.lag.time.max.ms`. Slow
    /// acknowledgements are better than none.
    pub(crate) fn lag_max(&self, broker: BrokerId, configured: Duration) -> Duration {
        if self.are_needed_for_writes && self.brokers.contains(&broker) {
            configured.saturating_mul(LAG_FACTOR)
        } else {
            configured
        }
    }

    /// Whether `broker` is degraded, and the ISR does without it.
    pub(crate) fn is_excluded(&self, broker: BrokerId) -> bool {
        !self.are_needed && self.brokers.contains(&broker)
    }
}

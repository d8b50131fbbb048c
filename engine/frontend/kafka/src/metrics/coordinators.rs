//! Snapshots of the groups and transactions that this broker coordinates.

use highwater_coordinator::groups::GroupSample;
use highwater_coordinator::transactions::{Outcomes, TransactionCoordinator, TransactionState};

use crate::KafkaFrontend;

/// The transactions that one broker coordinates.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionTotals {
    /// The transactional ids that are known.
    pub id_count: usize,
    /// The transactions that are open, or whose markers are being written.
    pub open_count: usize,
    /// When the oldest of these began, in wall-clock ms.
    pub oldest_started_ms: Option<i64>,
    /// The transactions that were decided since the broker started.
    pub outcomes: Outcomes,
}

impl TransactionTotals {
    fn add(&mut self, coordinator: &TransactionCoordinator) {
        use TransactionState::{Ongoing, PrepareAbort, PrepareCommit};
        for (_, it) in coordinator.iter() {
            self.id_count += 1;
            if matches!(it.state, Ongoing | PrepareCommit | PrepareAbort) {
                self.open_count += 1;
                let oldest = self.oldest_started_ms.get_or_insert(it.started_ms);
                *oldest = it.started_ms.min(*oldest);
            }
        }
    }
}

impl KafkaFrontend {
    /// The groups of the coordinators that are loaded on this broker.
    pub fn group_samples(&self) -> Vec<GroupSample> {
        let mut groups = Vec::new();
        self.groups.read_loaded(|it| groups.extend(it.samples()));
        groups
    }

    /// The transactions of the coordinators that are loaded on this broker.
    pub fn transaction_totals(&self) -> TransactionTotals {
        let mut totals = TransactionTotals {
            outcomes: *self.transactions.service().outcomes(),
            ..TransactionTotals::default()
        };
        self.transactions.read_loaded(|it| totals.add(it));
        totals
    }
}

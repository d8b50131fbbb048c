//! Names the brokers that have reported a slow disk (ADR 51).

use highwater_metadata::MetadataState;
use highwater_types::{BrokerId, DiskProblem};

use super::{Report, Status};

/// The unfenced brokers whose disk is slow.
#[derive(Default)]
pub(super) struct SlowDisks(Vec<BrokerId>);

impl SlowDisks {
    pub(super) fn of(state: &MetadataState) -> Self {
        let mut brokers = state.broker_ids();
        brokers.retain(|id| {
            state.is_unfenced(*id) && state.disk_problem(*id) == Some(DiskProblem::Slow)
        });
        Self(brokers)
    }

    pub(super) fn assess(&self, report: &mut Report) {
        for id in &self.0 {
            let message = format!(
                "The disk of broker {id} is far slower than those of the other brokers, so it leads \
                 and stays in an ISR only where it is needed. Check whether the disk is saturated \
                 or failing."
            );
            report
                .add(Status::Degraded, "slow_disk", message)
                .set_brokers(&[*id]);
        }
    }
}

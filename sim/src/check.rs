//! The checkers: they compare what the clients were told with what is there at the end.
//!
//! A checker draws no randomness and changes nothing. Each has its own file.

mod availability;
mod commits;
mod consumed;
mod durable;
mod fenced;
mod groups;
mod invented;
mod offsets;
mod producers;
mod starts;
mod topics;

use crate::history::{Failure, History, Place};
use crate::plan::{Durability, Plan};
use crate::workload::{Finals, may_lose};

/// The input of every checker.
pub struct Evidence<'a> {
    /// The run's plan.
    pub plan: &'a Plan,
    /// What the clients did and learned.
    pub history: &'a History,
    /// What is there at the end.
    pub finals: &'a Finals,
}

/// Every broken property, in the order of the checkers.
pub fn all(evidence: &Evidence<'_>) -> Vec<Failure> {
    [
        offsets::check,
        durable::check,
        invented::check,
        producers::check,
        starts::check,
        availability::check,
        consumed::check,
        fenced::check,
        commits::check,
        groups::check,
        topics::check,
    ]
    .iter()
    .filter_map(|check| check(evidence).err())
    .collect()
}

impl Evidence<'_> {
    /// Whether a fault may have taken records that `place` acknowledged: then a loss is no bug.
    fn may_lose(&self, place: Place) -> bool {
        may_lose(self.plan, self.history, place)
    }

    /// Whether `place` may have lost acknowledged records and the loss was reported: by metadata,
    /// or by a disk whose syncs failed. Where there is only one replica no report is required.
    fn is_lost_as_told(&self, place: Place) -> bool {
        let topic = &self.plan.topics[usize::from(place.topic)];
        let is_told =
            self.plan.brokers == 1 || topic.replicas == 1 || !self.history.failed_syncs.is_empty();
        self.may_lose(place) && (is_told || self.history.declared.contains(&place))
    }

    /// Whether everything that `place` showed to clients must still be there, unchanged.
    fn is_durable(&self, place: Place) -> bool {
        let topic = &self.plan.topics[usize::from(place.topic)];
        let is_kept = topic.durability == Durability::Fsync || self.plan.brokers > 1;
        is_kept && !self.may_lose(place)
    }
}

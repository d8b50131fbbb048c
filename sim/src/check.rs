//! End-of-run checkers, which compare the client history with the final state of the cluster.
//!
//! A checker draws no random numbers and has no side effects. Each has its own file.

mod availability;
mod commits;
mod consumed;
mod durable;
mod fenced;
mod groups;
mod invented;
pub mod keyed;
pub mod mqtt;
mod offsets;
mod producers;
mod starts;
mod topics;

use crate::exemption::Exemptions;
use crate::history::{Failure, History, TopicPartition};
use crate::plan::{Durability, Plan};
use crate::workload::{FinalState, may_lose};

/// The input of every checker.
pub struct CheckInput<'a> {
    /// The plan of the run.
    pub plan: &'a Plan,
    /// The requests and responses that the clients recorded.
    pub history: &'a History,
    /// The final state, as read back by new clients.
    pub final_state: &'a FinalState,
    /// Counts the exemptions that the checkers use.
    pub exemptions: &'a Exemptions,
}

/// Runs all checkers and returns the violations, in checker order.
pub fn all(evidence: &CheckInput<'_>) -> Vec<Failure> {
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
        mqtt::check,
        keyed::check,
    ]
    .iter()
    .filter_map(|check| check(evidence).err())
    .collect()
}

impl CheckInput<'_> {
    /// Whether a fault may legitimately have lost acknowledged records of `place`.
    fn may_lose(&self, place: TopicPartition) -> bool {
        may_lose(self.plan, self.history, place)
    }

    /// Whether `place` may have lost acknowledged records and the loss was reported, either in the
    /// metadata or by a failed fsync. No report is required if there is only one replica.
    fn is_loss_reported(&self, place: TopicPartition) -> bool {
        let topic = self.plan.topic(place);
        let is_told =
            self.plan.brokers == 1 || topic.replicas == 1 || !self.history.failed_syncs.is_empty();
        self.may_lose(place) && (is_told || self.history.declared_unclean.contains(&place))
    }

    /// Whether every record of `place` that was visible to clients must still exist, unchanged.
    fn is_durable(&self, place: TopicPartition) -> bool {
        let topic = self.plan.topic(place);
        let is_kept = topic.durability == Durability::Fsync || self.plan.brokers > 1;
        is_kept && !self.may_lose(place)
    }
}

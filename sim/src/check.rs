//! End-of-run checkers, which compare the client history with the final state of the cluster.
//!
//! A checker draws no random numbers and has no side effects. Each has its own file.

use crate::exemption::{Exemption, Exemptions};
use crate::groups::check::{commits, groups};
use crate::history::{Failure, History, SentRecord, TopicPartition};
use crate::log::check::{
    availability, clients, consumed, durable, fenced, invented, offsets, producers, starts, topics,
};
use crate::plan::Plan;
use crate::workload::FinalState;
use crate::{keyed, mqtt};

pub use crate::log::check::judged::Judged;

/// The input of every checker.
pub struct CheckInput<'a> {
    /// The plan of the run.
    pub plan: &'a Plan,
    /// The requests and responses that the clients recorded.
    pub history: &'a History,
    /// The final state, as read back by new clients.
    pub final_state: &'a FinalState,
    /// Whether an fsync has failed on any broker.
    pub has_failed_syncs: bool,
    /// Counts the exemptions that the checkers use.
    pub exemptions: &'a Exemptions,
}

/// Runs all checkers and returns the violations, in checker order.
pub fn all(evidence: &CheckInput<'_>) -> Vec<Failure> {
    [
        offsets::check,
        durable::check,
        clients::check,
        invented::check,
        producers::check,
        starts::check,
        availability::check,
        consumed::check,
        fenced::check,
        commits::check,
        groups::check,
        topics::check,
        mqtt::check::check,
        keyed::check::check,
    ]
    .iter()
    .filter_map(|check| check(evidence).err())
    .collect()
}

impl CheckInput<'_> {
    /// Whether a fault may legitimately have lost acknowledged records of `place`.
    pub(crate) fn may_lose(&self, place: TopicPartition) -> bool {
        self.history.losses.any(place)
    }

    /// Whether `place` may have lost acknowledged records and the loss was reported, either in the
    /// metadata or by a failed fsync. No report is required if there is only one replica.
    pub(crate) fn is_loss_reported(&self, place: TopicPartition) -> bool {
        let topic = self.plan.topic(place);
        let is_told = self.plan.brokers == 1 || topic.replicas == 1 || self.has_failed_syncs;
        self.may_lose(place) && (is_told || self.history.declared_unclean.contains_key(&place))
    }

    /// Why `record` of `place` may legitimately be lost or stored at another offset, if it may.
    pub(crate) fn loss_exemption(
        &self,
        place: TopicPartition,
        record: &SentRecord,
    ) -> Option<Exemption> {
        let losses = &self.history.losses;
        losses.of_record(place, record.offset, record.timestamp)
    }

    /// Why whatever was at `offset` of `place` may legitimately have been lost, if it may.
    pub(crate) fn offset_exemption(&self, place: TopicPartition, offset: i64) -> Option<Exemption> {
        self.history.losses.of_record(place, Some(offset), 0)
    }

    /// Whether there is an `exemption`. If so, counts its use.
    pub(crate) fn excuses(&self, exemption: Option<Exemption>) -> bool {
        exemption.is_some_and(|exemption| self.exemptions.excuses(exemption, true))
    }
}

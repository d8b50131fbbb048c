//! The checkers of the keyed workload: transactions, `read_committed` and compaction.
//!
//! They need no copy of the logs. A producer commits only after all its records are acknowledged,
//! so the history has the offset of every committed record, also after compaction has removed it.

mod fencing;
mod fetches;
mod newest;
mod offsets;
mod order;
pub mod subscribers;

use std::collections::BTreeMap;

use super::history::{KeyedHistory, TransactionState};
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::run::CheckInput;

/// Runs all checkers of the keyed workload and returns the first violation.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    let is_skipped = |place| {
        let is_skipped = !is_judged(evidence, place);
        (evidence.exemptions).excuses(Exemption::LossyPartitionSkipped, is_skipped)
    };
    let places: Vec<TopicPartition> = evidence
        .plan
        .keyed_partitions()
        .filter(|one| !is_skipped(*one))
        .collect();
    if places.is_empty() {
        return Ok(());
    }
    let history = evidence.history.keyed();
    let committed = Committed::of(history);
    for place in places {
        order::check(history, place)?;
        fetches::check(evidence.plan, &committed, place)?;
        newest::check(evidence, &committed, place)?;
        subscribers::check(&committed, place)?;
    }
    fencing::check(&committed)?;
    offsets::check(&committed, evidence.history.of())
}

/// Whether the checkers apply to `place`: neither it may have lost records, nor the first topic,
/// which shows the outcomes of the transactions.
pub(crate) fn is_judged(evidence: &CheckInput<'_>, place: TopicPartition) -> bool {
    let first = evidence.plan.keyed_topics.iter().take(1);
    let first = first.flat_map(|(index, topic)| topic.partitions_of(*index));
    !first.chain([place]).any(|one| evidence.may_lose(one))
}

/// The committed transactions and records of a history.
pub(crate) struct Committed<'a> {
    history: &'a KeyedHistory,
    /// Whether each transaction is committed.
    transactions: Vec<bool>,
    /// The index of each committed record, by partition and offset.
    pub(crate) records: BTreeMap<(TopicPartition, i64), usize>,
    /// The offset and index of the committed records of each key, in offset order.
    pub(crate) keys: BTreeMap<(TopicPartition, &'a str), Vec<(i64, usize)>>,
}

impl<'a> Committed<'a> {
    /// A transaction whose producer did not learn the outcome counts as committed if any consumer
    /// got any of its records.
    pub(crate) fn of(history: &'a KeyedHistory) -> Self {
        let states = history.transactions.iter().map(|one| one.state);
        let mut transactions: Vec<bool> = states
            .map(|state| state == TransactionState::Committed)
            .collect();
        let fetched = history.fetches.iter().flat_map(|fetch| &fetch.records);
        let published = history.subscriptions.iter().flat_map(|one| &one.records);
        for index in fetched.map(|(_, index)| index).chain(published) {
            if let Some(number) = history.records[*index].transaction {
                transactions[number] |= history.may_be_committed(*index);
            }
        }
        let mut records = BTreeMap::new();
        for (index, record) in history.records.iter().enumerate() {
            let is_committed = record.transaction.is_none_or(|number| transactions[number]);
            if let Some(offset) = record.offset.filter(|_| is_committed) {
                records.insert((record.place, offset), index);
            }
        }
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for ((place, offset), index) in &records {
            let key = (*place, history.records[*index].key.as_str());
            keys.entry(key).or_default().push((*offset, *index));
        }
        Self {
            history,
            transactions,
            records,
            keys,
        }
    }

    /// The offset and index of the committed records of `place` in `from..end`.
    pub(crate) fn between(
        &self,
        place: TopicPartition,
        from: i64,
        end: i64,
    ) -> impl Iterator<Item = (i64, usize)> {
        let records = self.records.range((place, from)..(place, end));
        records.map(|((_, offset), index)| (*offset, *index))
    }
}

#[cfg(test)]
mod tests;

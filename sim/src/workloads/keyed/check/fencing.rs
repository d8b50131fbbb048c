//! Zombie fencing: once InitProducerId has granted an epoch, no other instance holds that epoch and
//! no transaction of an earlier epoch can be committed.

use std::collections::BTreeMap;

use highwater_timeline::Actor;

use super::Committed;
use crate::history::Failure;
use crate::workloads::keyed::plan::TRANSACTIONAL_IDS;

/// Checks the granted epochs against each other and against the committed transactions.
pub fn check(committed: &Committed<'_>) -> Result<(), Failure> {
    let history = committed.history;
    let mut holders = BTreeMap::new();
    for grant in &history.grants {
        let first = holders.entry(grant.producer).or_insert(grant);
        if first.writer != grant.writer {
            return Err(Failure::safety(
                "epoch uniqueness: two instances never get the same producer id and epoch",
                format!("{first} and {grant}"),
            )
            .since(grant.at));
        }
    }
    let transactions = history.transactions.iter().enumerate();
    for (_, transaction) in transactions.filter(|(number, _)| committed.transactions[*number]) {
        let (id, epoch) = transaction.producer;
        let mut later = holders.range((id, epoch + 1)..(id + 1, 0));
        let fence = later.find(|(_, grant)| Some(grant.at) < transaction.commit_sent);
        if let Some((_, grant)) = fence {
            return Err(Failure::safety(
                "zombie fencing: a producer cannot commit after a later epoch was granted",
                format!("{transaction} ended after {grant}"),
            )
            .about(Actor::Transaction(
                TRANSACTIONAL_IDS[transaction.id].0.to_owned(),
            ))
            .since(grant.at));
        }
    }
    Ok(())
}

//! Exactly-once processing: the committed transactions of an application consume each input offset
//! once, and its group's offset is that of the last one.
//!
//! After an abort or a restart, an application resumes at its group's offset. A gap therefore means
//! that an offset was committed without its transaction, and an overlap means the reverse.

use std::collections::BTreeMap;

use highwater_timeline::Actor;

use super::Committed;
use crate::history::Failure;
use crate::workloads::keyed::clients::KeyedFinals;
use crate::workloads::keyed::plan::TRANSACTIONAL_IDS;

const PROPERTY: &str =
    "exactly-once: a group's offset is committed if and only if its transaction is";

/// Checks the consumed ranges and the final offset of every transactional id.
pub fn check(committed: &Committed<'_>, finals: &KeyedFinals) -> Result<(), Failure> {
    let mut ends = BTreeMap::new();
    for (number, transaction) in committed.history.transactions.iter().enumerate() {
        let Some(input) = transaction.input.as_ref() else {
            continue;
        };
        if !committed.transactions[number] {
            continue;
        }
        let expected = ends.insert(transaction.id, input.end).unwrap_or(0);
        if input.start != expected {
            let what = format!(
                "{transaction} consumed from offset {}, but the previous one committed offset {expected}",
                input.start
            );
            return Err(Failure::safety(PROPERTY, what)
                .about(Actor::Transaction(
                    TRANSACTIONAL_IDS[transaction.id].0.to_owned(),
                ))
                .about(Actor::Group(TRANSACTIONAL_IDS[transaction.id].1.to_owned()))
                .since(transaction.commit_sent.unwrap_or_default()));
        }
    }
    for (id, offset) in &finals.offsets {
        let expected = ends.get(id).copied().unwrap_or(-1);
        if *offset != expected {
            let what = format!("transactional id {id} ends at {offset}, expected {expected}");
            return Err(Failure::safety(PROPERTY, what)
                .about(Actor::Transaction(TRANSACTIONAL_IDS[*id].0.to_owned()))
                .about(Actor::Group(TRANSACTIONAL_IDS[*id].1.to_owned())));
        }
    }
    Ok(())
}

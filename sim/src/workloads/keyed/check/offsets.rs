//! Exactly-once processing: the committed transactions of an application consume each input offset
//! once, and its group's offset is that of the last one.
//!
//! After an abort or a restart, an application resumes at its group's offset. A gap therefore means
//! that an offset was committed without its transaction, and an overlap means the reverse.

use highwater_timeline::Actor;
use highwater_timeline::text::joined;

use super::Committed;
use crate::history::Failure;
use crate::workloads::keyed::clients::KeyedFinals;
use crate::workloads::keyed::plan::TRANSACTIONAL_IDS;

const PROPERTY: &str =
    "exactly-once: a group's offset is committed if and only if its transaction is";

/// Checks the consumed ranges and the final offset of every transactional id.
pub fn check(committed: &Committed<'_>, finals: &KeyedFinals) -> Result<(), Failure> {
    // The offsets that each group may have: several after an undecided transaction, -1 for none.
    let mut ends = TRANSACTIONAL_IDS.map(|_| vec![-1]);
    for (number, transaction) in committed.history.transactions.iter().enumerate() {
        let Some(input) = transaction.input.as_ref() else {
            continue;
        };
        if !committed.transactions[number] {
            if committed
                .exemptions
                .accepts(committed.undecided.get(&number).copied())
            {
                ends[transaction.id].push(input.end);
            }
            continue;
        }
        let expected = std::mem::replace(&mut ends[transaction.id], vec![input.end]);
        if expected.iter().all(|end| input.start != (*end).max(0)) {
            let expected = joined(&expected);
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
        if !ends[*id].contains(offset) {
            let expected = joined(&ends[*id]);
            let what = format!("transactional id {id} ends at {offset}, expected {expected}");
            return Err(Failure::safety(PROPERTY, what)
                .about(Actor::Transaction(TRANSACTIONAL_IDS[*id].0.to_owned()))
                .about(Actor::Group(TRANSACTIONAL_IDS[*id].1.to_owned())));
        }
    }
    Ok(())
}

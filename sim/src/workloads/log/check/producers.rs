//! No duplicates and producer ordering: each record is stored once, and an idempotent producer's
//! records are stored in send order.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Failure, SentRecord};
use crate::run::CheckInput;

/// Checks the order of each producer's records in each final log.
///
/// The simulator's non-idempotent producers never retry, so their records must also be unique, but
/// may be in any order.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    for (place, log) in &evidence.final_state.logs {
        let sent = evidence
            .history
            .sent
            .get(place)
            .map_or(&[][..], Vec::as_slice);
        let by_id: BTreeMap<&[u8], &SentRecord> =
            sent.iter().map(|record| (record.id(), record)).collect();
        let given_up = sent.iter().filter(|record| record.abandoned);
        let given_up: BTreeSet<(u16, u64)> = given_up
            .map(|record| (record.producer, record.number))
            .collect();
        let mut seen: BTreeMap<(u16, u64), i64> = BTreeMap::new();
        let mut last: BTreeMap<u16, u64> = BTreeMap::new();
        for read in &log.records {
            let Some(sent) = by_id.get(read.id()) else {
                continue;
            };
            let SentRecord {
                producer, number, ..
            } = **sent;
            if let Some(first) = seen.insert((producer, number), read.offset) {
                return Err(Failure::safety(
                    "no duplicates: a record sent once, or idempotently, is stored once",
                    format!(
                        "{place}: record {number} of producer {producer} is at {first} and {}",
                        read.offset
                    ),
                )
                .about(place.at(read.offset).value(read.id())));
            }
            if !sent.idempotent {
                continue;
            }
            let mut due = match last.get(&producer) {
                Some(last) => last + 1,
                // The producer's earlier records may have been deleted.
                None if log.log_start > 0 => number,
                None => 0,
            };
            while due < number && given_up.contains(&(producer, due)) {
                due += 1;
            }
            if number != due && !evidence.excuses(evidence.offset_exemption(*place, read.offset)) {
                return Err(Failure::safety(
                    "producer ordering: idempotent writes are stored in send order, without gaps",
                    format!(
                        "{place} offset {}: record {number} of producer {producer}, expected {due}",
                        read.offset
                    ),
                )
                .about(place.at(read.offset).value(read.id())));
            }
            last.insert(producer, number);
        }
    }
    Ok(())
}

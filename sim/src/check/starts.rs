//! Log start offset bounds: it is at least what DeleteRecords returned, and at most what
//! DeleteRecords requests and retention allow.

use super::CheckInput;
use crate::history::{Failure, Outcome};

/// Maximum skew of a broker's wall clock ahead of the clients' clock, in milliseconds.
const CLOCK_SKEW_MS_MAX: i64 = 1_500;

/// Checks every partition's final log start offset.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    for (place, log) in &evidence.final_state.logs {
        let topic = evidence.plan.topic(*place);
        let start = log.log_start;
        let reported = evidence
            .history
            .acked_log_starts
            .get(place)
            .copied()
            .unwrap_or(0);
        if evidence.is_durable(*place) && start < reported {
            return Err(Failure::safety(
                "DeleteRecords durability: deleted records never reappear",
                format!("{place}: log start offset {start}, DeleteRecords returned {reported}"),
            ));
        }
        let requested = evidence.history.start_max(*place);
        if start <= requested || topic.retention_bytes.is_some() {
            continue;
        }
        let Some(retention_ms) = topic.retention_ms else {
            return Err(Failure::safety(
                "no early deletion: DeleteRecords deletes only the requested records",
                format!("{place}: log start offset {start}, deletion requested up to {requested}"),
            ));
        };
        let sent = evidence.history.sent.get(place).into_iter().flatten();
        let young = 1_767_225_600_000 + evidence.final_state.read_at_ms - retention_ms as i64
            + CLOCK_SKEW_MS_MAX;
        // An acks=1 record may be lost in a failover, and its offset reused by another record.
        let is_alone = evidence.plan.brokers == 1;
        let mut missed = sent.filter(|sent| {
            (sent.acks_all || is_alone)
                && sent.outcome != Outcome::Unknown
                && sent.timestamp > young
                && sent
                    .offset
                    .is_some_and(|offset| offset >= requested && offset < start)
        });
        if let Some(missed) = missed.next() {
            return Err(Failure::safety(
                "retention: no record is deleted before retention.ms has passed",
                format!(
                    "{place}: log start offset {start}, offset {:?} with timestamp {} was deleted",
                    missed.offset, missed.timestamp
                ),
            ));
        }
    }
    Ok(())
}

//! Read stability: every record that a consumer read during the run is in the final log, unchanged.

use super::CheckInput;
use crate::history::Failure;

/// Checks every consumed record, except in partitions that may legitimately have lost data.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    for (place, reads) in &evidence.history.read {
        if !evidence.is_durable(*place) {
            continue;
        }
        let log = &evidence.final_state.logs[place];
        for (offset, read) in reads.range(log.log_start..) {
            let at = log
                .records
                .binary_search_by_key(offset, |record| record.offset);
            let last = at.ok().map(|at| &log.records[at]);
            if last != Some(read) {
                return Err(Failure::safety(
                    "read stability: a consumed record is never lost or changed",
                    format!("{place}: {read:?} became {last:?}"),
                ));
            }
        }
    }
    Ok(())
}

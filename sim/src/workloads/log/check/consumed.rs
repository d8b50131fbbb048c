//! Read stability: every record that a consumer read during the run is in the final log, unchanged.

use highwater_timeline::text::joined;

use crate::history::{Failure, MQTT_TOPIC};
use crate::run::CheckInput;

/// Checks every consumed record, except those that may legitimately be lost.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    for (place, reads) in &evidence.history.read {
        let log = &evidence.final_state.logs[place];
        for (offset, read) in reads.range(log.log_start..) {
            let at = log
                .records
                .binary_search_by_key(offset, |record| record.offset);
            let last = at.ok().map(|at| &log.records[at]);
            // The timestamp of an MQTT message is from a broker's clock, which may be wrong.
            let created = match place.topic {
                MQTT_TOPIC => 0,
                _ => read.timestamp,
            };
            let exemption = || (evidence.history.losses).of_record(*place, Some(*offset), created);
            if last != Some(read) && !evidence.excuses(exemption()) {
                return Err(Failure::safety(
                    "read stability: a consumed record is never lost or changed",
                    format!(
                        "{place}: a consumer read {read}, but the log now has {}",
                        joined(last)
                    ),
                )
                .about(place.at(*offset)));
            }
        }
    }
    Ok(())
}

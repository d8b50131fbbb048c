//! Offset contiguity: offsets are unique and contiguous from the log start offset to the high
//! watermark.

use crate::check::CheckInput;
use crate::history::Failure;

/// Checks every partition's final log.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    for (place, log) in &evidence.final_state.logs {
        for (due, record) in (log.log_start..).zip(&log.records) {
            if record.offset != due {
                return Err(Failure::safety(
                    "offset contiguity: a partition's offsets have no gaps or duplicates",
                    format!("{place}: found offset {}, expected {due}", record.offset),
                ));
            }
        }
        let end = log.log_start + log.records.len() as i64;
        if end != log.high_watermark {
            return Err(Failure::safety(
                "readability: every offset below the high watermark can be fetched",
                format!(
                    "{place}: records end at {end}, high watermark {}",
                    log.high_watermark
                ),
            ));
        }
    }
    Ok(())
}

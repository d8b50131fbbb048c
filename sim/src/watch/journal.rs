//! Journal integrity: crashes and I/O errors never make a replay incomplete.
//!
//! A broker that reports a loss leaves the ISR, so in a cluster no other check would notice one.

use highwater_timeline::Actor;

use crate::history::Failure;
use crate::run::Run;

/// Checks a run in which no fault corrupts or removes durable data.
///
/// # Errors
/// A broker has found commits or their segments missing.
pub fn check(run: &Run) -> Result<(), Failure> {
    let mut events = ["journal.corrupt", "journal.entries-lost"].into_iter();
    let found = events.find(|event| run.marks.count(event) > 0);
    found.map_or(Ok(()), |event| {
        let property = "journal integrity: only a storage fault makes a replay incomplete";
        Err(Failure::safety(property, format!("the event {event}")).about(Actor::Journal))
    })
}

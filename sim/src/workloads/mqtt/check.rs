//! The MQTT checkers. They compare what the clients saw with everything that was committed in
//! `mqtt.messages`, which `mqtt/watch.rs` records.

pub(super) mod bridge;
mod cross_protocol;
mod delivery;
pub mod expiry;
mod order;
pub mod presence;
pub mod presence_records;
mod replay;
mod resends;
mod retained;
mod shared;
pub(crate) mod stored;
pub mod takeover;
pub mod wills;

use std::time::Duration;

use crate::history::{Failure, History, TopicPartition};
use crate::run::{CheckInput, Run};

/// Runs all MQTT checkers and returns the first violation.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    let history = evidence.history;
    stored::check(evidence)?;
    cross_protocol::check(evidence)?;
    bridge::check(evidence)?;
    for session in &history.mqtt().sessions {
        resends::check_not_replaced(history, session)?;
        if session.has_replay() {
            replay::check(history, evidence.exemptions, session)?;
            continue;
        }
        // A lost message is not resent.
        if is_all_exact(history) {
            resends::check(history, evidence.exemptions, session)?;
            order::check(history.mqtt(), session)?;
        }
        let first_live = delivery::check(history, session)?;
        retained::check(history, evidence.exemptions, session, &first_live)?;
    }
    shared::check(history, evidence.exemptions)?;
    for connection in 0..history.mqtt().connections.len() {
        takeover::check(history, evidence.exemptions, connection)?;
        wills::check(evidence, connection)?;
    }
    Ok(())
}

/// Checks that every connected session and shared subscription group has received all that it
/// must. Of a partition that may have lost records, that is what was sent after `since`.
///
/// # Errors
/// A liveness failure that names the first missing message, or a violation in the deliveries.
pub fn check_caught_up(run: &Run, since: Duration) -> Result<(), Failure> {
    let history = run.history.borrow();
    // A duplicate would otherwise be reported as a wrong delivery.
    stored::check_unique(&history)?;
    bridge::check_caught_up(run, since)?;
    for session in &history.mqtt().sessions {
        if history.mqtt().connections[session.last_connection()]
            .end
            .is_none()
        {
            delivery::check_caught_up(run, session, since)?;
            if is_all_exact(&history) {
                resends::check_completed(&history, session)?;
            }
        }
    }
    shared::check_caught_up(&history)
}

fn is_all_exact(history: &History) -> bool {
    history
        .mqtt()
        .logs
        .keys()
        .all(|place| is_exact(history, *place))
}

/// Whether the recorded log of `place` is all that was ever committed in it, and no fault may
/// legitimately have lost any of that.
fn is_exact(history: &History, place: TopicPartition) -> bool {
    let logs = &history.mqtt().logs;
    let is_whole = |place: &TopicPartition| {
        !history.losses.any(*place) && logs.get(place).is_none_or(|log| !log.has_gap)
    };
    // With routing changes, a message that was not recorded may have been in any partition.
    is_whole(&place) && (!history.mqtt().has_routing_changes || logs.keys().all(is_whole))
}

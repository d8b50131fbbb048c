//! The MQTT checkers. They compare what the clients saw with everything that was committed in
//! `mqtt.messages`, which `watch/mqtt_log.rs` records.

mod cross_protocol;
pub mod delivery;
mod retained;
pub(super) mod stored;
pub mod takeover;
pub mod wills;

use super::CheckInput;
use crate::history::{Failure, History, TopicPartition};

/// Runs all MQTT checkers and returns the first violation.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    let history = evidence.history;
    stored::check(evidence)?;
    cross_protocol::check(evidence)?;
    for connection in 0..history.mqtt.connections.len() {
        let first_live = delivery::check(history, connection)?;
        retained::check(history, connection, &first_live)?;
        takeover::check(history, evidence.exemptions, connection)?;
        wills::check(history, evidence.exemptions, connection)?;
    }
    Ok(())
}

/// Whether the recorded log of `place` is all that was ever committed in it, and no fault may
/// legitimately have lost any of that.
fn is_exact(history: &History, place: TopicPartition) -> bool {
    let log = history.mqtt.logs.get(&place);
    !history.losses.any(place) && log.is_none_or(|log| !log.has_gap)
}

//! The MQTT checkers. They compare what the clients saw with everything that was committed in
//! `mqtt.messages`, which `mqtt/watch.rs` records.

pub(super) mod bridge;
mod cross_protocol;
mod delivery;
pub mod expiry;
mod order;
pub mod presence_records;
pub(super) mod replay;
mod retained;
pub mod session;
mod shared;
mod stored;
pub mod takeover;
pub mod wills;

use std::time::Duration;

use highwater_protocol_mqtt::QoS;

use self::session::Model;
use crate::exemption::{Exemption, Exemptions};
use crate::history::Failure;
use crate::run::{CheckInput, Judged, Run};

/// Runs all MQTT checkers and returns the first violation.
pub fn check(evidence: &CheckInput<'_>) -> Result<Judged, Failure> {
    let history = evidence.history;
    stored::check(evidence)?;
    cross_protocol::check(evidence)?;
    bridge::check(evidence)?;
    for session in &history.mqtt().sessions {
        Model::follow(history.mqtt(), evidence.exemptions, session)?;
        if session.has_replay() {
            replay::check(history, evidence.exemptions, session)?;
            continue;
        }
        order::check(history.mqtt(), session)?;
        let first_live = delivery::check(history, evidence.exemptions, session)?;
        retained::check(history, evidence.exemptions, session, &first_live)?;
    }
    shared::check(history, evidence.exemptions)?;
    for connection in 0..history.mqtt().connections.len() {
        takeover::check(history, evidence.exemptions, connection)?;
        wills::check(evidence, connection)?;
    }
    Ok(count(evidence))
}

/// Counts what the checkers have judged, and the exemptions for what they have left out.
fn count(evidence: &CheckInput<'_>) -> Judged {
    let (mqtt, exemptions) = (evidence.history.mqtt(), evidence.exemptions);
    let mut counts = Judged::default();
    for message in &mqtt.messages {
        let is_lost = mqtt.excuses_loss(message, exemptions);
        if message.is_acked {
            counts.mqtt_messages.count(!is_lost);
        }
    }
    for delivery in mqtt.sessions.iter().flat_map(|it| &it.deliveries) {
        let message = &mqtt.messages[delivery.message];
        let may_repeat = delivery.qos == QoS::AtLeastOnce
            && (mqtt.may_be_unsaved(delivery.arrival())
                || delivery.is_shared && shared::may_repeat(mqtt, delivery, Duration::MAX));
        counts
            .mqtt_deliveries
            .count(mqtt.is_exact(message) && !may_repeat);
    }
    for connection in mqtt.connections.iter().filter(|it| it.end.is_some()) {
        // The deadlines of its will and its session are unknown.
        let has_timers = connection.will.is_some() || !connection.expiry.is_zero();
        exemptions.excuses(
            Exemption::SessionBrokerFault,
            has_timers && mqtt.closed_by(connection).is_none(),
        );
    }
    counts
}

/// Checks that every connected session and shared subscription group has received all that it
/// must. At offsets that may have been lost, that is what was sent after `since`.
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
            // Only the final check counts exemptions.
            Model::follow(history.mqtt(), &Exemptions::default(), session)?.check_completed()?;
        }
    }
    shared::check_caught_up(&history)
}

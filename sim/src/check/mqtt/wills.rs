//! Will rules: a will is published when its connection ends, unless it ends with a normal
//! DISCONNECT. `stored.rs` checks that it is stored once, after the connection's other messages.

use std::time::Duration;

use highwater_protocol_mqtt::ReasonCode;

use super::{is_exact, takeover};
use crate::exemption::{Exemption, Exemptions};
use crate::history::mqtt::End;
use crate::history::{Failure, History, RECOVERY_TIME};
use crate::workload::Workload;

/// The marks of the two cases in which a running broker gives up wills: its lease has been expired
/// for long, or a partition has been unavailable for long.
const GIVES_UP: [&str; 2] = ["mqtt.isolated", "writer.failed"];

/// How long a will may take to commit while there is no fault.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(1);

/// Checks when the will of connection `index` was published, if at all.
pub fn check(history: &History, exemptions: &Exemptions, index: usize) -> Result<(), Failure> {
    let connection = &history.mqtt.connections[index];
    let Some(will) = connection.will.map(|will| &history.mqtt.messages[will]) else {
        return Ok(());
    };
    let published = will.committed.map(|(_, seen)| seen);
    let fail = |property| {
        Err(Failure::safety(
            property,
            format!("{will} at {published:?}"),
        ))
    };
    if published.is_some_and(|published| published < connection.served) {
        return fail("no early will: a will is not published while its connection is served");
    }
    if published.is_some_and(|published| is_late(history, exemptions, index, published))
        && is_exact(history, will.place)
    {
        return fail("will before takeover: the old will is committed before the new CONNACK");
    }
    let Some((end, ended)) = connection.end else {
        return Ok(());
    };
    // A takeover can overtake the DISCONNECT.
    let is_undisturbed = takeover::successors(history, index).next().is_none();
    if end == End::Disconnected && is_undisturbed && published.is_some() {
        return fail("discarded will: a will is not published after a normal DISCONNECT");
    }
    // The one fault is the shutdown itself.
    if end == End::Broker(Some(ReasonCode::SERVER_SHUTTING_DOWN))
        && history.fault_count(ended..ended + COMMIT_TIME_MAX) == 1
        && !connection.sent_disconnect
        && is_exact(history, will.place)
        && published.is_none()
    {
        return fail("will at shutdown: a broker that shuts down publishes its clients' wills");
    }
    Ok(())
}

/// Whether a successor of connection `index` was accepted before the will was `published`.
fn is_late(history: &History, exemptions: &Exemptions, index: usize, published: Duration) -> bool {
    let connection = &history.mqtt.connections[index];
    let rivals = history.mqtt.rivals(index);
    let accepted =
        rivals.filter_map(|(_, newer)| takeover::took_over_at(history, connection, newer));
    // No CONNACK waits for the uncommitted will of a broker that has died, and the death of a
    // leader hides its last commits from the simulator for a while. A death is recorded at the
    // restart.
    let mut deaths = history.deaths.iter().chain(&history.power_losses);
    let window = connection.opened..published + RECOVERY_TIME;
    accepted.min().is_some_and(|accepted| accepted < published)
        && !exemptions.excuses(
            Exemption::WillLost,
            deaths.any(|death| window.contains(death)),
        )
}

/// Checks that the will of every connection that ended without a normal DISCONNECT is committed.
/// Wills are held in memory, so that is required only if the connection's broker is still running.
///
/// # Errors
/// A liveness failure that names the will.
pub fn check_published(workload: &Workload) -> Result<(), Failure> {
    let has_given_up = GIVES_UP.iter().any(|mark| workload.marks.count(mark) > 0);
    let history = workload.history.borrow();
    let mut excused_count = 0;
    for connection in &history.mqtt.connections {
        let Some(will) = connection.will.map(|will| &history.mqtt.messages[will]) else {
            continue;
        };
        let node = workload.cluster.node(connection.node);
        let is_missing = connection.accepted.is_some()
            && connection.end.is_some()
            && !connection.sent_disconnect
            && will.committed.is_none();
        let is_excused = has_given_up
            || !node.is_serving(connection.incarnation)
            || !is_exact(&history, will.place);
        excused_count += u32::from(is_missing && is_excused);
        if is_missing && !is_excused {
            return Err(Failure::liveness(
                "will delivery: a connection that ends without DISCONNECT has its will published",
                format!("{will}, connection ended with {:?}", connection.end),
            ));
        }
    }
    // The caller repeats this check until it passes, so count only now.
    for _ in 0..excused_count {
        workload.exemptions.excuses(Exemption::WillLost, true);
    }
    Ok(())
}

//! Will rules: a will is published when its connection has ended and its delay has passed or its
//! session has ended, unless a normal DISCONNECT or a resume came first. That holds whatever
//! happens to the connection's broker. `stored.rs` checks that a will is stored once, after the
//! connection's other messages. Source: MQTT 5, 3.1.2.5 and 3.1.3.2.2.
//!
//! A drain or a clean stop in a cluster adds a grace period, in which any CONNECT cancels the will.

use std::time::Duration;

use highwater_protocol_mqtt::ReasonCode;

use super::takeover;
use crate::exemption::Exemption;
use crate::history::{Failure, History, RECOVERY_TIME};
use crate::run::{CheckInput, Run};
use crate::workloads::mqtt::history::{
    Connection, DRIFT_MAX, End, KEEP_ALIVE, Message, MqttHistory, Origin,
};
use crate::workloads::operators;
use crate::workloads::operators::OperatorsPlan;

const RESTART: &str =
    "wills after a restart: a single node publishes its due wills before any new message";

const SUPERSEDED: &str = "superseded will: a late will does not replace a newer retained message";

/// How long a healthy coordinator may take from its decision to publish a will until the commit.
const DECISION_TIME_MAX: Duration = Duration::from_secs(2);

/// Checks when the will of connection `index` was published, if at all.
pub fn check(evidence: &CheckInput<'_>, index: usize) -> Result<(), Failure> {
    let (history, exemptions) = (evidence.history, evidence.exemptions);
    let connection = &history.mqtt().connections[index];
    let will = connection.will.map(|will| &history.mqtt().messages[will]);
    let Some((will, (_, published))) = will.and_then(|will| Some((will, will.committed?))) else {
        return Ok(());
    };
    // A takeover can overtake the DISCONNECT.
    let is_discarded = matches!(connection.end, Some((End::Disconnected, _)))
        && takeover::successors(history, index).next().is_none();
    // The release of the session is lost only if its broker dies, or is fenced or cut off for long.
    let mut deaths = history.deaths.iter().chain(&history.power_losses);
    let own = history.mqtt().faults.of_broker(connection.node);
    let is_unsaved = history.mqtt().closed_by(connection).is_none()
        && (deaths.any(|death| {
            (connection.served..=published).contains(death) && !own.is_undisturbed(*death..*death)
        }) || history.mqtt().may_be_fenced(index, published)
            || published > connection.served + RECOVERY_TIME);
    // `mqtt.max.unread.bytes` ends a session, and with it the delay.
    let named = history.mqtt().ended_by_limit.get(&connection.client_id);
    let has_exceeded_limit = named.is_some_and(|at| *at <= published);
    let property = if published < connection.served
        && !exemptions.excuses(
            Exemption::OwnerUnreachable,
            history.mqtt().may_be_fenced(index, published),
        ) {
        "no early will: a will is not published while its connection is served"
    } else if !has_exceeded_limit && is_early(history, index, published) {
        "will delay: a will is not published before its delay has passed or its session has ended"
    } else if !has_exceeded_limit && is_in_grace_period(history, index, published) {
        "will grace period: a drain publishes no will before its client can reconnect"
    } else if is_discarded && !exemptions.excuses(Exemption::SessionNotSaved, is_unsaved) {
        "discarded will: a will is not published after a normal DISCONNECT"
    } else if !history.mqtt().is_exact(will) {
        return Ok(());
    } else if follows_successor(evidence, index, will) {
        "will before takeover: a will is committed before the next CONNACK, or never"
    } else if is_overdue(evidence, connection, published) {
        "timely will: a will is published when its delay has passed or its session has ended"
    } else {
        return Ok(());
    };
    let what = format!("{will} of connection {index} was published at {published:.3?}");
    Err(Failure::safety(property, what)
        .about(will)
        .about(connection)
        .since(published))
}

/// Checks that every will that is due is committed.
///
/// # Errors
/// A liveness failure that names the will.
pub fn check_published(run: &Run) -> Result<(), Failure> {
    let history = &*run.history.borrow();
    let skips_after_failure = skips_superseded(run);
    for (index, connection) in history.mqtt().connections.iter().enumerate() {
        let will = connection.will.map(|will| &history.mqtt().messages[will]);
        let (Some(will), Some((_, ended))) = (will, connection.end) else {
            continue;
        };
        if connection.accepted.is_some()
            && !connection.sent_disconnect
            && will.committed.is_none()
            && history.mqtt().is_exact(will)
            && !may_be_cancelled(history, index)
            && !may_be_superseded(history, connection, will, skips_after_failure)
        {
            let failure = Failure::liveness(
                "will delivery: a connection that ends without DISCONNECT has its will published",
                format!("{will} is missing; connection {index} ended at {ended:.3?}"),
            )
            .about(will)
            .about(connection);
            return Err(failure.since(ended));
        }
    }
    Ok(())
}

/// Whether the broker of `connection` may have failed or moved it, and another client has set the
/// retained message that its `will` would replace.
fn may_be_superseded(
    history: &History,
    connection: &Connection,
    will: &Message,
    skips_after_failure: bool,
) -> bool {
    let mqtt = history.mqtt();
    let supersedes = |message: &Message| {
        let Some((_, committed)) = message.committed.filter(|_| mqtt.is_exact(message)) else {
            return !mqtt.is_exact(message);
        };
        // A Kafka producer chooses its timestamps.
        mqtt.sender(message).is_none_or(|sender| {
            sender.client_id != connection.client_id
                && committed + mqtt.clock_error + DRIFT_MAX >= connection.opened
        })
    };
    let mut retained = mqtt
        .messages
        .iter()
        .filter(|it| it.retain && it.topic == will.topic);
    let is_late = skips_after_failure && mqtt.closed_by(connection).is_none()
        || !mqtt.will_grace_max(connection).is_zero();
    will.retain && is_late && retained.any(supersedes)
}

fn skips_superseded(run: &Run) -> bool {
    let value = run.plan.settings.get("mqtt.will.skip.superseded");
    value.is_none_or(|value| value == "true")
}

/// Checks that no will replaces a retained message that another client has set after its broker crashed.
///
/// # Errors
/// A violation, unless a broker has reported that it could not read the retained messages in time.
pub fn check_superseded(run: &Run) -> Result<(), Failure> {
    let history = &*run.history.borrow();
    let mqtt = history.mqtt();
    if mqtt.is_single_node
        || mqtt.has_routing_changes
        || !skips_superseded(run)
        || run.marks.count("mqtt.will-lookup-failed") > 0
    {
        return Ok(());
    }
    for own in mqtt.connections.iter().filter(|own| own.accepted.is_some()) {
        let will = own.will.map(|will| &mqtt.messages[will]);
        let crashed = run.cluster.node(own.node).crashed_at(own.incarnation);
        // Otherwise the connection may have ended before the crash.
        let was_open = |at: &Duration| {
            own.end.is_some_and(|(_, ended)| ended >= *at) && own.served + KEEP_ALIVE > *at
        };
        let Some((will, crashed)) = will.zip(crashed.filter(was_open)) else {
            continue;
        };
        if let Some(newer) = superseding(mqtt, own, will, crashed) {
            let what =
                format!("{will} replaces {newer}, although its broker crashed at {crashed:.3?}");
            return Err(Failure::safety(SUPERSEDED, what)
                .about(will)
                .about(newer)
                .since(crashed));
        }
    }
    Ok(())
}

/// A message from after `crashed` that was retained when the coordinator decided to publish `will`.
fn superseding<'a>(
    mqtt: &'a MqttHistory,
    own: &Connection,
    will: &Message,
    crashed: Duration,
) -> Option<&'a Message> {
    let (offset, published) = will
        .committed
        .filter(|_| will.retain && mqtt.is_exact(will))?;
    let log = mqtt.logs.get(&will.partition)?.messages.iter().rev();
    let earlier = log.filter(|(at, _)| *at < offset);
    let earlier = earlier.map(|(_, index)| &mqtt.messages[*index]);
    let supersedes = |message: &&Message| {
        matches!(message.origin, Origin::Publish(_))
            && (mqtt.sender(message)).is_some_and(|sender| sender.client_id != own.client_id)
            && message.sent > crashed
            && !message.payload.is_empty()
            && message.properties.expiry_s.is_none()
            && mqtt.is_exact(message)
    };
    let retained = earlier.filter(|message| message.retain && message.topic == will.topic);
    let oldest = retained.take_while(supersedes).last()?;
    let (_, committed) = oldest.committed?;
    // Between the decision and the append, the will is stored. A fault can delay that for any time.
    let decided = published.checked_sub(DECISION_TIME_MAX)?;
    let mut others = mqtt
        .faults
        .brokers
        .iter()
        .filter(|(node, _)| **node != own.node);
    let is_prompt = others.all(|(_, faults)| faults.is_undisturbed(crashed..published));
    (committed < decided && is_prompt).then_some(oldest)
}

/// Checks that no message of a later incarnation of a single node precedes a will without a delay.
///
/// # Errors
/// A violation, unless the broker has reported that it could not publish its wills in time.
pub fn check_restarts(run: &Run) -> Result<(), Failure> {
    let history = &*run.history.borrow();
    let mqtt = history.mqtt();
    if !mqtt.is_single_node || run.marks.count("mqtt.wills-not-recovered") > 0 {
        return Ok(());
    }
    for log in mqtt.logs.values() {
        // The last connection that has published so far.
        let mut newest = 0;
        for message in log.messages.iter().map(|(_, it)| &mqtt.messages[*it]) {
            match message.origin {
                _ if !mqtt.is_exact(message) => {}
                Origin::Publish(index) => newest = newest.max(index),
                Origin::Will(index) if index < newest => {
                    let (own, other) = (&mqtt.connections[index], &mqtt.connections[newest]);
                    if own.incarnation != other.incarnation
                        && own.accepted.is_some_and(|at| at < other.opened)
                        && own.will_delay.min(own.expiry_max()).is_zero()
                    {
                        let what = format!("{message} follows a message of connection {newest}");
                        return Err(Failure::safety(RESTART, what)
                            .about(message)
                            .about(own)
                            .since(other.opened));
                    }
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// The connections that may have taken the session of connection `index` over.
fn later_rivals(history: &History, index: usize) -> impl Iterator<Item = &Connection> {
    let opened = history.mqtt().connections[index].opened;
    let rivals = history.mqtt().rivals(index).map(|(_, rival)| rival);
    rivals.filter(move |rival| history.mqtt().may_connect_after(rival, opened))
}

fn is_early(history: &History, index: usize, published: Duration) -> bool {
    let connection = &history.mqtt().connections[index];
    let delay = connection.will_delay.min(connection.expiry_min());
    // Only a clean start that finds the will still waiting publishes it: a resume has cancelled it.
    let resumes = later_rivals(history, index).filter(|rival| !rival.clean_start);
    let resumed = resumes.filter_map(|rival| rival.accepted).min();
    let resumed = resumed.filter(|_| connection.accepted.is_some());
    let by = published.min(resumed.unwrap_or(published));
    !delay.is_zero()
        && published + DRIFT_MAX < connection.last_served() + delay
        && !later_rivals(history, index).any(|rival| rival.clean_start && rival.opened < by)
}

/// Whether a drain has ended connection `index`, its coordinator must have learned that, and the
/// grace period has not passed at `at`.
fn is_in_grace_period(history: &History, index: usize, at: Duration) -> bool {
    let connection = &history.mqtt().connections[index];
    matches!(
        connection.end,
        Some((End::Broker(Some(ReasonCode::USE_ANOTHER_SERVER)), _))
    ) && history.mqtt().closed_by(connection).is_some()
        && !history.mqtt().may_be_fenced(index, at)
        && at + DRIFT_MAX < connection.last_served() + history.mqtt().will_grace
}

fn delay_max(history: &History, connection: &Connection) -> Duration {
    let delay = connection.will_delay.min(connection.expiry_max());
    delay.max(history.mqtt().will_grace_max(connection))
}

/// When the will of `connection` is certainly due, unless it is cancelled.
fn due_by(history: &History, connection: &Connection) -> Option<Duration> {
    let delay = delay_max(history, connection);
    history.mqtt().fired_by(connection, delay)
}

fn is_overdue(evidence: &CheckInput<'_>, connection: &Connection, published: Duration) -> bool {
    let (history, commit_time) = (evidence.history, evidence.plan.commit_time_max());
    let limit = due_by(history, connection).map(|due| due + commit_time);
    let faults = history.mqtt().faults.of(connection);
    let is_late = limit.is_some_and(|limit| {
        limit < published
            && !evidence.exemptions.excuses(
                Exemption::SessionBrokerFault,
                faults.may_affect(connection.opened..limit),
            )
    });
    // After a fault, the cluster must recover, the keep alive expire, and the delay pass.
    let delay = delay_max(history, connection);
    let length = RECOVERY_TIME + 2 * KEEP_ALIVE + delay + commit_time;
    // Each new coordinator may start the delay again, also after a planned leader change.
    let moves = &history.mqtt().coordinator_changes;
    let has_waited = connection.accepted.is_some()
        && connection.end.is_some_and(|(_, ended)| {
            faults.has_pause(ended + length..published, length)
                && (delay.is_zero() || moves.has_pause(ended + length..published, length))
        });
    // A higher `min.insync.replicas` can block the partition without any fault.
    !OperatorsPlan::has(evidence.plan, operators::ALTER_MIN_ISR) && (is_late || has_waited)
}

/// Whether a resume may have come before the will of connection `index` was due.
fn may_be_cancelled(history: &History, index: usize) -> bool {
    let connection = &history.mqtt().connections[index];
    let grace = history.mqtt().will_grace_max(connection);
    let grace_end = history
        .mqtt()
        .fired_by(connection, grace)
        .unwrap_or(Duration::MAX);
    if !grace.is_zero() && later_rivals(history, index).any(|it| it.opened < grace_end) {
        return true;
    }
    let clean_starts = later_rivals(history, index).filter(|rival| rival.clean_start);
    let ended = clean_starts.filter_map(|rival| rival.accepted).min();
    let limit = ended.into_iter().chain(due_by(history, connection)).min();
    let is_in_time =
        |rival: &Connection| !rival.clean_start && limit.is_none_or(|limit| rival.opened < limit);
    !connection.will_delay.min(connection.expiry_max()).is_zero()
        && later_rivals(history, index).any(is_in_time)
}

/// Whether a successor of connection `index` was accepted before its `will` was committed.
fn follows_successor(evidence: &CheckInput<'_>, index: usize, will: &Message) -> bool {
    let (history, (offset, published)) =
        (evidence.history, will.committed.expect("it was published"));
    let connection = &history.mqtt().connections[index];
    // The death of a leader hides its last commits from the simulator for a while. A death is
    // recorded at the restart.
    let mut deaths = history.deaths.iter().chain(&history.power_losses);
    let time = connection.opened..published + RECOVERY_TIME;
    let has_death = deaths.any(|death| time.contains(death))
        && history.mqtt().faults.of(connection).may_affect(time);
    history.mqtt().rivals(index).any(|(_, newer)| {
        let may_be_appended = newer
            .log_ends
            .get(&will.partition)
            .is_none_or(|end| offset < *end);
        takeover::is_before(connection, newer)
            && newer.accepted.is_some_and(|accepted| accepted < published)
            && !(evidence.exemptions)
                .excuses(Exemption::CommitNotSeen, has_death && may_be_appended)
    })
}

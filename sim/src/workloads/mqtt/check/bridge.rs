//! The bridge: QoS 1 messages cross it at least once in each direction, first arrivals keep the order
//! of their topic, the remote broker gets the retained messages that it has lost, and no other
//! message returns.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol_mqtt::{Publish, QoS};
use highwater_timeline::Subject;
use highwater_timeline::text::joined;

use super::order::is_published_before;
use crate::exec;
use crate::exemption::{Exemption, Exemptions};
use crate::history::{Failure, History, MQTT_TOPIC};
use crate::run::{CheckInput, Run};
use crate::workloads::mqtt::MqttPlan;
use crate::workloads::mqtt::bridge_plan::BridgePlan;
use crate::workloads::mqtt::clients::TOPICS;
use crate::workloads::mqtt::history::{Message, MessageProperties, MqttHistory, Origin};

pub const NO_LOOPS: &str = "no bridge loops: a message never returns over its bridge";
const ORDER: &str = "bridge order: first arrivals keep the order of their topic";
const RETAINED: &str = "bridge convergence: the remote broker has the newest retained messages";
const GAPS: &str = "no bridge gaps: every QoS 1 message is forwarded";

/// Returns the message that the bridge has sent as `publish`, with `properties`.
///
/// # Errors
/// The bridge must not send that message, or has changed it.
pub fn identify(
    history: &History,
    plan: BridgePlan,
    publish: &Publish<'_>,
    mut properties: MessageProperties,
) -> Result<usize, Failure> {
    let mqtt = history.mqtt();
    properties.expiry_s = properties.expiry_s.map(|_| mqtt.message_expiry_s);
    let name = TOPICS
        .into_iter()
        .find(|it| plan.remote_name(it).as_deref() == Some(publish.topic));
    let found = name.and_then(|it| mqtt.find(it.as_bytes(), publish.payload));
    match found.map(|index| (index, &mqtt.messages[index])) {
        Some((_, sent)) if sent.origin == Origin::Bridge && !sent.retain => {
            Err(Failure::safety(NO_LOOPS, sent.to_string())
                .about(sent)
                .since(sent.sent))
        }
        Some((index, sent))
            if (publish.qos, publish.retain) == (forwarded_qos(sent), sent.retain)
                && (!plan.is_v5 || properties == sent.properties) =>
        {
            Ok(index)
        }
        sent => Err(Failure::safety(
            "bridge integrity: a message changes only its prefix, and its QoS to 1",
            format!(
                "the remote broker got {} with QoS {}, retain {} and {properties}; sent was {}",
                publish.topic,
                publish.qos.level(),
                publish.retain,
                joined(sent.map(|(_, it)| format!("{it} with {}", it.properties)))
            ),
        )
        .about(Subject::default().value(publish.payload))),
    }
}

fn forwarded_qos(message: &Message) -> QoS {
    if message.retain {
        QoS::AtLeastOnce
    } else {
        message.qos.min(QoS::AtLeastOnce)
    }
}

/// Checks both directions at the end of a run.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    check_outbound_order(evidence.history)?;
    check_inbound_durability(evidence.history, evidence.exemptions)?;
    check_inbound_order(evidence.history, evidence.exemptions)
}

/// Does the work of [`super::check_caught_up`] for the remote broker.
pub fn check_caught_up(run: &Run, since: Duration) -> Result<(), Failure> {
    let Some(plan) = run.plan.get::<MqttPlan>().and_then(|it| it.bridge) else {
        return Ok(());
    };
    let history = &*run.history.borrow();
    let mqtt = history.mqtt();
    let started = mqtt
        .bridge
        .started
        .expect("the remote broker is no longer busy");
    let arrivals = first_arrivals(mqtt);
    for (index, message) in mqtt.messages.iter().enumerate() {
        let partition = message.partition;
        if arrivals.contains_key(&index)
            || forwarded_qos(message) == QoS::AtMostOnce
            || message.origin == Origin::Bridge
            || plan.remote_name(message.topic).is_none()
        {
            continue;
        }
        let is_due = if mqtt.is_exact(message) {
            message.committed.is_some() && message.sent > started
        } else {
            message.is_acked
                && message.sent >= since
                && !(partition.topic == MQTT_TOPIC && run.may_advance_log_start(partition))
        };
        if !is_due {
            continue;
        }
        // The message had to arrive before any later one of its topic.
        let passed = mqtt.bridge.forwarded.iter().find(|it| {
            let other = &mqtt.messages[it.message];
            other.topic == message.topic
                && mqtt.is_exact(message)
                && mqtt.is_exact(other)
                && is_before(mqtt, message, other)
        });
        let at = passed.map_or(exec::now(), |it| it.at);
        let is_deleted = mqtt.is_deleted(message, at) && !mqtt.keeps_unread;
        if !is_deleted && !mqtt.may_have_expired(message, at) {
            let what = format!("the remote broker lacked {message} at {at:.3?}");
            let failure = if passed.is_some() {
                Failure::safety(GAPS, what).about(message)
            } else {
                Failure::liveness(GAPS, what).about(message)
            };
            return Err(failure.since(message.sent));
        }
    }
    check_retained(mqtt, plan)
}

/// The position in `BridgeHistory::forwarded` at which each message first arrived.
fn first_arrivals(mqtt: &MqttHistory) -> BTreeMap<usize, usize> {
    let mut first = BTreeMap::new();
    for (position, it) in mqtt.bridge.forwarded.iter().enumerate() {
        first.entry(it.message).or_insert(position);
    }
    first
}

fn check_retained(mqtt: &MqttHistory, plan: BridgePlan) -> Result<(), Failure> {
    let is_kept = |message: &Message| mqtt.keeps_unread && Some(message.sent) > mqtt.bridge.started;
    // Values that cross on one connection have no order.
    let is_checked = |name: &&str| {
        plan.remote_name(name).is_some() && !mqtt.bridge.retained_inbound.contains(name)
    };
    for name in TOPICS.into_iter().filter(is_checked) {
        let remote = mqtt.bridge.retained.get(name).map(|it| &mqtt.messages[*it]);
        if let Some(newest) = newest_retained(mqtt, name)
            && remote.map_or(&[][..], |it| &it.payload[..]) != &newest.payload[..]
            && !mqtt.may_have_expired(newest, exec::now())
            && !(newest.payload.is_empty()
                && mqtt.is_deleted(newest, exec::now())
                && !is_kept(newest))
        {
            let has = remote.map_or("nothing".to_owned(), ToString::to_string);
            let what = format!("the remote broker has {has} instead of {newest}");
            return Err(Failure::liveness(RETAINED, what)
                .about(newest)
                .since(newest.sent));
        }
    }
    Ok(())
}

/// The last message with the RETAIN flag of the topic `name`, if that is certain.
fn newest_retained<'a>(mqtt: &'a MqttHistory, name: &str) -> Option<&'a Message> {
    let all = mqtt
        .messages
        .iter()
        .filter(|it| it.retain && it.topic == name);
    all.clone().all(|it| mqtt.is_exact(it)).then_some(())?;
    let committed = all.filter(|it| it.committed.is_some());
    committed.clone().rfind(|newest| {
        let mut others = committed.clone().filter(|it| it.payload != newest.payload);
        others.all(|it| is_before(mqtt, it, newest))
    })
}

/// Whether `older` is certainly before `newer`. Both are committed, and have the same topic.
fn is_before(mqtt: &MqttHistory, older: &Message, newer: &Message) -> bool {
    if older.partition == newer.partition {
        older.committed < newer.committed
    } else {
        is_published_before(mqtt, older, newer)
    }
}

fn check_outbound_order(history: &History) -> Result<(), Failure> {
    let (mqtt, arrivals) = (history.mqtt(), first_arrivals(history.mqtt()));
    // The last first arrival of each topic from each partition.
    let mut last = BTreeMap::<_, BTreeMap<_, &Message>>::new();
    for (position, it) in mqtt.bridge.forwarded.iter().enumerate() {
        let message = &mqtt.messages[it.message];
        // One broker may skip a message that has not expired by the clock of the next.
        if arrivals[&it.message] != position
            || !mqtt.is_exact(message)
            || mqtt.may_have_expired(message, it.at)
        {
            continue;
        }
        if message.committed.is_none() {
            let property = "bridge read stability: only committed messages are forwarded";
            return Err(Failure::safety(property, message.to_string())
                .about(message)
                .since(it.at));
        }
        // A retained message that was not in the backlog is sent after it.
        let is_outside_backlog = message.origin == Origin::Bridge
            || Some(message.sent) <= mqtt.bridge.started
            || mqtt.is_deleted(message, it.at);
        if message.retain && is_outside_backlog {
            continue;
        }
        let last = last.entry(message.topic).or_default();
        if let Some(newer) = last.values().find(|other| is_before(mqtt, message, other)) {
            return Err(Failure::safety(
                ORDER,
                format!("the remote broker got {message} after {newer}"),
            )
            .about(message)
            .since(it.at));
        }
        last.insert(message.partition, message);
    }
    Ok(())
}

fn check_inbound_durability(history: &History, exemptions: &Exemptions) -> Result<(), Failure> {
    for (index, acked) in &history.mqtt().bridge.acked {
        let message = &history.mqtt().messages[*index];
        // The simulator sees the last commits of a broker that crashes only after the recovery.
        let faults = &history.mqtt().faults.message_replicas;
        let may_be_unseen = faults.may_affect(message.sent..*acked);
        let is_in_time = |(_, seen)| {
            seen <= *acked || exemptions.excuses(Exemption::CommitNotSeen, may_be_unseen)
        };
        if history.mqtt().is_exact(message) && !message.committed.is_some_and(is_in_time) {
            let property = "bridge durability: an inbound message is committed before its PUBACK";
            return Err(Failure::safety(
                property,
                format!("{message} was acknowledged at {acked:.3?}"),
            )
            .about(message)
            .since(message.sent));
        }
    }
    Ok(())
}

fn check_inbound_order(history: &History, exemptions: &Exemptions) -> Result<(), Failure> {
    let (mqtt, mut last) = (history.mqtt(), BTreeMap::new());
    for attempts in &mqtt.bridge.inbound {
        // The bridge continues after a dropped message. If the PUBACK is lost and the limit accepts
        // the resend, that is stored after later messages.
        let is_rejected = |index: &usize| {
            mqtt.bridge.possibly_rejected.contains(index)
                && mqtt.messages[*index].committed.is_none()
        };
        let was_rejected =
            exemptions.excuses(Exemption::BridgedResend, attempts.iter().any(is_rejected));
        let attempts = attempts.iter().map(|it| &mqtt.messages[*it]);
        if was_rejected || !attempts.clone().all(|it| mqtt.is_exact(it)) {
            continue;
        }
        let stored: Vec<_> = attempts.filter(|it| it.committed.is_some()).collect();
        let Some(previous) = stored
            .first()
            .and_then(|it| last.insert(it.topic, stored.clone()))
        else {
            continue;
        };
        if let Some(early) = stored
            .iter()
            .find(|it| previous.iter().all(|older| is_before(mqtt, it, older)))
        {
            return Err(Failure::safety(
                ORDER,
                format!("{early} is stored before {}", previous[0]),
            )
            .about(*early)
            .since(early.sent));
        }
    }
    Ok(())
}

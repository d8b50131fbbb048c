//! MQTT durability: an acknowledged message is stored, once, and in the order of its connection.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_protocol_mqtt::QoS;

use super::takeover;
use crate::exemption::Exemption;
use crate::history::{Failure, History, MAPPED_TOPIC, MQTT_TOPIC, TopicPartition};
use crate::run::CheckInput;
use crate::workloads::mqtt::history::{Message, MqttHistory, Origin, Rejection};

const UNIQUE: &str = "no MQTT duplicates: a message is stored once";
const REPLACED: &str =
    "MQTT takeover: no publish follows one of the connection that replaced its own";

/// Checks every partition of `mqtt.messages`.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    let history = evidence.history.mqtt();
    for (partition, log) in history
        .logs
        .iter()
        .filter(|(partition, _)| partition.topic == MAPPED_TOPIC)
    {
        check_order(evidence, *partition, &log.messages)?;
    }
    let logs = evidence.final_state.logs.iter();
    for (partition, log) in logs.filter(|(partition, _)| partition.topic == MQTT_TOPIC) {
        let recorded = history.logs.get(partition).map(|log| &log.messages[..]);
        let deleted = recorded.unwrap_or_default().iter().copied();
        let deleted = deleted.filter(|(offset, it)| {
            *offset < log.log_start && history.is_exact(&history.messages[*it])
        });
        let records = log.records.iter();
        let kept =
            records.filter_map(|read| Some((read.offset, history.published_as(*partition, read)?)));
        let stored: Vec<(i64, usize)> = deleted.chain(kept).collect();
        check_order(evidence, *partition, &stored)?;
        let stored: BTreeSet<usize> = stored.iter().map(|(_, message)| *message).collect();
        // The connections of which a later message is stored.
        let mut continued = BTreeSet::new();
        for (index, message) in history.messages.iter().enumerate().rev() {
            let Origin::Publish(connection) = message.origin else {
                continue;
            };
            let stream = (connection, ordered_topic(history, message));
            let property = match message.is_acked {
                _ if message.partition != *partition => continue,
                false
                    if message.rejection == Rejection::Reported
                        && !message.is_resent
                        && stored.contains(&index) =>
                {
                    let property = "limits: a rejected message is not stored";
                    return Err(Failure::safety(property, message.to_string())
                        .about(message)
                        .since(message.sent));
                }
                _ if stored.contains(&index) => {
                    // A resent message may have been stored by a later connection.
                    continued.extend((!message.is_resent).then_some(stream));
                    continue;
                }
                true if may_be_missing(evidence, message, log.log_start) => continue,
                true => "MQTT durability: an acknowledged message is never lost",
                false if message.rejection != Rejection::None => continue,
                false if history.is_exact(message) && continued.contains(&stream) => {
                    "MQTT ordering: the stored messages of a connection have no gaps"
                }
                false => continue,
            };
            let sent = message.sent;
            let what = format!("message {message} was published at {sent:.3?} and is missing");
            return Err(Failure::safety(property, what).about(message).since(sent));
        }
    }
    Ok(())
}

/// Checks that no MQTT client's message is committed twice so far.
pub fn check_unique(history: &History) -> Result<(), Failure> {
    for (partition, log) in &history.mqtt().logs {
        for (offset, index) in &log.messages {
            let message = &history.mqtt().messages[*index];
            let is_first = message.committed.is_some_and(|(first, _)| first == *offset)
                && (message.partition == *partition || !history.mqtt().has_routing_changes);
            if !is_first && message.origin != Origin::Kafka && history.mqtt().is_exact(message) {
                let what = format!("{message} is also at offset {offset} of {partition}");
                return Err(Failure::safety(UNIQUE, what)
                    .about(message)
                    .since(message.sent));
            }
        }
    }
    Ok(())
}

/// Whether `message` may have been lost, or deleted from an offset that the simulator has not read.
fn may_be_missing(evidence: &CheckInput<'_>, message: &Message, log_start: i64) -> bool {
    let history = evidence.history.mqtt();
    history.lost_ranges(message).any(|it| {
        history.has_routing_changes
            || it.offsets.start < log_start
            || message.sent <= it.time.end && evidence.is_loss_reported(message.partition)
    })
}

/// Checks the offsets and messages in `stored`, which are in offset order.
fn check_order(
    evidence: &CheckInput<'_>,
    partition: TopicPartition,
    stored: &[(i64, usize)],
) -> Result<(), Failure> {
    let history = evidence.history.mqtt();
    // The last stored message of each connection, and the last QoS 2 message of each session.
    let (mut last, mut last_qos2) = (BTreeMap::new(), BTreeMap::new());
    let (mut seen, mut wills) = (BTreeSet::new(), BTreeMap::new());
    check_replaced(evidence, partition, stored)?;
    for (offset, index) in stored {
        let message = &history.messages[*index];
        let (Origin::Publish(connection) | Origin::Will(connection)) = message.origin else {
            continue;
        };
        let session = history.connections[connection].session;
        let topic = ordered_topic(history, message);
        let property = if message.partition != partition && !history.has_routing_changes {
            "MQTT partitioning: a message is in the partition of its topic's murmur2 hash"
        } else if !seen.insert(*index) {
            UNIQUE
        } else if message.origin == Origin::Will(connection) {
            wills.insert(connection, message);
            continue;
        } else if message.is_resent && !history.is_exact(message) {
            // A client may repeat a QoS 2 PUBLISH after later ones. If the first copy was lost, the
            // repetition is stored where it was sent.
            continue;
        } else if last.get(&(connection, topic)) > Some(index)
            || message.qos == QoS::ExactlyOnce
                && last_qos2.insert((session, topic), *index) > Some(*index)
        {
            "MQTT ordering: messages are stored in publish order"
        } else if message.is_resent {
            // A broker that still has the first connection may store its older messages later.
            continue;
        } else if wills
            .get(&connection)
            .is_some_and(|will| !may_overtake(evidence, connection, will))
        {
            "MQTT will order: a will is stored after the messages of its connection"
        } else {
            last.insert((connection, topic), *index);
            continue;
        };
        let what = format!("{partition} offset {offset}: {message}");
        return Err(Failure::safety(property, what)
            .about(message)
            .since(message.sent));
    }
    Ok(())
}

/// Checks that no publish in `stored` follows one of the connection that has replaced its own.
fn check_replaced(
    evidence: &CheckInput<'_>,
    partition: TopicPartition,
    stored: &[(i64, usize)],
) -> Result<(), Failure> {
    let history = evidence.history.mqtt();
    // For each client id, the last message of the connection that was opened last.
    let mut newest = BTreeMap::<&str, (usize, &Message)>::new();
    for (offset, index) in stored {
        let message = &history.messages[*index];
        // A resent message may have been stored by a later connection.
        let (Origin::Publish(own), false) = (message.origin, message.is_resent) else {
            continue;
        };
        let connection = &history.connections[own];
        let (other, newer) = newest
            .entry(&connection.client_id)
            .or_insert((own, message));
        let successor = &history.connections[*other];
        if own >= *other {
            (*other, *newer) = (own, message);
        } else if takeover::is_before(connection, successor)
            && connection.has_fence_epochs
            && history.is_exact(message)
            && history.is_exact(newer)
        {
            let what = format!("{partition} offset {offset}: {message} follows {newer}");
            return Err(Failure::safety(REPLACED, what)
                .about(message)
                .about(*newer)
                .since(message.sent));
        }
    }
    Ok(())
}

/// The topic of `message` if only the messages of one topic are ordered, and not all of a partition.
fn ordered_topic(history: &MqttHistory, message: &Message) -> Option<&'static str> {
    history.has_routing_changes.then_some(message.topic)
}

/// Whether the coordinator may have published the `will` of connection `index` without waiting for
/// the connection's broker.
fn may_overtake(evidence: &CheckInput<'_>, index: usize, will: &Message) -> bool {
    let history = evidence.history;
    let published = will.committed.map_or(Duration::MAX, |(_, seen)| seen);
    let connection = &history.mqtt().connections[index];
    let own = history.mqtt().faults.of_broker(connection.node);
    let applies = history.died_since(connection.opened)
        && own.may_affect(connection.opened..published)
        || history.mqtt().may_be_fenced(index, published);
    evidence
        .exemptions
        .excuses(Exemption::OwnerUnreachable, applies)
}

//! The messages of one topic arrive in publish order, even if the topic moves to another partition.
//! Source: MQTT 5, 4.6.

use highwater_protocol_mqtt::QoS;

use crate::history::Failure;
use crate::workloads::mqtt::clients::TOPICS;
use crate::workloads::mqtt::history::{Message, MqttHistory, Origin, Session};

/// Checks the live deliveries on each connection of `session`.
pub fn check(history: &MqttHistory, session: &Session) -> Result<(), Failure> {
    if !history.has_routing_changes {
        return Ok(());
    }
    for name in TOPICS {
        let live = session
            .deliveries
            .iter()
            .filter(|it| !it.is_shared && !session.is_retained(it));
        let live = live.map(|it| (it, &history.messages[it.message]));
        let live: Vec<_> = live
            .filter(|(_, message)| message.topic == name && history.is_exact(message))
            .collect();
        for (position, (delivery, message)) in live.iter().enumerate() {
            let mut earlier = live[..position]
                .iter()
                .rev()
                .take_while(|(it, _)| it.connection == delivery.connection);
            if let Some((_, newer)) =
                earlier.find(|(_, it)| is_published_before(history, message, it))
            {
                let property = "MQTT topic order: the messages of a topic arrive in publish order";
                let what = format!(
                    "connection {} received {message} after {newer}",
                    delivery.connection
                );
                return Err(Failure::safety(property, what)
                    .about(*message)
                    .about(&history.connections[delivery.connection])
                    .since(message.sent));
            }
        }
    }
    Ok(())
}

/// Whether MQTT clients published both messages, and `older` certainly first. This uses neither
/// offsets nor the brokers' routing.
pub fn is_published_before(history: &MqttHistory, older: &Message, newer: &Message) -> bool {
    let index = |it: &Message| history.find(it.topic.as_bytes(), &it.payload);
    let was_committed = older.committed.is_some_and(|(_, seen)| seen < newer.sent);
    match (older.origin, newer.origin) {
        (Origin::Kafka, _) | (_, Origin::Kafka) => false,
        _ if was_committed => true,
        (Origin::Publish(first), Origin::Publish(second)) if first == second => {
            // A later connection may have stored a message that was resent.
            let is_ordered = !older.is_resent && !newer.is_resent
                || [older.qos, newer.qos] == [QoS::ExactlyOnce; 2];
            is_ordered && older.sent <= newer.sent && index(older) < index(newer)
        }
        _ => false,
    }
}

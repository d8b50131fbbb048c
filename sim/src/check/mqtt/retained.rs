//! Retained messages: a new subscription receives the last retained message of each matching
//! topic, once and before its live messages.
//!
//! Partitions have no common order, so the last message of any partition may be the retained one.

use std::time::Duration;

use highwater_protocol_mqtt::{RetainHandling, topic};

use super::delivery::{is_local, is_retained};
use super::is_exact;
use crate::history::mqtt::{Connection, Delivery, Message, Subscription};
use crate::history::{Failure, History};
use crate::workload::mqtt::TOPICS;

/// Checks the retained messages that connection `index` received. `first_live` has the position of
/// each subscription's first live delivery.
pub fn check(history: &History, index: usize, first_live: &[usize]) -> Result<(), Failure> {
    let connection = &history.mqtt.connections[index];
    for name in TOPICS {
        let asks = |(one, _): &(&Subscription, &usize)| {
            topic::matches(one.filter, name) && one.options.retain_handling != RetainHandling::Never
        };
        let asking: Vec<_> = connection
            .subscriptions
            .iter()
            .zip(first_live)
            .filter(asks)
            .collect();
        let deliveries = connection.deliveries.iter().enumerate().filter(|(_, one)| {
            is_retained(connection, one) && history.mqtt.messages[one.message].topic == name
        });
        let deliveries: Vec<_> = deliveries.collect();
        if asking.is_empty() && deliveries.is_empty() {
            continue;
        }
        let messages = history.mqtt.messages.iter();
        let topic = RetainedTopic {
            history,
            connection,
            messages: messages
                .filter(|one| one.retain && one.topic == name)
                .collect(),
        };
        let fail = |property, what| {
            let what = format!("connection {index}, {name}: {what}; {asking:?}");
            Err(Failure::safety(property, what))
        };
        if deliveries.len() > asking.len() || topic.is_also_live(&deliveries) {
            let property = "no retained duplicates: a subscription gets a retained message once";
            return fail(property, format!("{deliveries:?}"));
        }
        if !topic
            .messages
            .iter()
            .all(|one| is_exact(history, one.place))
        {
            continue;
        }
        let property = "retained messages: a new subscription gets the last one of each topic";
        for (_, delivery) in &deliveries {
            if !asking.iter().any(|(one, _)| topic.is_answer(one, delivery)) {
                let message = &history.mqtt.messages[delivery.message];
                return fail(property, format!("received {message} as {delivery:?}"));
            }
        }
        let mut due_count = 0;
        for (subscription, first_live) in &asking {
            let live = connection.deliveries.get(**first_live);
            let Some(due) = live.and_then(|live| topic.due(subscription, live.at)) else {
                continue;
            };
            due_count += 1;
            let mut earlier = deliveries
                .iter()
                .filter(|(position, _)| position < first_live);
            let is_answered = earlier.any(|(_, one)| topic.is_answer(subscription, one));
            if !is_answered || deliveries.len() < due_count {
                return fail(
                    property,
                    format!("{} did not get {due}", subscription.filter),
                );
            }
        }
    }
    Ok(())
}

/// The messages with the retain flag on one topic, as they concern one connection.
struct RetainedTopic<'a> {
    history: &'a History,
    connection: &'a Connection,
    messages: Vec<&'a Message>,
}

impl<'a> RetainedTopic<'a> {
    /// Whether a later message of its partition had replaced `message` before `subscription`.
    fn is_replaced(&self, message: &Message, subscription: &Subscription) -> bool {
        let offset = |one: &Message| one.committed.map(|(offset, _)| offset);
        let mut same_partition = self
            .messages
            .iter()
            .filter(|one| one.place == message.place);
        same_partition.any(|one| precedes(one, subscription) && offset(one) > offset(message))
    }

    /// Whether `delivery` may be the retained message for `subscription`.
    fn is_answer(&self, subscription: &Subscription, delivery: &Delivery) -> bool {
        let message = &self.history.mqtt.messages[delivery.message];
        message.retain
            && message.committed.is_some()
            && !message.payload.is_empty()
            && !self.is_replaced(message, subscription)
            && subscription.subscribe.sent <= delivery.at
            && delivery.qos == message.qos.min(subscription.options.qos)
            && delivery.ids == subscription.id.as_slice()
    }

    /// A message that `subscription`, which was live at `live`, had to receive as retained. There
    /// is none if the topic may have been cleared, or a newer message may have come as a live one.
    fn due(&self, subscription: &Subscription, live: Duration) -> Option<&'a Message> {
        if subscription
            .unsubscribe
            .is_some_and(|request| request.sent <= live)
        {
            return None;
        }
        let mut due = None;
        for message in self.messages.iter().copied() {
            let is_candidate = message.committed.is_some() && message.sent < live;
            if !is_candidate || self.is_replaced(message, subscription) {
                continue;
            }
            let is_local = is_local(self.history, self.connection, subscription, message);
            if message.payload.is_empty() || is_local || !precedes(message, subscription) {
                return None;
            }
            due = Some(message);
        }
        due
    }

    /// Whether the only subscription that matches the topic got a message as retained and as live.
    fn is_also_live(&self, retained: &[(usize, &Delivery)]) -> bool {
        retained.iter().any(|(_, delivery)| {
            let name = self.history.mqtt.messages[delivery.message].topic;
            let subscriptions = self.connection.subscriptions.iter();
            let mut all = self.connection.deliveries.iter();
            subscriptions
                .filter(|one| topic::matches(one.filter, name))
                .count()
                == 1
                && all.any(|one| !one.retain && one.message == delivery.message)
        })
    }
}

/// Whether `message` is certainly before the start of `subscription`.
fn precedes(message: &Message, subscription: &Subscription) -> bool {
    let is_seen = |(_, seen)| seen <= subscription.subscribe.sent;
    !subscription.may_start_early && message.committed.is_some_and(is_seen)
}

//! MQTT delivery: a subscriber receives exactly the committed records that match its
//! subscriptions, once and in partition order.
//!
//! A subscription starts somewhere between its SUBSCRIBE and its SUBACK. It therefore *may* cover a
//! record that was not yet committed at the SUBSCRIBE, and *must* cover one that was sent after the
//! SUBACK, or that follows a record that it covered.

use std::time::Duration;

use highwater_protocol_mqtt::topic;

use super::is_exact;
use crate::exec;
use crate::history::mqtt::{CommittedLog, Connection, Delivery, Message, Subscription};
use crate::history::{Failure, History, TopicPartition};
use crate::workload::Workload;

/// Checks the live deliveries of connection `index`. Returns, for each subscription, the position
/// of the first delivery that was certainly made for it.
pub fn check(history: &History, index: usize) -> Result<Vec<usize>, Failure> {
    let connection = &history.mqtt.connections[index];
    let mut first_live = vec![usize::MAX; connection.subscriptions.len()];
    for place in history.mqtt.logs.keys() {
        if is_exact(history, *place) {
            Reader::new(history, index, *place).replay(&mut first_live)?;
        }
    }
    Ok(first_live)
}

/// Checks that every open connection has received all that it must. Of a partition that may have
/// lost records, that is what was sent after `since`.
///
/// # Errors
/// A liveness failure that names the first missing message, or a violation in the deliveries.
pub fn check_caught_up(workload: &Workload, since: Duration) -> Result<(), Failure> {
    let history = workload.history.borrow();
    let connections = history.mqtt.connections.iter().enumerate();
    for (index, connection) in connections.filter(|(_, one)| one.end.is_none()) {
        for place in history.mqtt.logs.keys() {
            let mut reader = Reader::new(&history, index, *place);
            let missing = if is_exact(&history, *place) {
                reader.replay(&mut vec![usize::MAX; connection.subscriptions.len()])?;
                reader.skip_to(i64::MAX, exec::now()).err()
            } else if workload.may_advance_log_start(*place) {
                None
            } else {
                reader.missing_since(since)
            };
            if let Some(message) = missing {
                return Err(Failure::liveness(
                    "MQTT progress: subscribers catch up after the faults end",
                    format!("connection {index} has not received {message}"),
                ));
            }
        }
    }
    Ok(())
}

/// Whether `delivery` is a retained message that a SUBSCRIBE asked for.
pub fn is_retained(connection: &Connection, delivery: &Delivery) -> bool {
    let mut all = connection.subscriptions.iter();
    delivery.retain && !all.any(|one| one.options.retain_as_published)
}

/// Whether the no-local option of `subscription` excludes `message`.
pub fn is_local(
    history: &History,
    connection: &Connection,
    subscription: &Subscription,
    message: &Message,
) -> bool {
    let sender = history.mqtt.sender(message);
    subscription.options.no_local && sender.is_some_and(|one| one.client_id == connection.client_id)
}

/// Follows one connection through one partition.
struct Reader<'a> {
    history: &'a History,
    index: usize,
    connection: &'a Connection,
    place: TopicPartition,
    log: &'a CommittedLog,
    /// The position in `log.messages` after the last delivered or skipped message.
    next: usize,
    /// Whether each subscription certainly starts at or before `next`.
    has_started: Vec<bool>,
}

impl<'a> Reader<'a> {
    fn new(history: &'a History, index: usize, place: TopicPartition) -> Self {
        let connection = &history.mqtt.connections[index];
        Self {
            history,
            index,
            connection,
            place,
            log: &history.mqtt.logs[&place],
            next: 0,
            has_started: vec![false; connection.subscriptions.len()],
        }
    }

    /// Checks the live deliveries from the partition, and lowers `first_live` to them.
    fn replay(&mut self, first_live: &mut [usize]) -> Result<(), Failure> {
        for (position, delivery) in self.connection.deliveries.iter().enumerate() {
            let message = &self.history.mqtt.messages[delivery.message];
            if message.place != self.place || is_retained(self.connection, delivery) {
                continue;
            }
            let covering = self
                .deliver(delivery, message)
                .map_err(|(property, what)| {
                    let (index, at) = (self.index, delivery.at);
                    let what = format!("connection {index} received {message} at {at:?}{what}");
                    Failure::safety(property, what)
                })?;
            for subscription in covering {
                self.has_started[subscription] = true;
                first_live[subscription] = first_live[subscription].min(position);
            }
        }
        Ok(())
    }

    /// Checks one delivery and returns the subscriptions that certainly cover it.
    fn deliver(
        &mut self,
        delivery: &Delivery,
        message: &Message,
    ) -> Result<Vec<usize>, (&'static str, String)> {
        let Some((offset, _)) = message.committed else {
            let property = "MQTT read stability: a subscriber receives only committed messages";
            return Err((property, String::new()));
        };
        if let Err(missing) = self.skip_to(offset, delivery.at) {
            let property = "no MQTT gaps: a subscriber receives every matching message";
            return Err((property, format!(", but not {missing}")));
        }
        if self.log.messages.get(self.next) != Some(&(offset, delivery.message)) {
            let property = "MQTT delivery order: messages arrive once and in partition order";
            return Err((property, String::new()));
        }
        let must = self.must_cover(message, delivery.at);
        self.next += 1;
        let all = &self.connection.subscriptions;
        let may = (0..all.len()).filter(|at| self.may_cover(&all[*at], message, delivery.at));
        let may: Vec<usize> = may.collect();
        let qos = |set: &[usize]| {
            let granted = set.iter().map(|at| all[*at].options.qos).max();
            granted.map(|granted| granted.min(message.qos))
        };
        let has_id = |at: &usize| all[*at].id.is_none_or(|id| delivery.ids.contains(&id));
        let is_known = |id: &u32| may.iter().any(|at| all[*at].id == Some(*id));
        let keeps_retain = all.iter().any(|one| one.options.retain_as_published);
        let is_right = (qos(&must)..=qos(&may)).contains(&Some(delivery.qos))
            && must.iter().all(has_id)
            && delivery.ids.iter().all(is_known)
            && delivery.retain == (keeps_retain && message.retain);
        let property = match may[..] {
            [] => "MQTT subscriptions: a message is delivered only within a matching subscription",
            [_] if is_right => return Ok(may),
            _ if is_right => return Ok(must),
            _ => "MQTT delivery options: QoS, retain flag and identifiers follow the subscriptions",
        };
        Err((property, format!(": {delivery:?}, {all:?}")))
    }

    /// Passes the messages below `offset`, which the subscriber had not received at `at`.
    ///
    /// # Errors
    /// The first of them that the subscriber had to receive.
    fn skip_to(&mut self, offset: i64, at: Duration) -> Result<(), &'a Message> {
        let log_start = self.log.start_at(at);
        while let Some((skipped, index)) = self
            .log
            .messages
            .get(self.next)
            .filter(|one| one.0 < offset)
        {
            let message = &self.history.mqtt.messages[*index];
            if !self.must_cover(message, at).is_empty() && *skipped >= log_start {
                return Err(message);
            }
            self.next += 1;
        }
        Ok(())
    }

    /// An acknowledged message that was sent after `since`, and that the subscriber lacks.
    fn missing_since(&mut self, since: Duration) -> Option<&'a Message> {
        let (place, deliveries) = (self.place, &self.connection.deliveries);
        let messages = self.history.mqtt.messages.iter().enumerate();
        let mut missing = messages.filter(|(index, message)| {
            let is_recent = message.is_acked && message.sent >= since && message.place == place;
            is_recent && deliveries.iter().rev().all(|one| one.message != *index)
        });
        let found = missing.find(|(_, message)| !self.must_cover(message, exec::now()).is_empty());
        found.map(|(_, message)| message)
    }

    fn matches(&self, subscription: &Subscription, message: &Message) -> bool {
        topic::matches(subscription.filter, message.topic)
            && !is_local(self.history, self.connection, subscription, message)
    }

    /// The subscriptions that must cover `message`, the next one in the log, at the time `at`.
    fn must_cover(&mut self, message: &Message, at: Duration) -> Vec<usize> {
        let mut covering = Vec::new();
        for (index, one) in self.connection.subscriptions.iter().enumerate() {
            self.has_started[index] |= one
                .subscribe
                .acked
                .is_some_and(|acked| acked < message.sent);
            let is_active = one.unsubscribe.is_none_or(|request| at < request.sent);
            if self.has_started[index] && is_active && self.matches(one, message) {
                covering.push(index);
            }
        }
        covering
    }

    fn may_cover(&self, subscription: &Subscription, message: &Message, at: Duration) -> bool {
        let subscribed = subscription.subscribe.sent;
        let is_older = message
            .committed
            .is_some_and(|(_, seen)| seen <= subscribed);
        let unsubscribed = subscription.unsubscribe.and_then(|request| request.acked);
        self.matches(subscription, message)
            && subscribed <= at
            && (!is_older || subscription.may_start_early)
            && unsubscribed.is_none_or(|acked| message.sent <= acked)
    }
}

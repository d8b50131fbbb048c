//! MQTT delivery: a subscriber receives exactly the committed records that match its
//! subscriptions, in partition order and once on each connection. A resumed session continues where
//! it was, without the QoS 0 messages of the meantime; `session.rs` checks what it may get again.
//!
//! A subscription starts somewhere between its SUBSCRIBE and its SUBACK. It therefore *may* cover a
//! record that was not yet committed at the SUBSCRIBE, and *must* cover one that was sent after the
//! SUBACK, or that follows a record that it covered.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_protocol_mqtt::{QoS, topic};
use highwater_timeline::text::joined;

use crate::exec;
use crate::exemption::{Exemption, Exemptions};
use crate::history::{Failure, History, MQTT_TOPIC, TopicPartition};
use crate::run::Run;
use crate::workloads::mqtt::history::{
    CommittedLog, Connection, Delivery, Message, Session, Subscription,
};

const GAPS: &str = "no MQTT gaps: a subscriber receives every matching message";
const ORDER: &str = "MQTT delivery order: messages arrive once and in partition order";

/// Checks the live deliveries of `session`. Returns, for each subscription, the position of the
/// first delivery that was certainly made for it.
pub fn check(
    history: &History,
    exemptions: &Exemptions,
    session: &Session,
) -> Result<Vec<usize>, Failure> {
    let mut first_live = vec![usize::MAX; session.subscriptions.len()];
    for partition in history.mqtt().logs.keys() {
        let mut reader = Reader::new(history, session, *partition);
        reader.replay(&mut first_live)?;
        for _ in 0..reader.undone_skips {
            exemptions.excuses(Exemption::SkipUndone, true);
        }
    }
    Ok(first_live)
}

/// Does the work of [`super::check_caught_up`] for the subscriptions of one connected session.
pub fn check_caught_up(run: &Run, session: &Session, since: Duration) -> Result<(), Failure> {
    let (history, index) = (run.history.borrow(), session.last_connection());
    for partition in history.mqtt().logs.keys() {
        let mut reader = Reader::new(&history, session, *partition);
        let missing = if session.has_replay() {
            super::replay::first_missing(&history, session, *partition)?
        } else {
            reader.replay(&mut vec![usize::MAX; session.subscriptions.len()])?;
            reader.skip_to(i64::MAX, index, exec::now()).err()
        };
        let may_be_deleted = partition.topic == MQTT_TOPIC && run.may_advance_log_start(*partition);
        let missing = missing.or_else(|| {
            let recent = Reader::new(&history, session, *partition).missing_since(since);
            recent.filter(|_| !may_be_deleted)
        });
        if let Some(message) = missing {
            return Err(Failure::liveness(
                "MQTT progress: subscribers catch up after the faults end",
                format!("connection {index} has not received {message}"),
            )
            .about(message)
            .about(&history.mqtt().connections[index]));
        }
    }
    Ok(())
}

/// Whether the no-local option of `subscription` excludes `message`.
pub fn is_local(
    history: &History,
    session: &Session,
    subscription: &Subscription,
    message: &Message,
) -> bool {
    let client_id = &history.mqtt().connections[session.last_connection()].client_id;
    let sender = history.mqtt().sender(message);
    subscription.options.no_local && sender.is_some_and(|one| one.client_id == *client_id)
}

/// Whether `id` belongs to a filter that matches `message` and was subscribed to before `delivery`.
/// A resend has these identifiers, because the broker does not store those of the first PUBLISH.
pub fn is_current_id(session: &Session, id: u32, delivery: &Delivery, message: &Message) -> bool {
    session.subscriptions.iter().any(|one| {
        one.id == Some(id)
            && one.subscribe.sent <= delivery.at
            && topic::matches(one.filter, message.topic)
    })
}

/// Follows one session through one partition.
struct Reader<'a> {
    history: &'a History,
    session: &'a Session,
    partition: TopicPartition,
    log: &'a CommittedLog,
    /// The position in `log.messages` after the last delivered or skipped message.
    next: usize,
    /// The connection and the offset of the previous delivery.
    previous: Option<(usize, i64)>,
    /// The messages that were delivered.
    received: BTreeSet<usize>,
    /// Whether each subscription certainly starts at or before `next`.
    has_started: Vec<bool>,
    /// The uses of [`Exemption::SkipUndone`].
    undone_skips: usize,
}

impl<'a> Reader<'a> {
    fn new(history: &'a History, session: &'a Session, partition: TopicPartition) -> Self {
        Self {
            history,
            session,
            partition,
            log: &history.mqtt().logs[&partition],
            next: 0,
            previous: None,
            received: BTreeSet::new(),
            undone_skips: 0,
            has_started: vec![false; session.subscriptions.len()],
        }
    }

    /// Checks the live deliveries from the partition, and lowers `first_live` to them.
    fn replay(&mut self, first_live: &mut [usize]) -> Result<(), Failure> {
        for (position, delivery) in self.session.deliveries.iter().enumerate() {
            let message = &self.history.mqtt().messages[delivery.message];
            if message.partition != self.partition
                || delivery.is_shared
                || !self.history.mqtt().is_exact(message)
                || self.session.is_retained(delivery)
            {
                continue;
            }
            let covering = self
                .deliver(delivery, message)
                .map_err(|(property, what)| {
                    let (index, at) = (delivery.connection, delivery.at);
                    // After a gap, the reader is at the message that is missing.
                    let subject = match property {
                        GAPS => &self.history.mqtt().messages[self.log.messages[self.next].1],
                        _ => message,
                    };
                    let what = format!("connection {index} received {message} at {at:?}{what}");
                    Failure::safety(property, what)
                        .about(subject)
                        .about(&self.history.mqtt().connections[index])
                        .since(at)
                })?;
            for subscription in covering {
                // Without a SUBACK, a subscription may be lost with its broker and start again.
                self.has_started[subscription] |=
                    self.session.subscriptions[subscription].subscribe.attempts == 1;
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
        if self.previous.replace((delivery.connection, offset))
            >= Some((delivery.connection, offset))
        {
            return Err((ORDER, String::new()));
        }
        if !self.received.insert(delivery.message) {
            return Ok(Vec::new());
        }
        if !self.history.mqtt().queues_qos0 && self.is_of_offline_time(delivery, message) {
            let property =
                "MQTT offline QoS 0: a resumed session skips the QoS 0 messages of the meantime";
            return Err((property, String::new()));
        }
        if let Err(missing) = self.skip_to(offset, delivery.connection, delivery.at) {
            return Err((GAPS, format!(", but not {missing}")));
        }
        if self.log.messages.get(self.next) != Some(&(offset, delivery.message)) {
            // An UNSUBSCRIBE without an UNSUBACK may be lost, after it made the broker skip this.
            let mut all = self.session.subscriptions.iter();
            let is_restored = all.any(|one| {
                one.unsubscribe.is_some_and(|request| request.attempts > 1)
                    && self.may_cover(one, message, delivery.at)
            });
            // So may the position after a message that had expired by another broker's clock only, or
            // whose deletion a crash has undone.
            let history = self.history.mqtt();
            let mut earlier = self
                .session
                .connections
                .iter()
                .filter(|it| **it < delivery.connection);
            let was_gone = history.may_have_expired(message, delivery.at)
                || offset < self.log.start_at(delivery.at);
            let is_restored = is_restored
                || was_gone && earlier.any(|it| history.connections[*it].may_be_rolled_back);
            self.undone_skips += usize::from(is_restored);
            return is_restored.then(Vec::new).ok_or((ORDER, String::new()));
        }
        let must = self.must_cover(message, delivery.connection, delivery.at);
        self.next += 1;
        let all = &self.session.subscriptions;
        let may = (0..all.len()).filter(|at| self.may_cover(&all[*at], message, delivery.at));
        let may: Vec<usize> = may.collect();
        let qos = |set: &[usize]| {
            let granted = set.iter().map(|at| all[*at].options.qos).max();
            granted.map(|granted| granted.min(message.qos))
        };
        let has_id = |at: &usize| all[*at].id.is_none_or(|id| delivery.ids.contains(&id));
        let is_known = |id: &u32| {
            may.iter().any(|at| all[*at].id == Some(*id))
                || delivery.dup && is_current_id(self.session, *id, delivery, message)
        };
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
        Err((
            property,
            format!(
                "; it arrived {delivery}, and the subscriptions are {}",
                joined(all)
            ),
        ))
    }

    /// The history of connection `index`, if it resumed the session.
    fn resuming(&self, index: usize) -> Option<&'a Connection> {
        (self.session.connections[0] != index).then(|| &self.history.mqtt().connections[index])
    }

    /// Whether `delivery` has QoS 0, and its `message` was committed before the session's resume.
    fn is_of_offline_time(&self, delivery: &Delivery, message: &Message) -> bool {
        let resumed = self.resuming(delivery.connection).map(|one| one.opened);
        delivery.qos == QoS::AtMostOnce
            && message
                .committed
                .is_some_and(|(_, seen)| Some(seen) < resumed)
    }

    /// Whether `mqtt.queue.qos0.messages` has kept `message` for `connection`: no earlier connection
    /// can have lost it.
    fn is_queued(&self, message: &Message, connection: usize) -> bool {
        let mqtt = self.history.mqtt();
        mqtt.queues_qos0
            && mqtt
                .rivals(connection)
                .take_while(|(it, _)| *it < connection)
                .last()
                .and_then(|(_, it)| mqtt.closed_by(it))
                .is_some_and(|closed| closed < message.sent)
    }

    /// Passes the messages below `offset`, which `connection` had not received at `at`.
    ///
    /// # Errors
    /// The first of them that the subscriber had to receive.
    fn skip_to(&mut self, offset: i64, connection: usize, at: Duration) -> Result<(), &'a Message> {
        let log_start = self.log.start_at(at);
        while let Some((skipped, index)) = self
            .log
            .messages
            .get(self.next)
            .filter(|one| one.0 < offset)
        {
            let message = &self.history.mqtt().messages[*index];
            if self.history.mqtt().is_exact(message) {
                let covering = self.must_cover(message, connection, at);
                let is_kept = |index: &usize| *skipped >= log_start || self.waits(*index, message);
                if covering.iter().any(is_kept)
                    && !self.history.mqtt().may_have_expired(message, at)
                {
                    return Err(message);
                }
            }
            self.next += 1;
        }
        Ok(())
    }

    /// Whether retention had to keep `message` for the subscription `index`.
    fn waits(&self, index: usize, message: &Message) -> bool {
        let (mqtt, subscription) = (self.history.mqtt(), &self.session.subscriptions[index]);
        mqtt.is_known_reader(self.session)
            && mqtt.is_kept(message, subscription.options.qos)
            && (subscription.subscribe.acked).is_some_and(|acked| acked < message.sent)
    }

    /// An acknowledged message in a lost range that was sent after `since`, and that the subscriber lacks.
    fn missing_since(&mut self, since: Duration) -> Option<&'a Message> {
        let (partition, deliveries) = (self.partition, &self.session.deliveries);
        let messages = self.history.mqtt().messages.iter().enumerate();
        let mut missing = messages.filter(|(index, message)| {
            let is_recent = message.is_acked
                && message.sent >= since
                && message.partition == partition
                && !self.history.mqtt().is_exact(message)
                && !self.history.mqtt().may_have_expired(message, exec::now());
            is_recent && deliveries.iter().rev().all(|one| one.message != *index)
        });
        let found = missing.find(|(_, message)| {
            !self
                .must_cover(message, self.session.last_connection(), exec::now())
                .is_empty()
        });
        found.map(|(_, message)| message)
    }

    fn matches(&self, subscription: &Subscription, message: &Message) -> bool {
        topic::matches(subscription.filter, message.topic)
            && !is_local(self.history, self.session, subscription, message)
    }

    /// The subscriptions that must cover `message`, the next one in the log, on `connection` at the
    /// time `at`.
    fn must_cover(&mut self, message: &Message, connection: usize, at: Duration) -> Vec<usize> {
        let resumed = self.resuming(connection).and_then(|one| one.accepted);
        let is_qos0_due = resumed < Some(message.sent) || self.is_queued(message, connection);
        let mut covering = Vec::new();
        for (index, one) in self.session.subscriptions.iter().enumerate() {
            self.has_started[index] |= one
                .subscribe
                .acked
                .is_some_and(|acked| acked < message.sent);
            let is_active = one.unsubscribe.is_none_or(|request| at < request.sent);
            let is_kept = one.options.qos.min(message.qos) != QoS::AtMostOnce || is_qos0_due;
            if self.has_started[index] && is_active && is_kept && self.matches(one, message) {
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

//! Explains what became of a record that reaches its consumer as an MQTT message.

use highwater_protocol_mqtt::topic;

use super::{Cause, RecordHistory, advice, is_just_before};
use crate::run::finding::{Step, fault_at};
use crate::traffic::{Delivery, Mode, Origin, Session};

impl<'a> RecordHistory<'a, '_> {
    /// `None` if no MQTT client of the command could have wanted the record.
    pub(super) fn undelivered_message(&self) -> Option<Cause<'a>> {
        let Some((session, delivery)) = self.deliveries().pop() else {
            return self.never_delivered();
        };
        let (evidence, name) = (self.evidence(), self.name());
        let origin = Origin {
            at: delivery.acknowledged.unwrap_or(delivery.at),
            ..session.origin.clone()
        };
        let acknowledgement = delivery
            .acknowledged
            .map(|at| Step::new(at, "acknowledges it"));
        let steps = acknowledgement
            .into_iter()
            .chain([self.delivery_step(delivery)]);
        let kill = evidence.kill_of(&origin);
        let mut writes = evidence.traffic.writes.iter();
        let failed = writes.find(|write| {
            write.origin.at >= delivery.at
                && write.origin.incarnation == origin.incarnation
                && evidence.is_given_up(write)
        });
        let cause = if delivery.qos == 0 && session.is_interrupted {
            let text = format!(
                "{name} was delivered with QoS 0, so it was not sent again after the connection had ended"
            );
            Cause::new(&origin, text, advice::USE_QOS_1)
                .with_fault(session.end.and_then(|end| fault_at(&evidence.faults, end)))
        } else if delivery.qos > 0 && delivery.acknowledged.is_none() {
            return self.never_delivered();
        } else if let Some(kill) =
            kill.filter(|kill| failed.is_none_or(|write| is_just_before(&write.origin, kill)))
        {
            let text = format!(
                "the client acknowledged {name} before its result was stored, and was killed"
            );
            Cause::new(&origin, text, advice::ACK_AFTER_PROCESSING).with_fault(Some(kill))
        } else if let Some(write) = failed {
            let text =
                format!("the client acknowledged {name}, and gave up on a write that followed");
            Cause::new(&origin, text, advice::HANDLE_SEND_ERRORS)
                .with_steps([evidence.write_step(write)])
                .with_fault(fault_at(&evidence.faults, write.origin.at))
        } else {
            let text = format!("the client received {name}, but no result was stored");
            Cause::new(&origin, text, advice::DO_NOT_DROP)
        };
        Some(cause.with_steps(steps))
    }

    pub(super) fn redelivered_message(&self) -> Option<Cause<'a>> {
        let [(_, first), .., (session, last)] = self.deliveries()[..] else {
            return None;
        };
        let text = format!(
            "{} was delivered again, which QoS 1 allows; it was processed both times",
            self.name()
        );
        let origin = Origin {
            at: last.at,
            ..session.origin.clone()
        };
        let cause = Cause::new(&origin, text, advice::PROCESS_IDEMPOTENTLY)
            .with_steps([first, last].map(|delivery| self.delivery_step(delivery)));
        Some(cause.with_fault(self.evidence().interruption(first.at..=last.at)))
    }

    /// No session has kept the message until the client had acknowledged it.
    fn never_delivered(&self) -> Option<Cause<'a>> {
        let (evidence, content) = (self.evidence(), self.content());
        let traffic = &evidence.traffic;
        let (write, topic_name) = traffic.writes.iter().find_map(|write| match &write.mode {
            Mode::Mqtt { name, .. } if write.records[0].content == content => Some((write, name)),
            _ => None,
        })?;
        let subscribers = evidence.sessions().filter_map(|session| {
            let mut subscriptions = session.subscriptions.iter();
            let subscription = subscriptions.find(|subscription| {
                topic::is_shared(&subscription.filter)
                    || topic::matches(&subscription.filter, topic_name)
            })?;
            Some((session, subscription))
        });
        let subscribers = Vec::from_iter(subscribers);
        let since = self
            .deliveries()
            .last()
            .map_or(write.origin.at, |(_, delivery)| delivery.at);
        let mut later = subscribers
            .iter()
            .filter(|(session, _)| session.accepted >= since);
        let new = later.find(|(session, _)| !session.is_resumed);
        let (session, subscription) = new.or(subscribers.last())?;
        let name = self.name();
        let (text, fix) = if subscription.qos == 0 || !write.expects_ack() {
            (
                format!(
                    "{name} had QoS 0, so the broker did not keep it for the absent subscriber"
                ),
                advice::USE_QOS_1,
            )
        } else if new.is_none() {
            let fix = "check that the client reconnects, and acknowledges each message; raise --idle if it needs more time";
            (
                format!("{name} was still waiting in the subscriber's session at the end"),
                fix,
            )
        } else if session.is_persistent && !session.clean_start {
            let fix = "use the same client id at each start, and a session expiry interval that outlasts an outage; \
                let --setup create the session before it publishes";
            (
                format!("the broker had no session for this client id that could have kept {name}"),
                fix,
            )
        } else {
            (
                format!("the subscriber began a clean session, so nothing had kept {name} for it"),
                advice::USE_PERSISTENT_SESSION,
            )
        };
        let state = if session.is_resumed {
            "resumes its session"
        } else {
            "gets a new session"
        };
        let step = Step::new(session.accepted, format!("connects, and {state}"));
        Some(Cause::new(&session.origin, text, fix).with_steps([step]))
    }

    fn deliveries(&self) -> Vec<(&'a Session, &'a Delivery)> {
        let content = self.content();
        let mut deliveries = Vec::new();
        for session in self.evidence().sessions() {
            let received = session
                .received
                .iter()
                .filter(|delivery| delivery.content == content);
            deliveries.extend(received.map(|delivery| (session, delivery)));
        }
        deliveries.sort_by_key(|(_, delivery)| delivery.at);
        deliveries
    }

    fn delivery_step(&self, delivery: &Delivery) -> Step {
        Step::new(
            delivery.at,
            format!("receives {} with QoS {}", self.name(), delivery.qos),
        )
    }
}

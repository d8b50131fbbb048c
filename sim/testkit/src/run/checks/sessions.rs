//! Finds the MQTT messages that a subscriber missed after a fault had ended its connection.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_protocol_mqtt::topic;

use super::Evidence;
use super::advice::{USE_PERSISTENT_SESSION, USE_QOS_1};
use crate::run::finding::{Finding, Kind, Step, counted};
use crate::traffic::{Mode, Origin, Session, Subscription, Write};
use crate::world::{FaultKind, InjectedFault};

pub(super) fn check(evidence: &Evidence) -> Vec<Finding> {
    let sessions = evidence.traffic.sessions.iter();
    let mut findings = Vec::new();
    for gap in sessions.filter_map(|(id, session)| Gap::after(evidence, *id, session)) {
        let subscriptions = gap
            .session
            .subscriptions
            .iter()
            .filter(|it| !it.is_unsubscribed);
        findings.extend(subscriptions.filter_map(|it| gap.missed(it)));
    }
    findings
}

/// The time after an interrupted connection.
struct Gap<'a> {
    evidence: &'a Evidence,
    session: &'a Session,
    start: Duration,
    fault: &'a InjectedFault,
    /// The later connections of all clients.
    later: Vec<&'a Session>,
    /// Those with the same client id.
    reconnects: Vec<&'a Session>,
}

impl<'a> Gap<'a> {
    fn after(evidence: &'a Evidence, id: u64, session: &'a Session) -> Option<Self> {
        let start = session.end.filter(|_| session.is_interrupted)?;
        let fault = evidence.faults.iter().rfind(|it| it.start <= start)?;
        let later = Vec::from_iter(evidence.traffic.sessions.range(id + 1..).map(|it| it.1));
        let client = &session.origin.client;
        let mut reconnects = later.clone();
        reconnects.retain(|it| !client.is_empty() && it.origin.client == *client);
        let is_takeover = start > fault.end && reconnects.iter().any(|it| it.origin.at <= start);
        (!is_takeover).then_some(Self {
            evidence,
            session,
            start,
            fault,
            later,
            reconnects,
        })
    }

    fn missed(&self, subscription: &Subscription) -> Option<Finding> {
        let filter = &subscription.filter;
        let next = self.reconnects.first();
        // Any member's session keeps a shared subscription.
        let is_kept = next.map_or(self.session.is_persistent, |it| it.is_resumed)
            || self
                .receivers(filter)
                .any(|it| it.is_persistent && it.origin.client != self.session.origin.client);
        let renewal = self.renewal(filter);
        let mut writes = self.undelivered(subscription);
        writes.retain(|it| {
            (self.start..renewal.unwrap_or(Duration::MAX)).contains(&published(it))
                && (!is_kept || subscription.qos == 0 || it.ack.is_none())
        });
        // Without a renewal, the client is known to want messages only while it is connected.
        let ends = self
            .reconnects
            .iter()
            .map(|it| it.end.unwrap_or(Duration::MAX));
        let end = renewal.unwrap_or(ends.fold(self.fault.end, Duration::max));
        let has_expired = self.session.is_persistent && next.is_some_and(|it| !it.clean_start);
        let (kind, when, fix) = if writes.iter().all(|it| published(it) >= end) {
            (
                Kind::Unchecked,
                "after it had gone without subscribing again",
                "if the client needs them, reconnect and subscribe again; --check decides that",
            )
        } else if is_kept {
            (
                Kind::Missed,
                "while it was disconnected, and QoS 0 applied",
                USE_QOS_1,
            )
        } else if has_expired && self.may_have_skipped_time(end) {
            (
                Kind::Unchecked,
                "while its session expired, perhaps because the kit skipped time",
                "decide with --check, or run with --without evict and without --kill",
            )
        } else if has_expired {
            (
                Kind::Missed,
                "while it was disconnected and its session expired",
                "raise the session expiry interval",
            )
        } else if renewal.is_none() && next.is_some() {
            (
                Kind::Missed,
                "after its clean session ended; it did not subscribe again",
                USE_PERSISTENT_SESSION,
            )
        } else {
            (
                Kind::Missed,
                "while its clean session was disconnected",
                USE_PERSISTENT_SESSION,
            )
        };
        writes.retain(|it| kind == Kind::Unchecked || published(it) < end);
        let messages = counted(writes.len(), "message");
        let message = format!("never got {messages} for {filter}, published {when}");
        let origin = Origin {
            at: self.start,
            ..self.session.origin.clone()
        };
        let steps = [
            Some(Step::of_fault(self.fault)),
            Some(Step::new(self.start, "loses its connection")),
            renewal.map(|at| Step::new(at, "has its subscription again")),
        ];
        let mut finding = Finding::new(kind, &origin, message, fix)
            .with_fault(Some(self.fault))
            .with_steps(steps.into_iter().flatten());
        if let Some(topic) = self.evidence.stored.topics.get(&writes.last()?.topic) {
            let contents = BTreeSet::from_iter(writes.iter().map(|it| it.records[0].content));
            let copies = topic
                .records()
                .filter(|it| contents.contains(&it.1.content));
            let positions = Vec::from_iter(copies.map(|it| it.0));
            let prefix = if positions.len() > writes.len() {
                "among "
            } else {
                ""
            };
            finding = finding.with_records(&topic.name, positions);
            finding.records = finding.records.map(|it| format!("{prefix}{it}"));
        }
        finding.topic = Some(filter.clone());
        Some(finding)
    }

    /// When the client had the subscription again.
    fn renewal(&self, filter: &str) -> Option<Duration> {
        if let Some(next) = self.reconnects.first().filter(|it| it.is_resumed) {
            return Some(next.accepted);
        }
        // If the client id does not return, the client may have generated a new one.
        let sessions = if self.reconnects.is_empty() {
            &self.later
        } else {
            &self.reconnects
        };
        let subscriptions = sessions.iter().flat_map(|it| &it.subscriptions);
        subscriptions
            .filter(|it| it.filter == filter && it.at >= self.start)
            .map(|it| it.at)
            .min()
    }

    fn may_have_skipped_time(&self, end: Duration) -> bool {
        self.evidence.faults.iter().any(|it| {
            (it.kind == FaultKind::Evict || it.kind.is_kill())
                && it.start < end
                && it.end >= self.start
        })
    }

    /// The connections of the client, and of the other members of a shared subscription.
    fn receivers(&self, filter: &str) -> impl Iterator<Item = &Session> {
        self.evidence.traffic.sessions.values().filter(move |it| {
            it.origin.client == self.session.origin.client
                || topic::is_shared(filter) && it.subscriptions.iter().any(|it| it.filter == filter)
        })
    }

    /// Each delivery accounts for one message: the last with its content that was sent before it.
    fn undelivered(&self, subscription: &Subscription) -> Vec<&'a Write> {
        let mut attempts = BTreeMap::new();
        let mut messages = BTreeMap::new();
        for (index, write) in self.evidence.traffic.writes.iter().enumerate() {
            if let Mode::Mqtt { .. } = write.mode {
                let content = write.records[0].content;
                let id = (&write.origin.client, content);
                let sent = *attempts.entry(id).or_insert(write.origin.at);
                if write.is_complete() {
                    attempts.remove(&id);
                    messages.insert((content, sent, index), write);
                }
            }
        }
        let mut filter = subscription.filter.as_str();
        for it in self.receivers(filter).flat_map(|it| &it.received) {
            let earlier = (it.content, Duration::ZERO, 0)..(it.content, it.at, usize::MAX);
            if let Some((&key, _)) = messages.range(earlier).next_back() {
                messages.remove(&key);
            }
        }
        if topic::is_shared(filter) {
            filter = filter.splitn(3, '/').nth(2).unwrap_or_default();
        }
        let is_expected = |write: &&Write| {
            // Of retained messages, a subscriber expects only the last.
            matches!(&write.mode, Mode::Mqtt { name, retain: false, .. } if topic::matches(filter, name))
                && !(subscription.no_local && write.origin.client == self.session.origin.client)
        };
        messages.into_values().filter(is_expected).collect()
    }
}

fn published(write: &Write) -> Duration {
    write.ack.map_or(write.origin.at, |it| it.at)
}

//! Shared subscriptions: each matching message reaches one member of a group. Source: MQTT 5, 4.8.2.

mod by_name;

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol_mqtt::{QoS, topic};
use highwater_timeline::Actor;

use super::session::lifetime::{AWAITED_EXPIRY_MAX, has_expired};
use crate::exec;
use crate::exemption::{Exemption, Exemptions};
use crate::history::{Failure, History};
use crate::workloads::mqtt::clients::{SHARED_FILTERS, SHARED_TOPICS};
use crate::workloads::mqtt::history::{
    Connection, Delivery, Message, MqttHistory, Session, Subscription,
};
use crate::workloads::mqtt::session_plan::BY_NAME_GROUP;

/// How late the simulator may record a new leader of `__mqtt_sessions`.
const OBSERVATION_DELAY: Duration = Duration::from_millis(250);

/// Checks the deliveries of every group, and counts the exemptions of [`check_caught_up`].
pub fn check(history: &History, exemptions: &Exemptions) -> Result<(), Failure> {
    for group in SHARED_FILTERS.map(|filter| Group::new(history, filter)) {
        for (message, receipts) in &group.receipts {
            let message = &history.mqtt().messages[*message];
            if history.mqtt().is_exact(message) {
                receipts
                    .iter()
                    .try_for_each(|one| group.check_receipt(message, one))?;
                group.check_repetitions(message, receipts, exemptions)?;
            }
        }
        if group.filter == SHARED_FILTERS[BY_NAME_GROUP] {
            by_name::check(&group, exemptions)?;
        }
        for message in group.missing() {
            exemptions.excuses(Exemption::SharedMemberGone, group.may_be_lost(message));
        }
    }
    Ok(())
}

/// Checks that every group which still has a connected member has dispatched all messages.
///
/// # Errors
/// A liveness failure that names the first missing message.
pub fn check_caught_up(history: &History) -> Result<(), Failure> {
    for group in SHARED_FILTERS.map(|filter| Group::new(history, filter)) {
        if let Some(message) = group.missing().find(|one| !group.may_be_lost(one)) {
            let what = format!(
                "no member of {} has received and acknowledged {message}",
                group.filter
            );
            let property = "shared delivery: every matching message reaches a member of the group";
            return Err(Failure::liveness(property, what)
                .about(message)
                .about(Actor::SharedSubscription(group.filter.to_owned()))
                .since(message.sent));
        }
    }
    Ok(())
}

/// Whether the group may have lost track of `delivery` by the time `until`.
pub fn may_repeat(history: &MqttHistory, delivery: &Delivery, until: Duration) -> bool {
    let connection = &history.connections[delivery.connection];
    let sent = history.messages[delivery.message].sent;
    let subscription = connection
        .session
        .and_then(|it| history.sessions[it].shared_subscription());
    // A group that is not by name hands out QoS 1 messages before it saves them, and its old
    // dispatcher cannot save once the group has moved.
    let has_moved = subscription.is_some_and(|it| it.filter != SHARED_FILTERS[BY_NAME_GROUP])
        && !history
            .coordinator_changes
            .is_undisturbed(sent..until.saturating_add(OBSERVATION_DELAY));
    has_moved
        || history.may_be_unsaved(delivery.arrival())
        || !history.faults.of(connection).is_undisturbed(sent..until)
}

/// A session that has joined a group.
#[derive(Clone, Copy)]
struct Member<'a> {
    session: &'a Session,
    subscription: &'a Subscription,
    last_connection: &'a Connection,
}

/// A message that a member took for a new one, with the resends that followed.
struct Receipt<'a> {
    member: Member<'a>,
    delivery: &'a Delivery,
    /// The position of `delivery` in the member's session.
    position: usize,
    /// Whether the message must go to another member once this one has left.
    is_open: bool,
    /// Whether the broker certainly got an acknowledgement before the member left.
    is_confirmed: bool,
}

/// One group over the whole run. It ends and starts again whenever it has no member.
struct Group<'a> {
    history: &'a History,
    filter: &'static str,
    members: Vec<Member<'a>>,
    receipts: BTreeMap<usize, Vec<Receipt<'a>>>,
}

impl<'a> Group<'a> {
    fn new(history: &'a History, filter: &'static str) -> Self {
        let member = |session: &'a Session| {
            Some(Member {
                session,
                subscription: session
                    .shared_subscription()
                    .filter(|one| one.filter == filter)?,
                last_connection: &history.mqtt().connections[session.last_connection()],
            })
        };
        let members: Vec<Member<'a>> = history.mqtt().sessions.iter().filter_map(member).collect();
        let mut receipts = BTreeMap::<usize, Vec<Receipt<'a>>>::new();
        for member in members.iter().copied() {
            let deliveries = member.session.deliveries.iter().enumerate();
            for (position, delivery) in deliveries.filter(|(_, one)| one.is_shared) {
                let served = history.mqtt().connections[delivery.connection].served;
                let left = member
                    .subscription
                    .unsubscribe
                    .map_or(Duration::MAX, |request| request.sent);
                let is_confirmed = delivery.is_acked && delivery.at < served.min(left);
                let is_open = delivery.qos == QoS::AtLeastOnce && !delivery.is_acked;
                let all = receipts.entry(delivery.message).or_default();
                match all
                    .last_mut()
                    .filter(|_| member.session.is_resend(position))
                {
                    Some(original) => {
                        original.is_open &= is_open;
                        original.is_confirmed |= is_confirmed;
                    }
                    None => all.push(Receipt {
                        member,
                        delivery,
                        position,
                        is_open,
                        is_confirmed,
                    }),
                }
            }
        }
        Self {
            history,
            filter,
            members,
            receipts,
        }
    }

    fn check_receipt(&self, message: &Message, receipt: &Receipt<'_>) -> Result<(), Failure> {
        let (delivery, subscription) = (receipt.delivery, receipt.member.subscription);
        let mut subscriptions = self.members.iter().map(|member| member.subscription);
        let is_in_group = message.committed.is_some_and(|(_, seen)| {
            subscriptions.any(|one| one.may_start_early || one.subscribe.sent < seen)
        });
        let unsubscribed = subscription.unsubscribe.and_then(|request| request.acked);
        // A resend may come after the subscription and its options are gone.
        let has_options = delivery.ids == subscription.id.as_slice()
            || delivery.dup && subscription.unsubscribe.is_some();
        let property = if !is_in_group || unsubscribed.is_some_and(|acked| acked < message.sent) {
            "shared subscriptions: a member gets committed messages, from the group's start until it leaves"
        } else if self.has_ended_between(message, subscription) {
            "shared group expiry: a group and its backlog end with the session of its last member"
        } else if delivery.qos != message.qos.min(subscription.options.qos)
            || delivery.retain != (message.retain && subscription.options.retain_as_published)
            || !has_options
        {
            "MQTT delivery options: QoS, retain flag and identifiers follow the subscriptions"
        } else {
            return Ok(());
        };
        let what = format!("{message} was received {delivery} for {subscription}");
        Err(Failure::safety(property, what)
            .about(message)
            .about(Actor::SharedSubscription(self.filter.to_owned()))
            .since(delivery.at))
    }

    /// Whether a member found the group without any session, after `message` was committed and no
    /// later than `subscription`.
    fn has_ended_between(&self, message: &Message, subscription: &Subscription) -> bool {
        let history = self.history.mqtt();
        let has_ended = |member: &Member<'_>, at| {
            let last = member.last_connection;
            let mut rivals = history.rivals(member.session.last_connection());
            history.closed_by(last).is_some_and(|closed| closed < at)
                && has_expired(history, last, at)
                && !rivals.any(|(_, one)| {
                    one.session.is_none() && history.may_connect_after(one, last.opened)
                })
        };
        let all = || self.members.iter().map(|member| member.subscription);
        let seen = message.committed.map_or(Duration::MAX, |(_, seen)| seen);
        let joins = all().map(|one| one.subscribe.sent);
        let mut joins = joins.filter(|at| (seen..=subscription.subscribe.sent).contains(at));
        !all().any(|one| one.may_start_early)
            && joins.any(|at| {
                let mut members = self.members.iter();
                members.all(|one| at <= one.subscription.subscribe.sent || has_ended(one, at))
            })
    }

    fn check_repetitions(
        &self,
        message: &Message,
        receipts: &[Receipt<'_>],
        exemptions: &Exemptions,
    ) -> Result<(), Failure> {
        let times = receipts.iter().map(|one| one.delivery.at);
        let last = times.max().unwrap_or(message.sent);
        let once_count = receipts
            .iter()
            .filter(|one| one.delivery.qos != QoS::AtLeastOnce)
            .count();
        let is_returned = |one: &&Receipt<'_>| {
            let Member {
                subscription,
                last_connection,
                ..
            } = one.member;
            !one.is_confirmed
                && (last_connection.end.is_some() || subscription.unsubscribe.is_some())
        };
        let returned_count = receipts.iter().filter(is_returned).count();
        let is_disturbed = receipts
            .iter()
            .any(|it| may_repeat(self.history.mqtt(), it.delivery, last));
        let property = if once_count > 1 {
            "shared at most once: a QoS 0 or QoS 2 message reaches one member, once"
        } else if receipts.len() > 1 + returned_count
            && !exemptions.excuses(Exemption::SharedRedispatch, is_disturbed)
        {
            "no shared repeats: a QoS 1 message is dispatched again only if its member leaves"
        } else {
            return Ok(());
        };
        let connections: Vec<usize> = receipts.iter().map(|one| one.delivery.connection).collect();
        let what = format!(
            "{} sent {message} to the connections {connections:?}",
            self.filter
        );
        Err(Failure::safety(property, what)
            .about(message)
            .about(Actor::SharedSubscription(self.filter.to_owned()))
            .since(message.sent))
    }

    /// The messages that no member has received or, at QoS 1, acknowledged, although they were published after a member that
    /// is still connected had joined.
    fn missing(&self) -> impl Iterator<Item = &'a Message> {
        let remaining = self.members.iter().filter(|member| {
            member.last_connection.end.is_none() && member.subscription.unsubscribe.is_none()
        });
        let since = remaining
            .filter_map(|member| member.subscription.subscribe.acked)
            .min();
        let history = self.history;
        let granted = self
            .members
            .iter()
            .map(|it| it.subscription.options.qos)
            .min();
        let is_known = !history.mqtt().ended_by_limit.contains_key(self.filter);
        let is_kept = move |message: &Message| {
            is_known && granted.is_some_and(|qos| history.mqtt().is_kept(message, qos))
        };
        let messages = history.mqtt().messages.iter().enumerate();
        let missing = messages.filter(move |(index, message)| {
            since.is_some_and(|since| since < message.sent)
                && message.committed.is_some()
                && topic::matches(SHARED_TOPICS, message.topic)
                && (self.receipts.get(index)).is_none_or(|all| all.iter().all(|one| one.is_open))
                && history.mqtt().is_exact(message)
                && (!history.mqtt().is_deleted(message, exec::now()) || is_kept(message))
                && !history.mqtt().may_have_expired(message, exec::now())
        });
        missing.map(|(_, message)| message)
    }

    /// Whether `message` may have been sent to a member that never read it, and must not go to
    /// another.
    fn may_be_lost(&self, message: &Message) -> bool {
        let history = self.history.mqtt();
        let was_open = |connection: &Connection| {
            connection.end.is_some()
                && history
                    .closed_by(connection)
                    .is_none_or(|at| at > message.sent)
        };
        let mut members = self.members.iter();
        members.any(
            |Member {
                 session,
                 subscription,
                 last_connection,
             }| {
                let mut connections = session
                    .connections
                    .iter()
                    .map(|at| &history.connections[*at]);
                match message.qos.min(subscription.options.qos) {
                    // It is skipped as well while no member is connected.
                    QoS::AtMostOnce => {
                        let is_later = |one: &Connection| one.accepted > Some(message.sent);
                        connections.any(|one| was_open(one) || is_later(one))
                            || subscription
                                .unsubscribe
                                .is_some_and(|one| one.acked.is_none_or(|at| at > message.sent))
                            || !history
                                .faults
                                .of(last_connection)
                                .is_undisturbed(message.sent..Duration::MAX)
                    }
                    QoS::AtLeastOnce => self.is_offline(session),
                    // A CONNECT without a CONNACK may have resumed the session later.
                    QoS::ExactlyOnce => {
                        let mut rivals = history.rivals(session.last_connection());
                        was_open(last_connection)
                            || last_connection.end.is_some()
                                && rivals.any(|(_, one)| {
                                    one.session.is_none() && !one.clean_start && was_open(one)
                                })
                    }
                }
            },
        )
    }

    /// Whether `session` may outlast the run, with messages in flight, although its client has left.
    fn is_offline(&self, session: &Session) -> bool {
        let (history, last) = (self.history.mqtt(), session.last_connection());
        let is_replaced = history
            .rivals(last)
            .any(|(index, one)| index > last && one.session.is_some());
        let connection = &history.connections[last];
        connection.end.is_some() && connection.expiry_max() > AWAITED_EXPIRY_MAX && !is_replaced
    }
}

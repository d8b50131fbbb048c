//! Matches records against subscriptions and queues the messages for their sessions.

use std::rc::Rc;

use highwater_protocol_mqtt::QoS;
use highwater_types::{Offset, TopicIdPartition};

use super::match_budget::{ACL_STEPS, MatchBudget};
use super::message_set::MessageSetBuilder;
use super::queue::{Deliveries, Delivery, DeliveryQueue, QueuedSet};
use super::trie::{Matches, Scope};
use super::{DeliveryHub, Subscriber};
use crate::mapping::Message;
use crate::session::Subscription;

/// Who reads the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// The tailer, for the sessions at the tail. A session with this many queued bytes starts to
    /// lag. A large read can have a message that a blocked write keeps in memory.
    Tailer {
        queued_bytes_max: usize,
        is_large_read: bool,
    },
    /// One lagging session, for itself.
    CatchUp,
}

/// The result of [`dispatch`].
pub(crate) struct Dispatched {
    /// The offset of the first record that was not handled, if the call stopped early.
    pub(crate) stopped_at: Option<Offset>,
    pub(crate) dropped_headers: u64,
}

/// Queues the `messages` of `partition`, in order, for the sessions in `scope`, and wakes them.
///
/// A session gets one copy of a message however many of its filters match, at the highest granted
/// QoS and with all subscription identifiers. Source: MQTT 5, 3.3.4.
pub(crate) fn dispatch<'a>(
    (partition, messages): (
        TopicIdPartition,
        impl Iterator<Item = (Offset, Message<'a>)>,
    ),
    (scope, budget): (Scope, &mut MatchBudget),
    reader: Reader,
    hub: &DeliveryHub,
) -> Dispatched {
    let trie = hub.trie.borrow();
    let (mut set, mut receivers) = (MessageSetBuilder::default(), Vec::<&Subscriber>::new());
    let (mut matches, mut matched_topic) = (Matches::default(), "");
    let mut stopped_at = None;
    for (offset, message) in messages {
        if budget.is_exhausted() {
            stopped_at = Some(offset);
            break;
        }
        let mut visited = 0;
        if message.topic != matched_topic {
            visited = trie.find_in(scope, message.topic, &mut matches);
            matched_topic = message.topic;
        }
        let mut steps = visited + matches.values.len();
        let mut is_wanted = false;
        for of_session in matches.values.chunk_by(|a, b| Rc::ptr_eq(&a.1.0, &b.1.0)) {
            let subscriber = &*of_session[0].1.0;
            let subscriptions = of_session.iter().map(|(_, it)| &*it.1).filter(|it| {
                let is_own = || message.fields.client_id == Some(subscriber.client_id.as_bytes());
                let starts = match it.offline_qos.min(message.qos()) {
                    QoS::AtMostOnce if !subscriber.must_keep(&message) => &it.qos0_starts,
                    _ => &it.starts,
                };
                offset >= starts.of(partition)
                    && !(it.options.no_local && is_own())
                    && (!message.is_backlog || it.replay_end.is_some())
            });
            if subscriptions.clone().next().is_none() {
                continue;
            }
            // Every message is checked before it is written. If a filter is wider than the ACLs,
            // this earlier check keeps denied messages from taking memory and causing snapshots.
            if subscriber.has_logged_denial.get() {
                steps += ACL_STEPS;
                if !subscriber.may_receive(&hub.acls, message.topic, partition.topic) {
                    continue;
                }
            }
            let queue = &mut *subscriber.queue.borrow_mut();
            if queue.staged.list.is_empty() {
                if !admit((subscriber, queue), (partition, offset), reader, hub) {
                    continue;
                }
                receivers.push(subscriber);
            }
            stage(
                &mut queue.staged,
                set.next_index(),
                &message,
                subscriber.qos_of(&message),
                subscriptions,
            );
            is_wanted = true;
        }
        budget.spend(message.topic, steps);
        if is_wanted {
            set.push(offset, &message);
        }
    }
    let dropped_headers = set.dropped_headers;
    if !receivers.is_empty() {
        let set = set.finish(&hub.memory);
        for subscriber in receivers {
            let queue = &mut *subscriber.queue.borrow_mut();
            let queued = QueuedSet::new(
                (partition, &set),
                std::mem::take(&mut queue.staged),
                &hub.memory,
            );
            queue.push(queued.expect("a receiver has a delivery"));
            subscriber.wake();
        }
    }
    Dispatched {
        stopped_at,
        dropped_headers,
    }
}

/// Whether `queue` takes the message at `offset` and the rest of this read. If not, the session
/// lags.
fn admit(
    (subscriber, queue): (&Subscriber, &mut DeliveryQueue),
    (partition, offset): (TopicIdPartition, Offset),
    reader: Reader,
    hub: &DeliveryHub,
) -> bool {
    let Reader::Tailer {
        queued_bytes_max,
        is_large_read,
    } = reader
    else {
        return true;
    };
    if queue.cursors.contains_key(&partition) {
        return false;
    }
    let principal = subscriber.identity.owner();
    let is_full = match queue.live_len() {
        0 => is_large_read && hub.memory.is_overdrawn_for(principal, 0),
        len => len >= queued_bytes_max || hub.memory.is_exhausted_for(principal),
    };
    // The session may lag in a partition that has earlier messages of the same topic names.
    let limit = || {
        hub.tailer.limit(
            &hub.ctx.broker.metadata().state(),
            partition,
            &queue.cursors,
        )
    };
    let must_lag = is_full || !queue.cursors.is_empty() && limit() < Offset::MAX;
    if must_lag {
        queue.cursors.insert(partition, offset);
        subscriber.wake();
    }
    !must_lag
}

/// Adds the delivery of `message` for the matching `subscriptions` of one session.
#[inline]
fn stage<'s>(
    staged: &mut Deliveries,
    index: u32,
    message: &Message<'_>,
    qos: QoS,
    subscriptions: impl Iterator<Item = &'s Subscription>,
) {
    let mut delivery = Delivery {
        index,
        id_count: 0,
        qos: QoS::AtMostOnce,
        retain: false,
    };
    for Subscription { options, id, .. } in subscriptions {
        delivery.qos = delivery.qos.max(options.qos.min(qos));
        delivery.retain |= options.retain_as_published && message.fields.retain;
        if let Some(id) = id {
            delivery.id_count += 1;
            staged.subscription_ids.push_back(*id);
        }
    }
    staged.list.push_back(delivery);
}

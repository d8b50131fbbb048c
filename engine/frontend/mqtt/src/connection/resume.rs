//! Rebuilds a stored session on the core of its new connection. Source: MQTT 5, 4.1 and 4.4.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::access::ReadFailure;
use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::interval;
use highwater_types::{Offset, Principal, TopicIdPartition, plant};

use super::{Connection, presence, replay};
use crate::delivery::queue::RetainedScan;
use crate::delivery::subscription_memory::Usage;
use crate::filter::{filter_cost, is_presence, is_replay};
use crate::frontend::Hub;
use crate::mapping::offsets::StartOffsets;
use crate::session::Subscription;
use crate::store::format::{Progress, Source, StoredSubscription, decode_subscriptions};

const UNAVAILABLE: (ReasonCode, &str) = (
    ReasonCode::SERVER_UNAVAILABLE,
    "a partition that its session reads is unavailable",
);
/// How long a leader may take to confirm where its log ends.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

/// A session that its coordinator has handed over.
pub(crate) struct Resumed {
    subscriptions: Vec<StoredSubscription>,
    progress: Progress,
    /// The end offsets of the partitions before the CONNACK; empty without subscriptions.
    ends: StartOffsets,
    /// Whether a partition has lost records, so that the stored offsets are too high.
    is_truncated: bool,
}

impl Resumed {
    /// Decodes a session and asks where the log ends.
    ///
    /// # Errors
    /// The reason code for the CONNACK, and the explanation for the log.
    pub(super) async fn load(
        hub: &Hub,
        principal: &Principal,
        (subscriptions, progress): (Bytes, Bytes),
    ) -> Result<Self, (ReasonCode, &'static str)> {
        let decoded = decode_subscriptions(&subscriptions)
            .ok()
            .zip(Progress::decode(&progress).ok());
        let corrupt = (
            ReasonCode::UNSPECIFIED_ERROR,
            "its stored session is corrupt; delete it with `highwater session delete`",
        );
        let (mut subscriptions, mut progress) = decoded.ok_or(corrupt)?;
        let ends = if subscriptions.is_empty() {
            Some(StartOffsets::default())
        } else {
            hub.delivery
                .fetch_start_offsets(&filters_of(&subscriptions))
                .await
        };
        let ends = ends.ok_or(UNAVAILABLE)?;
        let mut highest = progress.positions.clone();
        own_starts(&mut subscriptions, &mut progress).for_each(|own| highest.raise(own.iter()));
        let mut is_truncated = false;
        for (partition, end) in ends.iter() {
            let position = highest.of(partition);
            if position > end
                && let Some(end) = Box::pin(end_before(hub, partition, position)).await?
            {
                progress.deleted_offsets += position.since(end);
                progress
                    .positions
                    .set(partition, end.min(progress.positions.of(partition)));
                for own in own_starts(&mut subscriptions, &mut progress)
                    .filter(|it| it.of(partition) > end)
                {
                    Rc::make_mut(own).set(partition, end);
                }
                is_truncated = true;
                hub.delivery.blocks.clear();
            }
        }
        let usage = Usage {
            new_levels: subscriptions.iter().map(|it| filter_cost(&it.filter)).sum(),
            count: subscriptions.len(),
            text_len: subscriptions.iter().map(|it| it.filter.len()).sum(),
            scan_levels: progress.scans.iter().map(|it| filter_cost(&it.0)).sum(),
            member_count: subscriptions
                .iter()
                .filter(|it| matches!(it.source, Source::Member(_)))
                .count(),
        };
        let _turn = hub.delivery.levels.turn(principal, usage.new_levels).await;
        // After the last await, so that concurrent CONNECTs see each other's filters.
        if !hub.delivery.levels.admits(principal, usage) {
            return Err((
                ReasonCode::QUOTA_EXCEEDED,
                "the filters of its session exceed its user's share of memory.limit",
            ));
        }
        Ok(Self {
            subscriptions,
            progress,
            ends,
            is_truncated,
        })
    }
}

/// The log end offset, if `partition` has lost the records before `position`. A deposed leader reports
/// an earlier end too, but only a confirmed one rejects a read. Without an answer the session must not
/// resume, because it would skip the new records below `position`.
async fn end_before(
    hub: &Hub,
    partition: TopicIdPartition,
    position: Offset,
) -> Result<Option<Offset>, (ReasonCode, &'static str)> {
    let deadline = hub.runtime().mono() + CONFIRMATION_TIMEOUT;
    while hub.runtime().mono() < deadline {
        match hub
            .router
            .read(partition, position, 1, Duration::ZERO)
            .await
        {
            Ok(_) => return Ok(None),
            Err(ReadFailure::OutOfRange { end, .. }) => return Ok((end < position).then_some(end)),
            Err(ReadFailure::Unavailable) => {
                hub.runtime().mark("mqtt.log-end-unconfirmed");
                hub.runtime().sleep(interval::RETRY).await;
            }
        }
    }
    Err(UNAVAILABLE)
}

/// The start offsets of the subscriptions that are not shared, and of the pending reads of retained
/// messages, which wait until the log is copied up to them.
fn own_starts<'a>(
    subscriptions: &'a mut [StoredSubscription],
    progress: &'a mut Progress,
) -> impl Iterator<Item = &'a mut Rc<StartOffsets>> {
    subscriptions
        .iter_mut()
        .filter_map(|it| match &mut it.source {
            Source::Log(own) => Some(own),
            Source::Member(_) => None,
        })
        .chain(progress.scans.iter_mut().map(|(_, _, starts)| starts))
}

fn filters_of(subscriptions: &[StoredSubscription]) -> Vec<&str> {
    subscriptions.iter().map(|it| &*it.filter).collect()
}

impl Connection {
    /// Continues `resumed`, before the connection handles any packet. The caller restores its filters
    /// in the hub before it awaits anything else.
    pub(super) fn resume(
        &self,
        Resumed {
            subscriptions,
            progress,
            ends,
            is_truncated,
        }: Resumed,
    ) {
        self.hub.runtime().mark("mqtt.session-resumed");
        if !subscriptions.is_empty() {
            self.restore_subscriptions(subscriptions, &progress, ends);
        }
        let (mut queue, mut session) = (self.subscriber.queue.borrow_mut(), self.session());
        // Saves the lowered start offsets, or the next resume would skip the new records below the old ones.
        if is_truncated {
            let filters = session
                .subscriptions()
                .of_log()
                .map(|(it, _)| it.to_owned());
            for filter in filters.collect::<Vec<_>>() {
                session.filter_changed(&filter);
            }
        }
        plant!("resend-out-of-order" => let progress = Progress { in_flight: progress.in_flight.into_iter().rev().collect(), ..progress });
        session.restore_in_flight(&progress.in_flight, progress.last_packet_id);
        for (message, is_received) in progress.in_flight {
            if !is_received {
                queue.references().pending.push_back(message);
            }
            if let Some(ticket) = message.ticket
                && let Some(membership) = self.membership(ticket.member)
            {
                membership.await_acknowledgement(ticket.serial);
            }
        }
        for (filter, after, starts) in progress.scans {
            if let Some(subscription) = session.subscriptions().get(&filter).cloned() {
                queue.push_scan(RetainedScan {
                    filter,
                    after,
                    subscription,
                    starts,
                    only: None,
                });
            }
        }
        self.subscriber
            .deleted_offsets
            .set(progress.deleted_offsets);
        let stored = session
            .stored
            .as_mut()
            .expect("a resumed session is stored");
        (stored.positions, stored.ledger) = (progress.positions, progress.ledger);
    }

    fn restore_subscriptions(
        &self,
        subscriptions: Vec<StoredSubscription>,
        progress: &Progress,
        ends: StartOffsets,
    ) {
        let (hub, subscriber) = (&self.hub.delivery, &self.subscriber);
        let tails = hub.start_tailing(ends, &filters_of(&subscriptions));
        let sent_below: BTreeMap<_, _> = progress.members.iter().copied().collect();
        // The offsets of the previous subscription for each QoS. Most subscriptions share them.
        let mut previous: Option<[Rc<StartOffsets>; 2]> = None;
        for StoredSubscription {
            filter,
            options,
            id,
            source,
        } in subscriptions
        {
            // The session keeps such a subscription, which continues when presence is on again.
            presence::is_off_for(self, &filter);
            let own = match source {
                Source::Log(own) => own,
                Source::Member(member) => {
                    self.session().restore_subscription(
                        &filter,
                        Subscription::of_member((options, id), member),
                    );
                    let membership = self.add_membership(
                        (member, sent_below.get(&member).copied().unwrap_or(0)),
                        &filter,
                        (options, id),
                    );
                    membership.start(hub, subscriber, Some(Rc::clone(&tails)));
                    continue;
                }
            };
            let starts = own.raised(&progress.positions);
            previous.take_if(|[it, _]| **it != starts);
            let [starts, qos0_starts] = &*previous.get_or_insert_with(|| {
                subscriber.read_from(&starts, &hub.tailer);
                let qos0_starts = if hub.ctx.settings.queues_qos0 {
                    starts.clone()
                } else {
                    starts.raised(&tails)
                };
                plant!("offline-qos0-delivered" => let qos0_starts = starts.clone());
                [Rc::new(starts), Rc::new(qos0_starts)]
            });
            let subscription = Subscription {
                qos0_starts: Rc::clone(if is_replay(&filter) {
                    starts
                } else {
                    qos0_starts
                }),
                replay_end: is_replay(&filter).then(|| replay::end_at(self, &filter, &tails)),
                stored_offset_count: own.iter().count(),
                ..Subscription::of_log((options, id), starts)
            };
            let subscription = self.session().restore_subscription(&filter, subscription);
            // The list has QoS 0, so the previous connection may have lost any part of it.
            if is_presence(&filter) {
                subscriber.queue.borrow_mut().push_scan(RetainedScan {
                    filter: filter.to_string(),
                    after: String::new(),
                    subscription,
                    starts: Rc::clone(&tails),
                    only: None,
                });
            }
            self.sys.resumed(&filter);
        }
    }
}

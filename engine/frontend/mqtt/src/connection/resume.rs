//! Rebuilds a stored session on the core of its new connection. Source: MQTT 5, 4.1 and 4.4.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::access::ReadFailure;
use highwater_protocol_mqtt::ReasonCode;
use highwater_types::plant;

use super::Connection;
use super::stored::StoredSession;
use super::subscribe::cost_max;
use crate::Hub;
use crate::offsets::StartOffsets;
use crate::queue::RetainedScan;
use crate::session::Subscription;
use crate::store::format::{Progress, Source, StoredSubscription, decode_subscriptions};
use crate::trie::filter_cost;

/// A session that its coordinator has handed over.
pub(super) struct Resumed {
    subscriptions: Vec<StoredSubscription>,
    progress: Progress,
    /// The end offsets of the partitions before the CONNACK; empty without subscriptions.
    ends: StartOffsets,
}

impl Resumed {
    /// Decodes a session and asks where the log ends.
    ///
    /// # Errors
    /// The reason code for the CONNACK, and the explanation for the log.
    pub(super) async fn load(
        hub: &Hub,
        (subscriptions, progress): (Bytes, Bytes),
    ) -> Result<Self, (ReasonCode, &'static str)> {
        let decoded = decode_subscriptions(&subscriptions)
            .ok()
            .zip(Progress::decode(&progress).ok());
        let corrupt = (
            ReasonCode::UNSPECIFIED_ERROR,
            "its stored session is corrupt; delete it with `highwater session delete`",
        );
        let (subscriptions, mut progress) = decoded.ok_or(corrupt)?;
        let ends = if subscriptions.is_empty() {
            Some(StartOffsets::default())
        } else {
            hub.fetch_start_offsets(&filters_of(&subscriptions)).await
        };
        let ends = ends.ok_or((
            ReasonCode::SERVER_UNAVAILABLE,
            "a partition that its session reads is unavailable",
        ))?;
        for (partition, end) in ends.iter() {
            let position = progress.positions.of(partition);
            // A deposed leader reports an earlier end too, but only a confirmed one rejects a read.
            if position > end
                && let Err(ReadFailure::OutOfRange { end, .. }) = hub
                    .router
                    .read(partition, position, 1, Duration::ZERO)
                    .await
                && end < position
            {
                progress.deleted_offsets += position.since(end);
                progress.positions.set(partition, end);
                hub.catch_up.clear();
            }
        }
        // After the last await, so that concurrent CONNECTs see each other's filters.
        if subscriptions
            .iter()
            .map(|it| filter_cost(&it.filter))
            .sum::<usize>()
            > cost_max(hub)
        {
            return Err((
                ReasonCode::QUOTA_EXCEEDED,
                "the filters of its session have too many levels while those of the connected clients are at mqtt.max.filter.levels",
            ));
        }
        Ok(Self {
            subscriptions,
            progress,
            ends,
        })
    }
}

fn filters_of(subscriptions: &[StoredSubscription]) -> Vec<&str> {
    subscriptions.iter().map(|it| &*it.filter).collect()
}

impl Connection {
    /// Continues `resumed`, before the connection handles any packet.
    pub(super) fn resume(&self, stored: &StoredSession, resumed: Resumed) {
        let Resumed {
            subscriptions,
            progress,
            ends,
        } = resumed;
        let (session, runtime) = (&self.session, self.hub.runtime());
        runtime.mark("mqtt.session-resumed");
        self.restore_subscriptions(subscriptions, &progress, ends);
        let (mut queue, mut in_flight) = (session.queue.borrow_mut(), self.in_flight.borrow_mut());
        plant!(ResendOutOfOrder => let progress = Progress {
            in_flight: progress.in_flight.into_iter().rev().collect(),
            ..progress
        });
        in_flight.last_id = progress.last_packet_id;
        for (message, is_received) in progress.in_flight {
            in_flight.restore(message, is_received);
            if !is_received {
                queue.references().pending.push_back(message);
            }
            if let Some(ticket) = message.ticket
                && let Some(membership) = session.membership(ticket.member)
            {
                membership.await_acknowledgement(ticket.serial);
            }
        }
        for (filter, after, starts) in progress.scans {
            if let Some(subscription) = session.subscriptions.borrow().get(filter.as_str()).cloned()
            {
                queue.push_scan(RetainedScan {
                    filter,
                    after,
                    subscription,
                    starts,
                });
            }
        }
        session.deleted_offsets.set(progress.deleted_offsets);
        stored.positions.replace(progress.positions);
        stored.ledger.replace(progress.ledger);
    }

    fn restore_subscriptions(
        &self,
        subscriptions: Vec<StoredSubscription>,
        progress: &Progress,
        ends: StartOffsets,
    ) {
        if subscriptions.is_empty() {
            return;
        }
        let Connection { hub, session, .. } = self;
        let tails = hub.start_tailing(ends, &filters_of(&subscriptions));
        // The stored offsets of the previous subscription, and what they become for each QoS.
        let mut previous: Option<[Rc<StartOffsets>; 3]> = None;
        for StoredSubscription {
            filter,
            options,
            id,
            source,
        } in subscriptions
        {
            self.quota.borrow_mut().add(&filter);
            let own = match source {
                Source::Log(own) => own,
                Source::Member(member) => {
                    let membership = self.add_membership(
                        (member, progress.sent_below(member)),
                        &filter,
                        (options, id),
                    );
                    membership.start(hub, session, Some(Rc::clone(&tails)));
                    continue;
                }
            };
            previous.take_if(|[stored, ..]| *stored != own);
            let [_, starts, qos0_starts] = previous
                .get_or_insert_with(|| {
                    let starts = own.raised(&progress.positions);
                    let cursors = &mut session.queue.borrow_mut().cursors;
                    for (partition, _) in tails.iter() {
                        let (start, tail) = (starts.of(partition), hub.tailer.position(partition));
                        if tail.is_some_and(|tail| start < tail) {
                            let cursor = cursors.entry(partition).or_insert(start);
                            *cursor = start.min(*cursor);
                        }
                    }
                    let qos0_starts = starts.raised(&tails);
                    plant!(OfflineQos0Delivered => let qos0_starts = starts.clone());
                    [own, Rc::new(starts), Rc::new(qos0_starts)]
                })
                .clone();
            let subscription = Rc::new(Subscription {
                session: Rc::clone(session),
                options,
                id,
                starts,
                qos0_starts,
            });
            hub.trie
                .borrow_mut()
                .insert(&filter, session.id, Rc::clone(&subscription));
            session
                .subscriptions
                .borrow_mut()
                .insert(filter, subscription);
        }
    }
}

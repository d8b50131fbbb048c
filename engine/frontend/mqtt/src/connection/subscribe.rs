//! SUBSCRIBE and UNSUBSCRIBE. Source: MQTT 5, 3.8 to 3.11.

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_metadata::acl::MqttAclMode;
use highwater_protocol_mqtt::{
    Packet, Properties, Property, ReasonCode, RetainHandling, Sender, SubAck, SubscriptionOptions,
    Version, topic,
};
use highwater_runtime::task::{timeout, yield_now};
use highwater_types::{Resource, plant};

use super::{Connection, presence};
use crate::context::authorization::history_start_ms;
use crate::context::stats;
use crate::delivery::presence::OFF_REASON;
use crate::delivery::queue::RetainedScan;
use crate::delivery::replay;
use crate::delivery::subscription_memory::TURN_LEVELS;
use crate::filter::{filter_cost, is_presence, is_replay, topic_filter};
use crate::mapping::offsets::StartOffsets;
use crate::retained;
use crate::session::{Rejection, Subscription, SubscriptionLimits};

const SUBSCRIPTIONS: Resource = Resource {
    name: "mqtt_subscriptions",
    limit: "mqtt.max.subscriptions",
};
/// Limit on the text of the pending scans of a stored session: what a snapshot holds besides the
/// subscriptions.
const SCAN_BYTES_MAX: usize = 2 << 20;
/// Limit on the new replays in one packet, each of which asks all leaders.
const PACKET_REPLAYS_MAX: usize = 32;
/// How long a replay waits for the partitions' leaders.
const SEEK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a repeated SUBSCRIBE looks for retained messages, to avoid a snapshot.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Limit on the filters in one packet, which is decoded and checked without yielding.
const PACKET_FILTERS_MAX: usize = 1 << 16;

/// The filters that are authorized between two yields. Each can visit all ACLs of the user.
const TURN_CHECKS: usize = 32;

/// One filter of a SUBSCRIBE.
struct Requested<'a> {
    filter: &'a str,
    options: SubscriptionOptions,
    /// Set once the filter is rejected, or has joined its group.
    reason: Option<ReasonCode>,
    /// Where a new replay starts.
    replay: Option<StartOffsets>,
}

/// Handles the valid SUBSCRIBE `packet`.
pub(super) async fn subscribe(connection: &Connection, packet: &[u8]) -> Result<(), Rejection> {
    let Ok(Packet::Subscribe(request)) =
        Packet::decode(packet, connection.options().version, Sender::Client)
    else {
        unreachable!("the packet was decoded before")
    };
    check_filters(connection, request.filters.map(|(filter, _)| filter))?;
    if connection.subscriber.is_site {
        Box::pin(unsubscribe_others(
            connection,
            request.filters.map(|(filter, _)| filter).collect(),
        ))
        .await?;
    }
    let id = request
        .properties
        .into_iter()
        .find_map(|property| match property {
            Property::SubscriptionIdentifier(id) => Some(id),
            _ => None,
        });
    let mut filters = request.filters.peekable();
    let mut reasons = Vec::new();
    while filters.peek().is_some() {
        let mut levels = 0;
        let turn = std::iter::from_fn(|| {
            let next = filters.next_if(|_| levels < TURN_LEVELS)?;
            levels += filter_cost(next.0);
            Some(next)
        });
        reasons.extend(connection.subscribe(turn, id).await?);
        connection
            .hub
            .delivery
            .levels
            .update(&connection.subscriber);
        if filters.peek().is_none() {
            respond(connection, Packet::SubAck, request.packet_id, &reasons)?;
        }
        // Saved here, so that admission also limits the number of these snapshots.
        if connection.session().required_snapshot().is_some() {
            Box::pin(connection.save()).await?;
        }
    }
    Ok(())
}

/// A site subscribes to all its filters at once, and does not know which ones it had before.
async fn unsubscribe_others(connection: &Connection, kept: Vec<&str>) -> Result<(), Rejection> {
    let others = {
        let subscriptions = connection.subscriber.subscriptions();
        let others = subscriptions
            .iter()
            .filter(|(filter, _)| !kept.contains(filter));
        Vec::from_iter(others.map(|(filter, _)| filter.to_owned()))
    };
    for filter in others {
        connection.unsubscribe(&filter).await?;
    }
    Ok(())
}

impl Connection {
    /// Adds or replaces subscriptions with the subscription identifier `id`, and returns their reason
    /// codes.
    pub(crate) async fn subscribe(
        &self,
        filters: impl Iterator<Item = (&str, SubscriptionOptions)>,
        id: Option<u32>,
    ) -> Result<Vec<u8>, Rejection> {
        let hub = &self.hub.delivery;
        let mut requested: Vec<_> = filters
            .map(|(filter, options)| Requested {
                filter,
                options,
                reason: self.check_filter(filter).err(),
                replay: None,
            })
            .collect();
        if !self.subscriber.identity.is_exempt {
            self.authorize(&mut requested).await;
        }
        self.reject_presence_if_off(&mut requested);
        let filters: Vec<&str> = pending(&mut requested).map(|it| it.filter).collect();
        let starts = Box::pin(hub.fetch_start_offsets(&filters))
            .await
            .ok_or_else(unavailable)?;
        self.seek_replays(&mut requested, &starts).await?;
        if self.session().stored.is_some() {
            timeout(
                hub.runtime(),
                PROBE_TIMEOUT,
                self.skip_empty_scans(&mut requested, &starts),
            )
            .await;
        }
        for it in pending(&mut requested).filter(|it| topic::is_shared(it.filter)) {
            it.reason = Some(Box::pin(self.join(it.filter, (it.options, id), &starts)).await?);
        }
        let mut levels = filters.iter().map(|it| filter_cost(it)).sum();
        if requested.iter().any(|it| it.replay.is_some()) {
            levels += self.subscriber.subscriptions().cost();
        }
        let _turn = hub
            .levels
            .turn(self.subscriber.identity.owner(), levels)
            .await;
        // Presence may have been turned off during the waits.
        self.reject_presence_if_off(&mut requested);
        let starts = hub.start_tailing(starts, &filters);
        self.rewind(&mut requested, &starts);
        let offset_count = starts
            .above(&self.subscriber.positions(&hub.tailer))
            .count();
        // Other jobs of the connection depend on the subscriptions.
        self.subscriber.wake();
        Ok(requested
            .iter()
            .map(|it| {
                it.reason
                    .unwrap_or_else(|| self.add(it, id, (&starts, offset_count)))
                    .0
            })
            .collect())
    }

    fn check_filter(&self, filter: &str) -> Result<(), ReasonCode> {
        if !topic::is_valid_filter(filter) {
            return Err(ReasonCode::TOPIC_FILTER_INVALID);
        }
        if filter.starts_with("$queue/") || filter.starts_with("$exclusive/") {
            self.log_unsupported(
                "$queue and $exclusive are not supported; use $share/GROUP/FILTER",
            );
            return Err(ReasonCode::TOPIC_FILTER_INVALID);
        }
        if (is_replay(filter) || is_replay(topic_filter(filter)))
            && replay::start_of(filter, 0).is_none()
        {
            self.log_unsupported(replay::SYNTAX);
            return Err(ReasonCode::TOPIC_FILTER_INVALID);
        }
        if is_replay(filter) && !self.hub.ctx.settings.allows_replays {
            self.log_unsupported("it asks for a replay, but mqtt.replay.enable is false");
            return Err(ReasonCode::NOT_AUTHORIZED);
        }
        Ok(())
    }

    /// Rejects the filters that the ACLs deny. mosquitto accepts them, and only delivers nothing.
    async fn authorize(&self, requested: &mut [Requested<'_>]) {
        let acls = &self.hub.delivery.acls;
        let mode = self.hub.ctx.security.settings().mqtt_acl_mode;
        for (index, it) in pending(requested).enumerate() {
            if (index + 1).is_multiple_of(TURN_CHECKS) {
                yield_now().await;
            }
            if acls.may_subscribe(self.subscriber.client(), it.filter) {
                continue;
            }
            if mode == MqttAclMode::Standard || is_replay(it.filter) {
                it.reason = Some(ReasonCode::NOT_AUTHORIZED);
            } else if topic::is_shared(it.filter) {
                // The client must not take up room in a group from which it may read nothing.
                it.reason = Some(ReasonCode(it.options.qos.level()));
            } else {
                it.options.retain_handling = RetainHandling::Never;
            }
        }
    }

    /// An outbound bridge, which has no port, is only logged: a rejection would stop its other filters.
    fn reject_presence_if_off(&self, requested: &mut [Requested<'_>]) {
        for it in pending(requested) {
            if presence::is_off_for(self, it.filter) && self.subscriber.port != 0 {
                it.reason = Some(OFF_REASON);
            }
        }
    }

    /// Finds where the new replays start. One that the session has already just continues.
    async fn seek_replays(
        &self,
        requested: &mut [Requested<'_>],
        ends: &StartOffsets,
    ) -> Result<(), Rejection> {
        let (runtime, mut count) = (self.hub.runtime(), 0);
        for it in
            pending(requested).filter(|it| self.subscriber.subscriptions().get(it.filter).is_none())
        {
            let Some(target) = replay::start_of(it.filter, runtime.wall_ms().max(0)) else {
                continue;
            };
            let earliest_ms = history_start_ms(&self.hub.ctx.security, &self.subscriber.identity);
            let target = replay::not_before(target, earliest_ms);
            count += 1;
            if count > PACKET_REPLAYS_MAX {
                self.log_unsupported("a SUBSCRIBE starts more than 32 replays");
                it.reason = Some(ReasonCode::QUOTA_EXCEEDED);
                continue;
            }
            let found = timeout(
                runtime,
                SEEK_TIMEOUT,
                Box::pin(replay::seek(&self.hub.delivery, it.filter, target, ends)),
            );
            it.replay = Some(found.await.ok_or_else(unavailable)?);
        }
        Ok(())
    }

    /// Moves the session back to the earliest of the new replays, none of which starts after `ends`.
    fn rewind(&self, requested: &mut [Requested<'_>], ends: &StartOffsets) {
        let added_offsets = self
            .subscriber
            .subscriptions()
            .offsets_added_by_rewind(ends.iter().count());
        let mut earliest: Option<StartOffsets> = None;
        for it in pending(requested) {
            match &mut it.replay {
                Some(found) if self.has_room(it.filter, added_offsets) => {
                    *found = replay::starts(&self.hub.delivery, it.filter, found, ends);
                    earliest = Some(earliest.as_ref().unwrap_or(ends).lowered(found))
                }
                Some(_) => it.reason = Some(ReasonCode::QUOTA_EXCEEDED),
                None => {}
            }
        }
        if let Some(earliest) = earliest {
            replay::rewind(&self.hub.delivery, &self.subscriber, &earliest);
        }
    }

    /// Devices repeat their subscriptions at every connect. A pending scan for retained messages is
    /// saved before the SUBACK, so such a SUBSCRIBE writes nothing only if it needs no scan.
    async fn skip_empty_scans(
        &self,
        requested: &mut [Requested<'_>],
        starts: &StartOffsets,
    ) -> Option<()> {
        let starts = Rc::new(starts.clone());
        for it in pending(requested).filter(|it| {
            it.options.retain_handling == RetainHandling::Always
                && topic_filter(it.filter) == it.filter
                && !is_presence(it.filter)
        }) {
            self.subscriber.subscriptions().get(it.filter)?;
            let scan = RetainedScan {
                filter: it.filter.to_owned(),
                after: String::new(),
                subscription: Rc::new(Subscription::of_log((it.options, None), &starts)),
                starts: Rc::clone(&starts),
                only: None,
            };
            let hub = &self.hub.delivery;
            (!hub
                .memory
                .is_exhausted_for(self.subscriber.identity.owner()))
            .then_some(())?;
            let page = Box::pin(retained::read_page(hub, &self.subscriber, &scan)).await?;
            (page.messages.is_none() && page.next.is_none() && !it.filter.starts_with("$SYS/"))
                .then_some(())?;
            it.options.retain_handling = RetainHandling::Never;
            yield_now().await;
        }
        Some(())
    }

    /// Whether the limits allow the new `filter`, with `offset_count` stored offsets. Logs if not.
    pub(super) fn has_room(&self, filter: &str, offset_count: usize) -> bool {
        let has_levels = self
            .hub
            .delivery
            .levels
            .try_grow(&self.subscriber, |usage| {
                usage.new_levels += filter_cost(filter);
                usage.count += 1;
                usage.text_len += filter.len();
                usage.member_count += usize::from(topic::is_shared(filter));
            });
        let session = self.session();
        let limits = SubscriptionLimits {
            count_max: self.hub.ctx.settings.subscriptions_max,
            stored_id_len: session.stored.as_ref().map(|_| self.key_len()),
        };
        let count = session.subscriptions().len();
        if count >= limits.count_max {
            self.report_limit(SUBSCRIPTIONS, count, limits.count_max);
        }
        let fits = has_levels
            && session
                .subscriptions()
                .has_room(filter, offset_count, limits);
        if !fits {
            self.log_unsupported(if has_levels {
                "a SUBSCRIBE exceeds mqtt.max.subscriptions, the 255 $replay filters of a session, or the size of a stored session"
            } else {
                "a SUBSCRIBE exceeds its user's share of memory.limit"
            });
        }
        fits
    }

    /// Adds or replaces one valid subscription that is not shared, and returns its reason code. Of its
    /// `starts`, `offset_count` are ahead of the session.
    fn add(
        &self,
        requested: &Requested<'_>,
        id: Option<u32>,
        (starts, offset_count): (&Rc<StartOffsets>, usize),
    ) -> ReasonCode {
        let (hub, subscriber) = (&self.hub.delivery, &self.subscriber);
        let Requested {
            filter,
            mut options,
            ..
        } = *requested;
        let old = subscriber.subscriptions().get(filter).cloned();

        if !self.can_scan(filter) || old.is_none() && !self.has_room(filter, offset_count) {
            return ReasonCode::QUOTA_EXCEEDED;
        }
        if self.options().is_bridge {
            (options.no_local, options.retain_as_published) = (true, true);
            plant!("bridge-loops" => options.no_local = false);
        }
        let new = |starts| Subscription {
            stored_offset_count: offset_count,
            ..Subscription::of_log((options, id), &starts)
        };
        let subscription = match (&old, &requested.replay) {
            // The edited filter of an outbound bridge applies to its backlog too.
            (Some(old), _) if subscriber.port == 0 => Subscription {
                options,
                id,
                offline_qos: options.qos,
                ..Subscription::clone(old)
            },
            (Some(old), _) => old.replaced((options, id), offset_count),
            (None, Some(found)) => {
                stats::add(&hub.ctx.stats.replays, 1);
                Subscription {
                    replay_end: Some(super::replay::end_at(self, filter, starts)),
                    ..new(Rc::new(found.clone()))
                }
            }
            (None, None) => new(Rc::clone(starts)),
        };
        let subscription = self.session().subscribe(filter, subscription);
        subscriber.add_to(&mut hub.trie.borrow_mut(), filter, &subscription);
        let sends_retained = match options.retain_handling {
            RetainHandling::Always => true,
            RetainHandling::IfNew => old.is_none(),
            RetainHandling::Never => false,
        };
        self.sys.subscribed(filter, sends_retained);
        if sends_retained && !is_replay(filter) {
            self.start_scan(RetainedScan {
                filter: filter.to_owned(),
                after: String::new(),
                subscription,
                starts: Rc::clone(starts),
                only: None,
            });
        }
        hub.levels.update(subscriber);
        ReasonCode(options.qos.level())
    }

    fn can_scan(&self, filter: &str) -> bool {
        let queue = self.subscriber.queue.borrow();
        self.hub
            .delivery
            .levels
            .try_grow(&self.subscriber, |it| it.scan_levels += filter_cost(filter))
            && (self.session().stored.is_none()
                || queue.scan_text_len() + filter.len() <= SCAN_BYTES_MAX)
    }

    fn start_scan(&self, scan: RetainedScan) {
        self.session().save_before_write();
        let mut queue = self.subscriber.queue.borrow_mut();
        // The backlog of a resumed subscription lacks its QoS 0 messages, so it can end with an older
        // value than the retained one.
        if !Rc::ptr_eq(&scan.subscription.starts, &scan.subscription.qos0_starts)
            && queue.has_backlog()
        {
            queue.defer_scan(scan)
        } else {
            queue.push_scan(scan)
        }
    }

    /// Removes one subscription, and returns the reason code. Queued messages are still sent (3.10.4),
    /// except those of a shared subscription, which go to its other members.
    pub(crate) async fn unsubscribe(&self, filter: &str) -> Result<ReasonCode, Rejection> {
        if let Some(membership) = self.find_membership(filter) {
            return self.leave(&membership).await.map(|()| ReasonCode::SUCCESS);
        }
        let Some(removed) = self.session().unsubscribe(filter) else {
            return Ok(if topic::is_valid_filter(filter) {
                ReasonCode::NO_SUBSCRIPTION_EXISTED
            } else {
                ReasonCode::TOPIC_FILTER_INVALID
            });
        };
        let subscriber = &self.subscriber;
        subscriber.remove_from(&mut self.hub.delivery.trie.borrow_mut(), filter, &removed);
        subscriber
            .queue
            .borrow_mut()
            .skip_unsubscribed(&subscriber.subscriptions());
        self.hub.delivery.levels.update(subscriber);
        Ok(ReasonCode::SUCCESS)
    }
}

fn pending<'r, 'a>(
    requested: &'r mut [Requested<'a>],
) -> impl Iterator<Item = &'r mut Requested<'a>> {
    requested.iter_mut().filter(|it| it.reason.is_none())
}

fn unavailable() -> Rejection {
    let why = "a partition that its filters can match is unavailable, so SUBSCRIBE fails";
    Rejection::new(ReasonCode::SERVER_BUSY, why)
}

/// Handles the valid UNSUBSCRIBE `packet`.
pub(super) async fn unsubscribe(connection: &Connection, packet: &[u8]) -> Result<(), Rejection> {
    let Ok(Packet::Unsubscribe(request)) =
        Packet::decode(packet, connection.options().version, Sender::Client)
    else {
        unreachable!("the packet was decoded before")
    };
    check_filters(connection, request.filters)?;
    let mut reasons = Vec::new();
    let mut levels = 0;
    for filter in request.filters {
        if levels >= TURN_LEVELS {
            levels = 0;
            yield_now().await;
        }
        levels += filter_cost(filter);
        reasons.push(connection.unsubscribe(filter).await?.0);
    }
    respond(connection, Packet::UnsubAck, request.packet_id, &reasons)
}

/// Before MQTT 5 an invalid filter is a protocol violation (MQTT 3.1.1, 4.8).
fn check_filters<'a>(
    connection: &Connection,
    mut filters: impl Iterator<Item = &'a str> + Clone,
) -> Result<(), Rejection> {
    if filters.clone().nth(PACKET_FILTERS_MAX).is_some() {
        let why = format_args!("a packet has more than {PACKET_FILTERS_MAX} topic filters");
        return Err(Rejection::new(ReasonCode::QUOTA_EXCEEDED, why));
    }
    if connection.options().version != Version::V5 && !filters.all(topic::is_valid_filter) {
        let why = "a topic filter has a misplaced wildcard or an incomplete $share";
        return Err(Rejection::new(ReasonCode::TOPIC_FILTER_INVALID, why));
    }
    Ok(())
}

fn respond<'a>(
    connection: &Connection,
    kind: fn(SubAck<'a>) -> Packet<'a>,
    packet_id: u16,
    reasons: &'a [u8],
) -> Result<(), Rejection> {
    let mut out = BytesMut::new();
    let packet = kind(SubAck {
        packet_id,
        properties: Properties::EMPTY,
        reasons,
    });
    packet.encode(connection.options().version, &mut out);
    if out.len() > connection.options().packet_bytes_max {
        let why = format_args!(
            "the {} exceeds the client's maximum packet size",
            packet.packet_type()
        );
        return Err(Rejection::new(ReasonCode::PACKET_TOO_LARGE, why));
    }
    connection.session().respond(out.freeze());
    Ok(())
}

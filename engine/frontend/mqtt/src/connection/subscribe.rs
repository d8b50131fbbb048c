//! SUBSCRIBE and UNSUBSCRIBE. Source: MQTT 5, 3.8 to 3.11.

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Packet, Properties, Property, ReasonCode, RetainHandling, Sender, SubAck, SubscriptionOptions,
    Version, topic,
};
use highwater_runtime::task::timeout;

use super::responses::Response;
use super::{Connection, End, until};
use crate::Hub;
use crate::offsets::StartOffsets;
use crate::peer::SharedSubscriptionMember;
use crate::queue::RetainedScan;
use crate::session::Subscription;
use crate::shared_subscription::{JoinError, Membership};
use crate::trie::filter_cost;

/// What a session may cost once the subscriptions of its core cost `mqtt.max.filter.levels`.
const SMALL_SESSION_COST: usize = 64;

/// Limit on the text of all filters of a stored session, and on that of its pending scans.
const STORED_BYTES_MAX: usize = 1 << 20;

/// Limits on the shared subscriptions of a session, each of which has a task, and on their filters,
/// which are keys of `__mqtt_sessions`.
const MEMBERSHIPS_MAX: usize = 1_024;
const SHARED_FILTER_BYTES_MAX: usize = 4_096;

/// Once a core has this many shared subscriptions, of about 16 KiB each, a session may have only
/// [`SMALL_MEMBERSHIPS_MAX`].
const HUB_MEMBERSHIPS_MAX: usize = 4_096;
const SMALL_MEMBERSHIPS_MAX: usize = 16;

/// Limit on the filters in one packet, which is handled without yielding.
const PACKET_FILTERS_MAX: usize = 1 << 16;

/// How long joining or leaving a shared subscription may take.
const SHARE_TIMEOUT: Duration = Duration::from_secs(30);

/// What the subscriptions of a session count for against its limits.
#[derive(Debug, Default)]
pub(super) struct Quota {
    count: usize,
    /// The sum of [`filter_cost`].
    cost: usize,
    text_len: usize,
}

impl Quota {
    pub(super) fn add(&mut self, filter: &str) {
        self.count += 1;
        self.cost += filter_cost(filter);
        self.text_len += filter.len();
    }

    fn remove(&mut self, filter: &str) {
        self.count -= 1;
        self.cost -= filter_cost(filter);
        self.text_len -= filter.len();
    }
}

/// The current limit on the [`filter_cost`] of one session's subscriptions. Its pending scans for
/// retained messages may cost twice that, because subscribing again starts another scan.
pub(super) fn cost_max(hub: &Hub) -> usize {
    let hub_cost_max = hub.frontend.settings.filter_levels_max;
    if hub.trie.borrow().cost() < hub_cost_max {
        hub_cost_max / 8
    } else {
        SMALL_SESSION_COST
    }
}

impl Connection {
    /// Counts a new subscription. Returns `false`, and does not count it, if it exceeds a limit.
    fn reserve(&self, filter: &str) -> bool {
        let quota = &mut *self.quota.borrow_mut();
        quota.add(filter);
        let fits = quota.count <= self.hub.frontend.settings.subscriptions_max
            && quota.cost <= cost_max(&self.hub)
            && (quota.text_len <= STORED_BYTES_MAX || self.stored.is_none());
        if !fits {
            quota.remove(filter);
            let why = "a SUBSCRIBE exceeds mqtt.max.subscriptions, mqtt.max.filter.levels, or 1 MiB of filters in a stored session";
            self.hub
                .frontend
                .client_log
                .unsupported(self.peer, &self.session.client_id, why);
        }
        fits
    }

    /// Adds the member `id`, which has sent its assignments below `sent_below`, to the session.
    pub(super) fn add_membership(
        &self,
        (id, sent_below): (u64, u64),
        filter: &str,
        options: (SubscriptionOptions, Option<u32>),
    ) -> Rc<Membership> {
        let handle = self.handle.as_ref().filter(|_| self.stored.is_some());
        let properties = SharedSubscriptionMember {
            client_id: self.session.client_id.to_string(),
            user: self.session.identity.user().to_owned(),
            host: self.session.identity.host,
            qos: options.0.qos.level(),
            window: self.in_flight.borrow().limit,
            expiry_s: handle.map(|it| it.expiry_s.get()),
        };
        let epoch = handle.map_or(0, |it| it.epoch);
        let membership = Membership::new(
            (id, epoch, sent_below),
            filter,
            options,
            properties,
            &self.hub,
        );
        self.session
            .memberships
            .borrow_mut()
            .push(Rc::clone(&membership));
        membership
    }

    fn find_membership(&self, filter: &str) -> Option<Rc<Membership>> {
        self.session
            .memberships
            .borrow()
            .iter()
            .find(|it| *it.filter == *filter)
            .cloned()
    }

    fn remove_membership(&self, membership: &Membership) {
        let memberships = &mut *self.session.memberships.borrow_mut();
        // An UNSUBSCRIBE and a revocation may end it at the same time.
        if let Some(at) = memberships.iter().position(|it| it.id == membership.id) {
            memberships.remove(at);
            self.quota.borrow_mut().remove(&membership.filter);
            self.subscriptions_changed();
        }
    }

    fn dispatcher_unavailable(&self) -> End {
        let why =
            "the partition of __mqtt_sessions that stores its shared subscription is unavailable";
        self.reject(ReasonCode::SERVER_BUSY, why)
    }
}

/// Handles the valid SUBSCRIBE `packet`.
pub(super) async fn subscribe(connection: &Connection, packet: &[u8]) -> Result<(), End> {
    let Connection { hub, options, .. } = connection;
    let Ok(Packet::Subscribe(request)) = Packet::decode(packet, options.version, Sender::Client)
    else {
        unreachable!("the packet was decoded before")
    };
    check_filters(connection, request.filters.map(|(filter, _)| filter))?;
    let mut shared = request
        .filters
        .filter(|(filter, _)| topic::is_shared(filter) && topic::is_valid_filter(filter));
    if shared.any(|(_, options)| options.no_local) {
        return Err(connection.reject(
            ReasonCode::PROTOCOL_ERROR,
            "a shared subscription has the No Local option",
        ));
    }
    // The subscription starts after the client's own earlier publishes.
    let published = connection.responses.borrow().all_published();
    published.await;
    let check = |(filter, _): (&str, _)| match topic::is_valid_filter(filter) {
        true if hub.may_subscribe(&connection.session, filter) => None,
        true => Some(ReasonCode::NOT_AUTHORIZED),
        false => Some(ReasonCode::TOPIC_FILTER_INVALID),
    };
    let errors: Vec<Option<ReasonCode>> = request.filters.map(check).collect();
    let checked = || request.filters.zip(&errors);
    let accepted = || checked().filter_map(|(it, error)| error.is_none().then_some(it));
    let filters: Vec<&str> = accepted().map(|(filter, _)| filter).collect();
    let Some(starts) = hub.fetch_start_offsets(&filters).await else {
        let why = "a partition that its filters can match is unavailable, so SUBSCRIBE fails";
        return Err(connection.reject(ReasonCode::SERVER_BUSY, why));
    };
    let id = request
        .properties
        .into_iter()
        .find_map(|property| match property {
            Property::SubscriptionIdentifier(id) => Some(id),
            _ => None,
        });
    let mut shared_reasons = Vec::new();
    for (filter, options) in accepted().filter(|(filter, _)| topic::is_shared(filter)) {
        shared_reasons.push(join(connection, filter, (options, id), &starts).await?);
    }
    let (starts, mut shared_reasons) = (
        hub.start_tailing(starts, &filters),
        shared_reasons.into_iter(),
    );
    let add = |((filter, options), error): ((&str, _), &Option<ReasonCode>)| match error {
        Some(error) => error.0,
        None if topic::is_shared(filter) => {
            shared_reasons.next().expect("one for each shared filter").0
        }
        None => add(connection, (filter, options, id), &starts).0,
    };
    let reasons: Vec<u8> = checked().map(add).collect();
    connection.subscriptions_changed();
    let response = encode(connection, Packet::SubAck, request.packet_id, &reasons)?;
    connection.responses.borrow_mut().push(None, response);
    Ok(())
}

/// How many shared subscriptions a session may have on a core that has `hub_count`.
fn memberships_max(hub_count: usize) -> usize {
    if hub_count < HUB_MEMBERSHIPS_MAX {
        MEMBERSHIPS_MAX
    } else {
        SMALL_MEMBERSHIPS_MAX
    }
}

/// Adds or replaces one shared subscription, and returns its reason code.
async fn join(
    connection: &Connection,
    filter: &str,
    options: (SubscriptionOptions, Option<u32>),
    ends: &StartOffsets,
) -> Result<ReasonCode, End> {
    let Connection { hub, session, .. } = connection;
    until(|| !(connection.find_membership(filter)).is_some_and(|it| it.is_revoked.get())).await;
    let (runtime, old) = (hub.runtime(), connection.find_membership(filter));
    let count_max = memberships_max(Rc::strong_count(&hub.memberships) - 1);
    let fits =
        session.memberships.borrow().len() < count_max && filter.len() <= SHARED_FILTER_BYTES_MAX;
    let membership = match &old {
        Some(old) => Rc::clone(old),
        None if fits && connection.reserve(filter) => {
            let id = runtime.draw("mqtt.member-id") ^ runtime.incarnation();
            connection.add_membership((id, 0), filter, options)
        }
        None => return Ok(ReasonCode::QUOTA_EXCEEDED),
    };
    membership.options.set(options);
    // The dispatcher takes a member that its stored session lacks for one that has left.
    connection.subscriptions_changed();
    connection.save().await?;
    match timeout(runtime, SHARE_TIMEOUT, membership.join(hub, ends)).await {
        Some(Ok(())) if old.is_none() => membership.start(hub, session, None),
        Some(Err(JoinError::QuotaExceeded)) if old.is_none() => {
            connection.remove_membership(&membership);
            return Ok(ReasonCode::QUOTA_EXCEEDED);
        }
        Some(Ok(())) => {}
        Some(Err(_)) | None => return Err(connection.dispatcher_unavailable()),
    }
    Ok(ReasonCode(options.0.qos.level()))
}

/// Adds or replaces one valid subscription that is not shared, and returns its reason code.
fn add(
    connection: &Connection,
    (filter, mut options, id): (&str, SubscriptionOptions, Option<u32>),
    starts: &Rc<StartOffsets>,
) -> ReasonCode {
    let Connection { hub, session, .. } = connection;
    let (mut subscriptions, mut queue) = (
        session.subscriptions.borrow_mut(),
        session.queue.borrow_mut(),
    );
    let old = subscriptions.get(filter);
    let can_scan = queue.scan_cost() + filter_cost(filter) <= 2 * cost_max(hub)
        && (connection.stored.is_none()
            || queue.scan_text_len() + filter.len() <= STORED_BYTES_MAX);
    if !can_scan || old.is_none() && !connection.reserve(filter) {
        return ReasonCode::QUOTA_EXCEEDED;
    }
    if connection.options.is_bridge {
        (options.no_local, options.retain_as_published) = (true, true);
    }
    let subscription = Rc::new(Subscription {
        session: Rc::clone(session),
        options,
        id,
        // Replacing a subscription does not interrupt its messages (3.8.4).
        starts: Rc::clone(old.map_or(starts, |old| &old.starts)),
        qos0_starts: Rc::clone(old.map_or(starts, |old| &old.qos0_starts)),
    });
    let sends_retained = match options.retain_handling {
        RetainHandling::Always => true,
        RetainHandling::IfNew => old.is_none(),
        RetainHandling::Never => false,
    };
    connection.sys.subscribed(filter, sends_retained);
    if sends_retained {
        let scan = RetainedScan {
            filter: filter.to_owned(),
            after: String::new(),
            subscription: Rc::clone(&subscription),
            starts: Rc::clone(starts),
        };
        // The backlog of a resumed subscription lacks its QoS 0 messages, so it can end with an
        // older value than the retained one.
        if !Rc::ptr_eq(&subscription.starts, &subscription.qos0_starts) && queue.has_backlog() {
            queue.defer_scan(scan)
        } else {
            queue.push_scan(scan)
        }
    }
    hub.trie
        .borrow_mut()
        .insert(filter, session.id, Rc::clone(&subscription));
    subscriptions.insert(filter.into(), subscription);
    ReasonCode(options.qos.level())
}

/// Handles the valid UNSUBSCRIBE `packet`. Queued messages are still sent (3.10.4), except those of
/// a shared subscription, which go to its other members.
pub(super) async fn unsubscribe(connection: &Connection, packet: &[u8]) -> Result<(), End> {
    let Connection {
        hub,
        session,
        options,
        ..
    } = connection;
    let Ok(Packet::Unsubscribe(request)) = Packet::decode(packet, options.version, Sender::Client)
    else {
        unreachable!("the packet was decoded before")
    };
    check_filters(connection, request.filters)?;
    let mut reasons = Vec::new();
    for filter in request.filters {
        let removed = session.subscriptions.borrow_mut().remove(filter);
        let reason = if removed.is_some() {
            connection.quota.borrow_mut().remove(filter);
            hub.trie.borrow_mut().remove(filter, session.id);
            connection.subscriptions_changed();
            ReasonCode::SUCCESS
        } else if let Some(membership) = connection.find_membership(filter) {
            leave(connection, &membership).await?;
            ReasonCode::SUCCESS
        } else if topic::is_valid_filter(filter) {
            ReasonCode::NO_SUBSCRIPTION_EXISTED
        } else {
            ReasonCode::TOPIC_FILTER_INVALID
        };
        reasons.push(reason.0);
    }
    session
        .queue
        .borrow_mut()
        .skip_unsubscribed(&session.subscriptions.borrow());
    let response = encode(connection, Packet::UnsubAck, request.packet_id, &reasons)?;
    connection.responses.borrow_mut().push(None, response);
    Ok(())
}

/// Ends the shared subscriptions that the ACLs no longer allow. MQTT cannot tell the client.
pub(super) async fn leave_revoked(connection: &Connection) -> Result<(), End> {
    let memberships = connection.session.memberships.borrow().clone();
    for membership in memberships.iter().filter(|it| it.is_revoked.get()) {
        leave(connection, membership).await?;
        connection.save_later();
        // A SUBSCRIBE to the same filter may be waiting.
        connection.session.wake();
    }
    Ok(())
}

async fn leave(connection: &Connection, membership: &Membership) -> Result<(), End> {
    let Connection { hub, session, .. } = connection;
    membership.stop();
    session
        .queue
        .borrow_mut()
        .references()
        .remove_member(membership.id);
    // The session completes the messages in flight (3.10.4). It may end before that, so the group
    // gives those with QoS 1 to another member as well.
    connection.save().await?;
    let left = timeout(hub.runtime(), SHARE_TIMEOUT, membership.disconnect(hub, 0)).await;
    left.ok_or_else(|| connection.dispatcher_unavailable())?;
    connection.remove_membership(membership);
    Ok(())
}

/// Before MQTT 5 an invalid filter is a protocol violation (MQTT 3.1.1, 4.8).
fn check_filters<'a>(
    connection: &Connection,
    mut filters: impl Iterator<Item = &'a str> + Clone,
) -> Result<(), End> {
    if filters.clone().nth(PACKET_FILTERS_MAX).is_some() {
        let why = format_args!("a packet has more than {PACKET_FILTERS_MAX} topic filters");
        return Err(connection.reject(ReasonCode::QUOTA_EXCEEDED, why));
    }
    if connection.options.version != Version::V5 && !filters.all(topic::is_valid_filter) {
        let why = "a topic filter has a misplaced wildcard or an incomplete $share";
        return Err(connection.reject(ReasonCode::TOPIC_FILTER_INVALID, why));
    }
    Ok(())
}

fn encode<'a>(
    connection: &Connection,
    kind: fn(SubAck<'a>) -> Packet<'a>,
    packet_id: u16,
    reasons: &'a [u8],
) -> Result<Response, End> {
    let mut out = BytesMut::new();
    let packet = kind(SubAck {
        packet_id,
        properties: Properties::EMPTY,
        reasons,
    });
    packet.encode(connection.options.version, &mut out);
    if out.len() > connection.options.packet_bytes_max {
        let why = format_args!(
            "the {} exceeds the client's maximum packet size",
            packet.packet_type()
        );
        return Err(connection.reject(ReasonCode::PACKET_TOO_LARGE, why));
    }
    Ok(Response::Encoded(Box::new(out.freeze())))
}

//! SUBSCRIBE and UNSUBSCRIBE, and the reads that a session does for itself: retained messages and
//! catching up. Source: MQTT 5, 3.8 to 3.11.

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Packet, Properties, Property, ReasonCode, RetainHandling, Sender, SubAck, SubscriptionOptions,
    Unsubscribe, Version, topic,
};
use highwater_runtime::Runtime;
use highwater_runtime::task::yield_now;

use super::responses::Response;
use super::{Connection, End, until};
use crate::queue::RetainedScan;
use crate::session::{StartOffsets, Subscription};
use crate::topics::RETRY_BACKOFF;
use crate::trie::filter_cost;
use crate::{retained, tailer};

/// Limit on the [`filter_cost`] of a session's subscriptions. Its pending scans for retained
/// messages may cost twice that, because subscribing again starts another scan.
const SESSION_COST_MAX: usize = 1 << 16;

/// Once the subscriptions of a core cost this much, a session may cost only [`SMALL_SESSION_COST`].
const HUB_COST_MAX: usize = 1 << 19;
const SMALL_SESSION_COST: usize = 64;

/// Limit on the filters in one packet, which is handled without yielding.
const PACKET_FILTERS_MAX: usize = 1 << 16;

/// How long one page of retained messages is retried.
const RETAINED_TIMEOUT: Duration = Duration::from_secs(30);

/// Handles the valid SUBSCRIBE `packet`.
pub(super) async fn subscribe<R: Runtime>(
    connection: &Connection<R>,
    packet: &[u8],
    session_cost: &mut usize,
) -> Result<(), End> {
    let Connection { hub, options, .. } = connection;
    let Ok(Packet::Subscribe(request)) = Packet::decode(packet, options.version, Sender::Client)
    else {
        unreachable!("the packet was decoded before")
    };
    check_filters(connection, request.filters.map(|(filter, _)| filter))?;
    // The subscription starts after the client's own earlier publishes.
    let published = connection.responses.borrow().all_published();
    published.await;
    let Some(starts) = hub.fetch_start_offsets().await else {
        let why = "a partition of mqtt.messages is unavailable, so SUBSCRIBE cannot complete";
        return Err(connection.reject(ReasonCode::SERVER_BUSY, why));
    };
    let starts = hub.start_tailing(starts);
    let id = request
        .properties
        .into_iter()
        .find_map(|property| match property {
            Property::SubscriptionIdentifier(id) => Some(id),
            _ => None,
        });
    let add = |(filter, options)| add(connection, (filter, options, id), &starts, session_cost).0;
    let reasons: Vec<u8> = request.filters.map(add).collect();
    let response = encode(connection, Packet::SubAck, request.packet_id, &reasons)?;
    connection.responses.borrow_mut().push(None, response);
    Ok(())
}

/// Adds or replaces one subscription, and returns its reason code.
fn add<R: Runtime>(
    connection: &Connection<R>,
    (filter, mut options, id): (&str, SubscriptionOptions, Option<u32>),
    starts: &Rc<StartOffsets>,
    session_cost: &mut usize,
) -> ReasonCode {
    let Connection { hub, session, .. } = connection;
    if !topic::is_valid_filter(filter) {
        return ReasonCode::TOPIC_FILTER_INVALID;
    }
    if topic::is_shared(filter) {
        let why = "this broker does not support shared subscriptions; subscribe without $share";
        hub.frontend
            .client_log
            .unsupported(connection.peer, &session.client_id, why);
        return ReasonCode::SHARED_SUBSCRIPTIONS_NOT_SUPPORTED;
    }
    let (mut subscriptions, mut queue) = (
        session.subscriptions.borrow_mut(),
        session.queue.borrow_mut(),
    );
    let old = subscriptions.get(filter);
    let added_cost = if old.is_none() {
        filter_cost(filter)
    } else {
        0
    };
    let cost_max = match hub.trie.borrow().cost() < HUB_COST_MAX {
        true => SESSION_COST_MAX,
        false => SMALL_SESSION_COST,
    };
    let is_too_costly = added_cost > 0 && *session_cost + added_cost > cost_max;
    if is_too_costly || queue.scan_cost() + filter_cost(filter) > 2 * cost_max {
        return ReasonCode::QUOTA_EXCEEDED;
    }
    *session_cost += added_cost;
    if connection.options.is_bridge {
        (options.no_local, options.retain_as_published) = (true, true);
    }
    let subscription = Rc::new(Subscription {
        session: Rc::clone(session),
        options,
        id,
        // Replacing a subscription does not interrupt its messages (3.8.4).
        starts: Rc::clone(old.map_or(starts, |old| &old.starts)),
    });
    let sends_retained = match options.retain_handling {
        RetainHandling::Always => true,
        RetainHandling::IfNew => old.is_none(),
        RetainHandling::Never => false,
    };
    if sends_retained {
        queue.push_scan(RetainedScan {
            filter: filter.to_owned(),
            after: String::new(),
            subscription: Rc::clone(&subscription),
            starts: Rc::clone(starts),
        });
    }
    hub.trie
        .borrow_mut()
        .insert(filter, session.id, Rc::clone(&subscription));
    subscriptions.insert(filter.into(), subscription);
    ReasonCode(options.qos.level())
}

/// Handles an UNSUBSCRIBE. Messages that are already queued are still sent (3.10.4).
pub(super) fn unsubscribe<R: Runtime>(
    connection: &Connection<R>,
    request: &Unsubscribe<'_>,
    session_cost: &mut usize,
) -> Result<Response, End> {
    let Connection { hub, session, .. } = connection;
    check_filters(connection, request.filters)?;
    let mut subscriptions = session.subscriptions.borrow_mut();
    let remove = |filter: &str| match subscriptions.remove(filter) {
        Some(_) => {
            *session_cost -= filter_cost(filter);
            hub.trie.borrow_mut().remove(filter, session.id);
            ReasonCode::SUCCESS.0
        }
        None if topic::is_valid_filter(filter) => ReasonCode::NO_SUBSCRIPTION_EXISTED.0,
        None => ReasonCode::TOPIC_FILTER_INVALID.0,
    };
    let reasons: Vec<u8> = request.filters.map(remove).collect();
    let mut queue = session.queue.borrow_mut();
    queue.skip_unsubscribed(&subscriptions);
    encode(connection, Packet::UnsubAck, request.packet_id, &reasons)
}

/// Before MQTT 5 an invalid filter is a protocol violation (MQTT 3.1.1, 4.8).
fn check_filters<'a, R: Runtime>(
    connection: &Connection<R>,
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

fn encode<'a, R: Runtime>(
    connection: &Connection<R>,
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

/// Reads retained messages, and catches up, whenever the client can take more messages and the
/// session's queue has none to send.
pub(super) async fn refill<R: Runtime>(connection: &Connection<R>) -> End {
    loop {
        connection.awaits_refill.set(true);
        until(|| needs_refill(connection)).await;
        connection.awaits_refill.set(false);
        if let Err(end) = Box::pin(refill_once(connection)).await {
            return end;
        }
        yield_now().await;
    }
}

pub(super) fn needs_refill<R: Runtime>(connection: &Connection<R>) -> bool {
    connection.session.queue.borrow().needs_read()
        && !connection.is_writing.get()
        && connection.in_flight.borrow().has_room()
}

async fn refill_once<R: Runtime>(connection: &Connection<R>) -> Result<(), End> {
    let Connection { hub, session, .. } = connection;
    let subscriptions = &session.subscriptions;
    session
        .queue
        .borrow_mut()
        .skip_unsubscribed(&subscriptions.borrow());
    if !needs_refill(connection) {
        return Ok(());
    }
    let (runtime, scan) = (hub.runtime(), session.queue.borrow().next_scan());
    let reads = if scan.is_some() {
        &hub.retained_reads
    } else {
        &hub.catch_up_reads
    };
    let _permit = reads.acquire().await;
    while hub.memory.is_exhausted() {
        runtime.sleep(RETRY_BACKOFF).await;
    }
    let Some(scan) = scan else {
        tailer::catch_up(hub, session).await;
        return Ok(());
    };
    let deadline = runtime.mono() + RETAINED_TIMEOUT;
    let page = loop {
        match retained::read_page(hub, &scan).await {
            Some(page) => break page,
            None if runtime.mono() < deadline => runtime.sleep(RETRY_BACKOFF).await,
            None => {
                let why = "its retained messages cannot be read, because __mqtt_retained or a \
                           partition of mqtt.messages is unavailable";
                return Err(connection.reject(ReasonCode::SERVER_BUSY, why));
            }
        }
    };
    session.queue.borrow_mut().push_page(&scan, page);
    Ok(())
}

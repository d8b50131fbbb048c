//! Sends the `$SYS` topics to a connection that subscribes to them. They bypass the session's
//! queue, because they are not records and have QoS 0.

use std::cell::Cell;
use std::ops::Bound;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{Packet, Properties, Property, Publish, QoS, topic};
use highwater_runtime::task::timeout;
use highwater_types::TopicId;

use super::responses::Response;
use super::{Connection, until};
use crate::mapping::encode_properties;
use crate::sys::{self, SysValues, TOPICS};

/// The filters that can match a `$SYS` topic: wildcards do not match its first level.
const FILTERS: (Bound<&str>, Bound<&str>) = (Bound::Included("$SYS/"), Bound::Excluded("$SYS0"));

/// What SUBSCRIBE tells the loop.
#[derive(Debug, Default)]
pub(super) struct SysRequests {
    has_subscribed: Cell<bool>,
    /// Bit `n` is set if the current value of `TOPICS[n]` is due as a retained message.
    retained: Cell<u32>,
}

impl SysRequests {
    /// Notes a new or replaced subscription.
    pub(super) fn subscribed(&self, filter: &str, sends_retained: bool) {
        if !filter.starts_with("$SYS/") {
            return;
        }
        self.has_subscribed.set(true);
        for (at, name) in TOPICS.iter().enumerate() {
            let is_due = sends_retained && topic::matches(filter, name);
            self.retained.update(|bits| bits | u32::from(is_due) << at);
        }
    }
}

/// Never completes. Poll it after the inbound loop and before the outbound loop.
pub(super) async fn run(connection: &Connection) {
    let mut is_resumed = true;
    loop {
        if has_subscription(connection) {
            Box::pin(serve(connection, is_resumed)).await;
        }
        is_resumed = false;
        until(|| connection.sys.has_subscribed.take()).await;
    }
}

fn has_subscription(connection: &Connection) -> bool {
    let subscriptions = connection.session.subscriptions.borrow();
    subscriptions.range::<str, _>(FILTERS).next().is_some()
}

/// Sends values for as long as the connection has a subscription. A client that does not read gets
/// only the newest ones.
async fn serve(connection: &Connection, mut is_due: bool) {
    let Connection { hub, responses, .. } = connection;
    let (runtime, mut sent) = (hub.runtime(), SysValues::default());
    let interval = || Duration::from_millis(hub.frontend.broker.settings().mqtt_sys_interval_ms);
    let mut due_at = runtime.mono() + interval();
    while has_subscription(connection) {
        until(|| !responses.borrow().is_full()).await;
        hub.count_subscriptions();
        let (retained, mut out) = (connection.sys.retained.take(), BytesMut::new());
        for (at, value) in sys::values(&hub.frontend).into_iter().enumerate() {
            let is_retained = retained >> at & 1 != 0;
            let is_wanted = is_retained || is_due && value != sent[at];
            if let Some(payload) = value.as_ref().filter(|_| is_wanted)
                && encode(connection, (TOPICS[at], payload, is_retained), &mut out).is_some()
            {
                sent[at] = value;
            }
        }
        if !out.is_empty() {
            let packets = Response::Encoded(Box::new(out.freeze()));
            responses.borrow_mut().push(None, packets);
        }
        if is_due {
            due_at = runtime.mono() + interval();
        }
        let subscribed = until(|| connection.sys.retained.get() != 0);
        timeout(runtime, due_at.saturating_sub(runtime.mono()), subscribed).await;
        is_due = runtime.mono() >= due_at;
    }
}

/// Appends one PUBLISH for all subscriptions that match `name`. Returns `None` if there is none, if
/// the ACLs deny the name, or if the packet is too large for the client.
fn encode(
    connection: &Connection,
    (name, payload, is_retained): (&str, &str, bool),
    out: &mut BytesMut,
) -> Option<()> {
    let (options, subscriptions) = (
        connection.options,
        connection.session.subscriptions.borrow(),
    );
    let matching = subscriptions.range::<str, _>(FILTERS);
    let matching = matching.filter_map(|(filter, it)| topic::matches(filter, name).then_some(it));
    matching.clone().next()?;
    let Connection { hub, session, .. } = connection;
    hub.may_receive(session, name, TopicId::NONE)
        .then_some(())?;
    let ids = matching.clone().filter_map(|it| it.id);
    let properties = encode_properties(ids.map(Property::SubscriptionIdentifier));
    let publish = Publish {
        dup: false,
        qos: QoS::AtMostOnce,
        retain: is_retained || matching.clone().any(|it| it.options.retain_as_published),
        topic: name,
        packet_id: 0,
        properties: Properties::from_encoded(&properties),
        payload: payload.as_bytes(),
    };
    let fits = publish.packet_len(options.version, Properties::EMPTY) <= options.packet_bytes_max;
    fits.then(|| Packet::Publish(publish).encode(options.version, out))
}

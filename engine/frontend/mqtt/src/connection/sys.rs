//! Sends the `$SYS` topics to a connection that subscribes to them. They bypass the session's
//! queue, because they are not records and have QoS 0.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{Packet, Properties, Property, Publish, QoS, topic};
use highwater_runtime::task::timeout;
use highwater_types::TopicId;

use super::{Connection, until};
use crate::frontend::sys::{self, TOPICS};
use crate::mapping::encode_properties;
use crate::session::Rejection;

/// The start of the filters that can match a `$SYS` topic: wildcards do not match its first level.
const PREFIX: &str = "$SYS/";

/// What SUBSCRIBE tells the job.
#[derive(Debug, Default)]
pub(super) struct SysRequests {
    has_subscribed: Cell<bool>,
    /// Whether a subscription is from an earlier connection, so that all values are due.
    is_resumed: Cell<bool>,
    /// Bit `n` is set if the current value of `TOPICS[n]` is due as a retained message.
    retained: Cell<u64>,
}

impl SysRequests {
    /// Whether the job must run.
    #[inline]
    pub(super) fn take_subscribed(&self) -> bool {
        self.has_subscribed.take()
    }

    /// Notes a subscription of a resumed session.
    pub(super) fn resumed(&self, filter: &str) {
        self.subscribed(filter, false);
        self.is_resumed.set(self.has_subscribed.get());
    }

    /// Notes a new or replaced subscription.
    pub(super) fn subscribed(&self, filter: &str, sends_retained: bool) {
        if !filter.starts_with(PREFIX) {
            return;
        }
        self.has_subscribed.set(true);
        for (at, name) in TOPICS.iter().enumerate() {
            let is_due = sends_retained && topic::matches(filter, name);
            self.retained.update(|bits| bits | u64::from(is_due) << at);
        }
    }
}

fn has_subscription(connection: &Connection) -> bool {
    let subscriptions = connection.subscriber.subscriptions();
    subscriptions.starting_with(PREFIX).next().is_some()
}

/// Sends values for as long as the connection has a subscription. A client that does not read gets
/// only the newest ones.
pub(super) async fn serve(connection: Rc<Connection>) -> Result<(), Rejection> {
    let (connection, hub) = (&*connection, &connection.hub);
    let mut is_due = connection.sys.is_resumed.take();
    let (runtime, mut sent) = (hub.runtime(), vec![None; TOPICS.len()]);
    let interval = || Duration::from_millis(hub.ctx.broker.settings().mqtt_sys_interval_ms);
    let mut due_at = runtime.mono() + interval();
    while has_subscription(connection) {
        until(|| !connection.session().is_full()).await;
        hub.delivery.count_subscriptions();
        let (retained, mut out) = (connection.sys.retained.take(), BytesMut::new());
        for (at, value) in sys::values(&hub.frontend).into_iter().enumerate() {
            let is_retained = retained >> at & 1 != 0;
            let is_wanted = is_retained || is_due && value != sent[at];
            if let Some(payload) = value.as_ref().filter(|_| is_wanted)
                && encode(
                    connection,
                    (TOPICS[at].as_str(), payload, is_retained),
                    &mut out,
                )
                .is_some()
            {
                sent[at] = value;
            }
        }
        if !out.is_empty() {
            connection.session().respond(out.freeze());
            connection.subscriber.wake();
        }
        if is_due {
            due_at = runtime.mono() + interval();
        }
        let subscribed = until(|| connection.sys.retained.get() != 0);
        timeout(runtime, due_at.saturating_sub(runtime.mono()), subscribed).await;
        is_due = runtime.mono() >= due_at;
    }
    Ok(())
}

/// Appends one PUBLISH for all subscriptions that match `name`. Returns `None` if there is none, if
/// the ACLs deny the name, or if the packet is too large for the client.
fn encode(
    connection: &Connection,
    (name, payload, is_retained): (&str, &str, bool),
    out: &mut BytesMut,
) -> Option<()> {
    let (options, subscriptions) = (connection.options(), connection.subscriber.subscriptions());
    let matching = subscriptions.starting_with(PREFIX);
    let matching = matching.filter_map(|(filter, it)| topic::matches(filter, name).then_some(it));
    matching.clone().next()?;
    let Connection {
        hub, subscriber, ..
    } = connection;
    subscriber
        .may_receive(&hub.delivery.acls, name, TopicId::NONE)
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
    let mut remote_name = String::new();
    let publish = subscriber
        .session
        .borrow()
        .for_peer(publish, &mut remote_name)?;
    let fits = publish.packet_len(options.version, Properties::EMPTY) <= options.packet_bytes_max;
    fits.then(|| Packet::Publish(publish).encode(options.version, out))
}

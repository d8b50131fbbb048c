//! Starts the presence records of an open connection, and tells a subscriber who is online.
//!
//! The list takes the place of the subscription's retained messages. It is read after the start
//! offset was taken, and no live message overtakes it. So it reflects every earlier record, and
//! every later record follows it.

use std::net::SocketAddr;
use std::rc::Rc;

use highwater_protocol_mqtt::QoS;
use highwater_record::MqttFields;
use highwater_runtime::Backoff;
use highwater_types::{Offset, TopicId, TopicIdPartition};

use super::Connection;
use crate::delivery::message_set::MessageSetBuilder;
use crate::delivery::presence;
use crate::delivery::queue::{Deliveries, Delivery, Page, QueuedSet, RetainedScan};
use crate::filter::{is_presence, topic_filter};
use crate::mapping::Message;
use crate::session::Rejection;
use crate::store::presence::list_online;

/// The client's address as presence records have it.
pub(super) fn address(peer: SocketAddr) -> String {
    SocketAddr::new(peer.ip().to_canonical(), peer.port()).to_string()
}

/// Whether `filter` needs presence, and that is off. Logs if so.
pub(super) fn is_off_for(connection: &Connection, filter: &str) -> bool {
    let is_off = is_presence(topic_filter(filter)) && !presence::refresh(&connection.hub.delivery);
    if is_off {
        connection.log_unsupported(presence::OFF);
    }
    is_off
}

/// Whether [`start`] must run.
#[inline]
pub(super) fn is_due(connection: &Connection) -> bool {
    connection.hub.delivery.has_presence.get() && connection.lacks_presence.get()
}

/// Retries until the connection has its connect event, or presence is off again.
pub(super) async fn start(connection: Rc<Connection>) -> Result<(), Rejection> {
    let hub = &connection.hub;
    let principal = connection.subscriber.identity.owner();
    let mut backoff = Backoff::OUTAGE;
    while is_due(&connection) {
        let attempt = hub
            .presence_starts
            .run(hub.runtime(), principal, || try_start(&connection));
        if attempt.await {
            hub.runtime().mark("mqtt.presence-started-late");
            connection.lacks_presence.set(false);
        } else {
            backoff.wait(hub.runtime()).await;
        }
    }
    Ok(())
}

async fn try_start(connection: &Connection) -> bool {
    let hub = &connection.hub;
    if !is_due(connection) {
        return false;
    }
    // Set before the request is sent, so that the connection reports its end whatever the outcome.
    if connection.handle.get().is_none()
        && let Some(new) = hub
            .session_handle(connection.subscriber.session_key(), 0)
            .await
    {
        connection.handle.get_or_init(|| Box::new(new));
    }
    let Some(handle) = connection.handle.get() else {
        return false;
    };
    handle
        .start_presence(&hub.router, address(connection.peer()))
        .await
}

/// Reads the next page of the online clients for `scan`. After `None`, retry with a backoff.
pub(super) async fn read_page(connection: &Connection, scan: &RetainedScan) -> Option<Page> {
    let hub = &connection.hub;
    let page = list_online(&hub.frontend.store, &hub.router, &scan.filter, &scan.after).await?;
    let memory = &hub.delivery.memory;
    // Concurrent reads may have taken the memory.
    memory.may_read(&connection.subscriber).then_some(())?;
    let mut set = MessageSetBuilder::default();
    let mut deliveries = Deliveries::default();
    for (topic, payload) in &page.messages {
        deliveries.list.push_back(Delivery {
            index: set.next_index(),
            id_count: scan.subscription.id.is_some().into(),
            // There is no record from which the message could be sent again.
            qos: QoS::AtMostOnce,
            // A bridge would store a retained message that no disconnect record clears.
            retain: !scan.subscription.options.retain_as_published,
        });
        deliveries.subscription_ids.extend(scan.subscription.id);
        let message = Message {
            topic,
            payload,
            fields: MqttFields::default(),
            timestamp: 0,
            headers: &[],
            is_from_kafka: false,
            is_backlog: false,
        };
        set.push(Offset::ZERO, &message);
    }
    let source = TopicIdPartition::new(TopicId::NONE, 0);
    Some(Page {
        messages: QueuedSet::new((source, &set.finish(memory)), deliveries, memory),
        next: page.next,
    })
}

//! Compares a retained message that a bridge gets for its SUBSCRIBE with the local one.

use std::rc::Rc;

use highwater_broker::access::ReadFailure;
use highwater_protocol_mqtt::{QoS, ReasonCode, topic};
use highwater_record::FrameView;
use highwater_runtime::interval;
use highwater_runtime::task::yield_now;
use highwater_types::{Offset, Position, TopicIdPartition};

use super::{Connection, until};
use crate::delivery::filtered;
use crate::mapping::offsets::StartOffsets;
use crate::mapping::routes::Routes;
use crate::mapping::source::RecordMapper;
use crate::mapping::{Message, OwnedPublish};
use crate::retained;
use crate::session::Rejection;
use crate::session::resync::Comparison;

/// Passes the result for `copy`, which has its local topic name, to the session.
pub(super) async fn compare(
    connection: Rc<Connection>,
    copy: OwnedPublish,
) -> Result<(), Rejection> {
    let Some(result) = Box::pin(look_up(&connection, &copy)).await else {
        let why = "retained messages cannot be compared, because __mqtt_retained or a partition of \
                   a mapped topic is unavailable";
        return Err(Rejection::new(ReasonCode::SERVER_BUSY, why));
    };
    until(|| result != Comparison::Cleared || connection.session().is_all_committed()).await;
    connection.session().compared(&copy.topic, result);
    Ok(())
}

async fn look_up(connection: &Connection, copy: &OwnedPublish) -> Option<Comparison> {
    let ends = end_offsets(connection).await?;
    let page = retained::query(&connection.hub.delivery, &copy.topic, "", &ends).await?;
    let frame = FrameView::decode(&page.frames, Position(0)).ok()?;
    if let Some(local) = frame.as_ref().and_then(Message::from_record) {
        let is_bridged = is_bridged(connection, &local);
        // A remote client may have renewed the message.
        let may_expire_early = is_bridged && local.fields.expiry_ms.is_some();
        if *local.payload == *copy.payload && !may_expire_early {
            return Some(Comparison::Equal);
        }
        if is_bridged {
            return Some(Comparison::Newer);
        }
    }
    match outbound_partition(connection, &copy.topic) {
        Some(partition) => search_log(connection, copy, partition).await,
        None => Some(Comparison::Newer),
    }
}

/// Offsets above all messages that the bridge received before its SUBSCRIBE.
async fn end_offsets(connection: &Connection) -> Option<Rc<StartOffsets>> {
    if connection.session().remote().resync.ends.is_none() {
        until(|| connection.session().is_all_committed()).await;
        let filters = connection.session().remote().local_filters();
        let filters: Vec<&str> = filters.iter().map(String::as_str).collect();
        let ends = connection
            .hub
            .delivery
            .fetch_start_offsets(&filters)
            .await?;
        connection.session().remote().resync.ends = Some(Rc::new(ends));
    }
    connection.session().remote().resync.ends.clone()
}

/// The partition of `name`, if the bridge also sends the retained messages of that name.
fn outbound_partition(connection: &Connection, name: &str) -> Option<TopicIdPartition> {
    let Connection {
        hub, subscriber, ..
    } = connection;
    connection
        .session()
        .remote()
        .is_retain_available
        .then_some(())?;
    subscriber
        .subscriptions()
        .iter()
        .find(|(filter, _)| topic::matches(filter, name))?;
    let partition = Routes::new(&hub.ctx.broker).route(name).ok()?;
    subscriber
        .may_receive(&hub.delivery.acls, name, partition.topic)
        .then_some(partition)
}

/// Looks for the value of `copy` among the earlier ones of its name.
async fn search_log(
    connection: &Connection,
    copy: &OwnedPublish,
    partition: TopicIdPartition,
) -> Option<Comparison> {
    let router = &connection.hub.router;
    let filters = [&*copy.topic];
    // These records reach the remote broker after it has sent the copy, and replace it there.
    let unsent = connection.session().remote().resync.unsent.of(partition);
    // A local record from this offset on is newer than the copy. Otherwise a remote client may have
    // set the earlier value again.
    let newer_from = match connection.session().remote().resync.rollback_qos {
        Some(qos) if copy.qos >= qos => Offset::ZERO,
        _ => unsent,
    };
    let end = router.committed_end(partition).await?;
    let mut from = Offset::ZERO;
    let mut is_known = false;
    let mut result = Comparison::Newer;
    while from.max(newer_from) < end {
        if let Some(local_start) = filtered::tiered_until(router, partition, from, &filters).await {
            from = local_start;
            continue;
        }
        match filtered::read(router, partition, from..end, &filters).await {
            // A follower may not know yet that these records are committed.
            Ok(records) if records.end() <= from => {
                connection.hub.runtime().sleep(interval::RETRY).await
            }
            Ok(records) => {
                let mut mapper = RecordMapper::new(router.broker(), partition).with_backlog();
                let all = mapper.messages(records.frames());
                for (offset, it) in
                    all.filter(|(_, it)| it.fields.retain && *it.topic == *copy.topic)
                {
                    is_known |= *it.payload == *copy.payload;
                    let is_older = offset < if is_known { newer_from } else { unsent };
                    result = if is_older || is_bridged(connection, &it) {
                        Comparison::Newer
                    } else if !is_known && copy.qos != QoS::AtMostOnce {
                        Comparison::Crossed
                    } else if it.payload.is_empty() {
                        Comparison::Cleared
                    } else {
                        Comparison::Replaced
                    };
                }
                from = records.end();
            }
            Err(ReadFailure::OutOfRange { start, .. }) if from < start => from = start,
            Err(_) => return None,
        }
        yield_now().await;
    }
    Some(result)
}

/// Whether `message` came over this bridge.
fn is_bridged(connection: &Connection, message: &Message<'_>) -> bool {
    message.fields.client_id == Some(connection.subscriber.client_id.as_bytes())
}

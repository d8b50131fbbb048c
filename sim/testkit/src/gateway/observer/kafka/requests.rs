//! Records what a Kafka request shows regardless of the earlier ones on its connection.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol_kafka::batch::{self, BatchHeader};
use highwater_protocol_kafka::message::Request;
use highwater_types::TopicId;
use kafka_protocol::messages as m;

use super::{Connection, Partition, resolve};
use crate::traffic::{Mode, Risk, Write};

/// The timestamp with which ListOffsets asks for the end of a partition.
const LATEST: i64 = -1;

pub(super) fn group_of(body: &Request) -> Option<&str> {
    Some(match body {
        Request::Heartbeat(it) => &it.group_id,
        Request::ConsumerGroupHeartbeat(it) => &it.group_id,
        Request::ShareGroupHeartbeat(it) => &it.group_id,
        Request::OffsetCommit(it) => &it.group_id,
        Request::TxnOffsetCommit(it) => &it.group_id,
        _ => return None,
    })
}

pub(super) fn note_lookups(connection: &Connection<'_>, body: &Request) {
    connection.record(|traffic| match body {
        Request::Metadata(request) => {
            let topics = request.topics.iter().flatten();
            for name in topics.filter_map(|topic| topic.name.as_ref()) {
                let first = traffic.requested_topics.entry(name.to_string());
                first.or_insert(connection.world.clock.elapsed());
            }
        }
        Request::ListOffsets(request) => {
            for topic in &request.topics {
                let id = resolve(connection, &topic.name, TopicId::NONE);
                for data in topic
                    .partitions
                    .iter()
                    .filter(|data| data.timestamp == LATEST)
                {
                    let partition = (id, data.partition_index);
                    traffic.end_lookups.push((connection.origin(), partition));
                }
            }
        }
        _ => {}
    });
}

pub(super) fn note_timeouts(connection: &Connection<'_>, body: &Request) {
    let millis = |ms: i32| Some(Duration::from_millis(ms.try_into().ok()?));
    let world = connection.world;
    let mut usage = world.chaos.usage();
    let session_timeout = match body {
        Request::JoinGroup(it) => millis(it.session_timeout_ms),
        Request::ConsumerGroupHeartbeat(_) => world
            .node(1)
            .session_timeout("group.consumer.session.timeout.ms"),
        Request::ShareGroupHeartbeat(_) => world
            .node(1)
            .session_timeout("group.share.session.timeout.ms"),
        Request::InitProducerId(it) if it.transactional_id.is_some() => {
            usage.transaction_timeout = usage
                .transaction_timeout
                .max(millis(it.transaction_timeout_ms));
            None
        }
        _ => None,
    };
    usage.session_timeout = usage.session_timeout.max(session_timeout);
}

pub(super) fn produce(
    connection: &Connection<'_>,
    request: &m::ProduceRequest,
) -> BTreeMap<Partition, usize> {
    connection.has_written.set(true);
    match request.acks {
        0 => connection.add_risk(Risk::AcksZero),
        1 => connection.add_risk(Risk::AcksOne),
        _ => {}
    }
    let mut writes = BTreeMap::new();
    for topic in &request.topic_data {
        let id = resolve(connection, &topic.name, TopicId::from_uuid(topic.topic_id));
        for data in &topic.partition_data {
            let wire = data.records.as_deref().unwrap_or_default();
            let mode = if batch::transactional_producer(wire).is_some()
                && let Some(header) = BatchHeader::fields(&mut &*wire)
            {
                Mode::Transactional {
                    producer: header.producer_id,
                }
            } else if batch::producer_sequence(wire).is_some() {
                Mode::Idempotent
            } else {
                connection.add_risk(Risk::NoIdempotence);
                Mode::Plain { acks: request.acks }
            };
            connection.record(|traffic| {
                if !traffic.topic_names.contains_key(&id) {
                    let metadata = connection.world.metadata();
                    let topic = metadata.topics().find(|it| it.id == id);
                    traffic
                        .topic_names
                        .extend(topic.map(|it| (id, it.name.to_string())));
                }
                let batches = batch::read(wire).unwrap_or_default();
                let records = batches.iter().flat_map(|it| &it.records);
                writes.insert((id, data.index), traffic.writes.len());
                traffic.writes.push(Write {
                    origin: connection.origin(),
                    topic: id,
                    partition: Some(data.index),
                    mode,
                    records: records
                        .map(|record| traffic.matching.fingerprint_of(record))
                        .collect(),
                    ack: None,
                });
                let sent = traffic.writes.last().filter(|write| write.expects_ack());
                if let Some(record) = sent.and_then(|write| write.records.first()) {
                    let world = connection.world;
                    world
                        .chaos
                        .usage()
                        .abandoned
                        .on_send(record.content, world.clock.elapsed());
                }
            });
        }
    }
    writes
}

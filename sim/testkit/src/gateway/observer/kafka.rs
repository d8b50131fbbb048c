//! Observes the writes, fetches, commits and group membership of a Kafka connection.

mod requests;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use highwater_protocol_kafka::batch::{BatchHeader, attribute};
use highwater_protocol_kafka::message::{self, ApiKey, FRAME_LEN_BYTES, Request};
use highwater_testbed::decode_response;
use highwater_types::TopicId;
use kafka_protocol::protocol::{Decodable, Message};
use kafka_protocol::{ResponseError, messages as m};

use super::{Connection, Observer};
use crate::traffic::{Commit, Fetch, Risk, TransactionEnd};
use crate::world::Trigger;
use requests::{group_of, note_lookups, note_timeouts, produce};

type Partition = (TopicId, i32);

#[derive(Default)]
pub(crate) struct KafkaObserver {
    /// The requests in flight, by correlation id.
    pending: BTreeMap<i32, Pending>,
    /// An incremental Fetch request omits the offsets that have not changed (KIP-227).
    fetch_offsets: BTreeMap<Partition, i64>,
    reads_uncommitted: bool,
    committed: BTreeMap<Partition, i64>,
}

struct Pending {
    key: ApiKey,
    version: i16,
    group: String,
    /// Indexes of recorded writes.
    writes: BTreeMap<Partition, usize>,
    /// Indexes of recorded commits.
    commits: Range<usize>,
    /// An idle consumer may commit the same offsets again and again, which is no progress.
    has_new_offsets: bool,
}

impl Observer for KafkaObserver {
    fn request(&mut self, connection: &Connection<'_>, frame: &Bytes) -> Option<Trigger> {
        let (header, body) = message::decode_request(&frame.slice(FRAME_LEN_BYTES..)).ok()?;
        connection.set_client(header.client_id.as_deref().unwrap_or_default());
        note_timeouts(connection, &body);
        let mut pending = Pending {
            key: header.key,
            version: header.version,
            group: group_of(&body).unwrap_or_default().to_owned(),
            writes: BTreeMap::new(),
            commits: 0..0,
            has_new_offsets: false,
        };
        if !pending.group.is_empty() {
            connection.record(|it| it.groups.insert(pending.group.clone()));
        }
        let trigger = match &body {
            Request::Produce(request) => {
                pending.writes = produce(connection, request);
                if request.acks == 0 {
                    connection.add_progress();
                    return Some(Trigger::Produce);
                }
                Some(Trigger::Produce)
            }
            Request::Fetch(request) => {
                self.fetch(connection, request);
                Some(Trigger::Fetch)
            }
            Request::OffsetCommit(_) | Request::TxnOffsetCommit(_) => {
                let count = || {
                    connection
                        .record(|traffic| traffic.commits.len())
                        .unwrap_or(0)
                };
                let first = count();
                pending.has_new_offsets = self.commit(connection, &pending.group, &body);
                pending.commits = first..count();
                match header.key {
                    ApiKey::TxnOffsetCommit => Some(Trigger::SendOffsets),
                    _ => pending.has_new_offsets.then_some(Trigger::Commit),
                }
            }
            Request::EndTxn(request) => {
                let end = TransactionEnd {
                    origin: connection.origin(),
                    producer: request.producer_id.0,
                    is_commit: request.committed,
                };
                connection.record(|traffic| traffic.transaction_ends.push(end));
                if !request.committed {
                    connection.world.chaos.usage().abandoned.on_abort();
                }
                request.committed.then_some(Trigger::CommitTransaction)
            }
            Request::ShareFetch(_) => Some(Trigger::Fetch),
            Request::ShareAcknowledge(_) => Some(Trigger::Commit),
            other => {
                note_lookups(connection, other);
                None
            }
        };
        self.pending.insert(header.correlation_id, pending);
        trigger
    }

    fn response(&mut self, connection: &Connection<'_>, frame: &Bytes) -> Option<()> {
        let id = i32::from_be_bytes(*frame.get(FRAME_LEN_BYTES..)?.first_chunk()?);
        let pending = self.pending.remove(&id)?;
        match pending.key {
            ApiKey::Produce => pending.produced(connection, &pending.decode(frame)?),
            ApiKey::Fetch => self.fetched(connection, &pending.decode(frame)?),
            ApiKey::ShareFetch => acquired(connection, &pending.decode(frame)?),
            _ => match ResponseError::try_from_code(pending.member_error(frame)?) {
                None if pending.has_new_offsets || pending.key == ApiKey::ShareAcknowledge => {
                    connection.add_progress();
                    let mut usage = connection.world.chaos.usage();
                    usage.is_evicted = false;
                    usage.abandoned.on_commit(connection.world.clock.elapsed());
                    connection.world.chaos.committed.notify_waiters();
                }
                None => {}
                Some(error) => self.rejected(connection, pending, error),
            },
        }
        Some(())
    }
}

impl KafkaObserver {
    fn fetch(&mut self, connection: &Connection<'_>, request: &m::FetchRequest) {
        self.reads_uncommitted = request.isolation_level == 0;
        for topic in &request.topics {
            let id = resolve(connection, &topic.topic, TopicId::from_uuid(topic.topic_id));
            for data in &topic.partitions {
                let partition = (id, data.partition);
                self.fetch_offsets.insert(partition, data.fetch_offset);
                let position = (connection.origin(), data.fetch_offset);
                let previous =
                    connection.record(|traffic| traffic.positions.insert(partition, position));
                if previous
                    .flatten()
                    .is_some_and(|(_, offset)| data.fetch_offset < offset)
                {
                    connection.world.chaos.usage().abandoned.clear();
                }
            }
        }
    }

    fn rejected(&mut self, connection: &Connection<'_>, pending: Pending, error: ResponseError) {
        // The client has to abort, and may send further writes before it does.
        if pending.key == ApiKey::TxnOffsetCommit && !error.is_retriable() {
            connection.world.chaos.usage().abandoned.on_abort();
        }
        if pending.has_new_offsets {
            // The retry is progress.
            self.committed.clear();
        }
        connection.record(|traffic| {
            for commit in &mut traffic.commits[pending.commits] {
                commit.is_rejected = true;
            }
            if let ResponseError::UnknownMemberId | ResponseError::FencedMemberEpoch = error {
                traffic.fenced.push((connection.origin(), pending.group));
            }
        });
    }

    /// Returns whether an offset differs from that of the previous commit.
    fn commit(&mut self, connection: &Connection<'_>, group: &str, body: &Request) -> bool {
        let mut has_new_offsets = false;
        let mut add = |topic, partition, offset| {
            has_new_offsets |= self.committed.insert((topic, partition), offset) != Some(offset);
            let commit = Commit {
                origin: connection.origin(),
                group: group.to_owned(),
                topic,
                partition,
                offset,
                is_transactional: matches!(body, Request::TxnOffsetCommit(_)),
                is_rejected: false,
            };
            connection.record(|it| it.commits.push(commit));
        };
        if let Request::OffsetCommit(request) = body {
            for topic in &request.topics {
                let id = resolve(connection, &topic.name, TopicId::from_uuid(topic.topic_id));
                for it in &topic.partitions {
                    add(id, it.partition_index, it.committed_offset);
                }
            }
        } else if let Request::TxnOffsetCommit(request) = body {
            let has_members = connection.world.chaos.usage().session_timeout.is_some();
            if request.generation_id_or_member_epoch < 0 && has_members {
                connection.add_risk(Risk::UnfencedCommit);
            }
            for topic in &request.topics {
                let id = resolve(connection, &topic.name, TopicId::from_uuid(topic.topic_id));
                for it in &topic.partitions {
                    add(id, it.partition_index, it.committed_offset);
                }
            }
        }
        has_new_offsets
    }

    fn fetched(&self, connection: &Connection<'_>, response: &m::FetchResponse) {
        for topic in &response.responses {
            let id = resolve(connection, &topic.topic, TopicId::from_uuid(topic.topic_id));
            for data in &topic.partitions {
                let partition = (id, data.partition_index);
                let mut rest = data.records.as_deref().unwrap_or_default();
                let mut end = None;
                // The last batch may be incomplete.
                while let Some(header) = BatchHeader::fields(&mut &*rest)
                    && let Some(next) = rest.get(header.wire_len()..)
                {
                    if self.reads_uncommitted && header.attributes & attribute::TRANSACTIONAL != 0 {
                        connection.add_risk(Risk::ReadUncommitted);
                    }
                    end = Some(header.base_offset + i64::from(header.last_offset_delta) + 1);
                    rest = next;
                }
                if let Some((start, end)) = self.fetch_offsets.get(&partition).zip(end) {
                    add_fetch(connection, partition, *start..end, self.reads_uncommitted);
                }
            }
        }
    }
}

impl Pending {
    fn decode<T: Decodable + Message>(&self, frame: &Bytes) -> Option<T> {
        // The responses to share consumers have the same layout in versions 1 and 2.
        let version = self.version.min(T::VERSIONS.max);
        decode_response(frame.slice(FRAME_LEN_BYTES..), self.key, version, None).ok()
    }

    fn produced(&self, connection: &Connection<'_>, response: &m::ProduceResponse) {
        for topic in &response.responses {
            let id = resolve(connection, &topic.name, TopicId::from_uuid(topic.topic_id));
            for result in topic
                .partition_responses
                .iter()
                .filter(|it| it.error_code == 0)
            {
                let write = self.writes.get(&(id, result.index)).copied();
                connection.acknowledge(write, Some(result.base_offset).filter(|it| *it >= 0));
            }
        }
    }

    /// The error code in the response to a heartbeat or a commit.
    fn member_error(&self, frame: &Bytes) -> Option<i16> {
        Some(match self.key {
            ApiKey::Heartbeat => self.decode::<m::HeartbeatResponse>(frame)?.error_code,
            ApiKey::ConsumerGroupHeartbeat => {
                self.decode::<m::ConsumerGroupHeartbeatResponse>(frame)?
                    .error_code
            }
            ApiKey::ShareGroupHeartbeat => {
                self.decode::<m::ShareGroupHeartbeatResponse>(frame)?
                    .error_code
            }
            ApiKey::ShareAcknowledge => {
                self.decode::<m::ShareAcknowledgeResponse>(frame)?
                    .error_code
            }
            ApiKey::OffsetCommit => {
                let response: m::OffsetCommitResponse = self.decode(frame)?;
                response.topics.first()?.partitions.first()?.error_code
            }
            ApiKey::TxnOffsetCommit => {
                let response: m::TxnOffsetCommitResponse = self.decode(frame)?;
                response.topics.first()?.partitions.first()?.error_code
            }
            _ => return None,
        })
    }
}

fn acquired(connection: &Connection<'_>, response: &m::ShareFetchResponse) {
    for topic in &response.responses {
        for data in &topic.partitions {
            let partition = (TopicId::from_uuid(topic.topic_id), data.partition_index);
            for it in &data.acquired_records {
                add_fetch(
                    connection,
                    partition,
                    it.first_offset..it.last_offset + 1,
                    false,
                );
            }
        }
    }
}

fn add_fetch(
    connection: &Connection<'_>,
    (topic, partition): Partition,
    offsets: Range<i64>,
    reads_uncommitted: bool,
) {
    connection.add_progress();
    let fetch = Fetch {
        origin: connection.origin(),
        topic,
        partition,
        offsets,
        reads_uncommitted,
    };
    connection.record(|it| it.fetches.push(fetch));
}

/// A message has either the name or the id of a topic, depending on its version.
fn resolve(connection: &Connection<'_>, name: &str, id: TopicId) -> TopicId {
    connection
        .world
        .metadata()
        .topic(name)
        .map_or(id, |it| it.id)
}

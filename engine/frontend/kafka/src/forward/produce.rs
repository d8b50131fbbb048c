//! Forwards Produce requests to the partition leaders when `forward_writes` is enabled.
//!
//! A request is split by leader. The parts are sent in the order in which the requests arrived, so
//! that an idempotent producer's batches stay in sequence.

use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_metadata::Topic;
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_metadata::state::TOPIC_NAME_BYTES_MAX;
use highwater_protocol_kafka::batch;
use highwater_protocol_kafka::message::messages::produce_request::TopicProduceData;
use highwater_protocol_kafka::message::messages::produce_response::{
    PartitionProduceResponse, TopicProduceResponse,
};
use highwater_protocol_kafka::message::messages::{ProduceRequest, ProduceResponse};
use highwater_protocol_kafka::message::{ApiKey, produce_response};
use highwater_record::Producer;
use highwater_runtime::task::{Notify, timeout};
use highwater_runtime::{Charge, Lock};
use highwater_types::{BrokerId, MemoryKind, Principal, TopicId};

use super::controller::{forward_call, frame_of};
use super::order::{ForwardOrder, StreamKey};
use crate::KafkaFrontend;
use crate::context::Context;
use crate::dispatch::{Reply, encoded};
use crate::error_code::{OUTCOME_UNKNOWN, ResponseError};
use crate::handlers::produce;

/// How much longer than the producer's own timeout a remote leader may take to respond.
const GRACE: Duration = Duration::from_secs(1);

/// How long a forwarded request without a timeout may take.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// The minimum size charged for each forwarded request, which bounds their number.
const FORWARDED_BYTES_MIN: usize = 8 << 10;

/// Connection id for batches that are appended locally instead of forwarded.
const LOCAL_CONNECTION: u64 = 0;

/// In-flight batches. The producer may disconnect before the response arrives, so their outcome is
/// recorded on drop.
struct InFlight {
    order: Arc<Lock<ForwardOrder>>,
    /// Each batch, and whether it was written.
    batches: Vec<((StreamKey, Producer), bool)>,
    /// If the batches are forwarded: their memory, and what to notify when it is released.
    reservation: Option<(Charge, Arc<Notify>)>,
}

impl InFlight {
    fn record_response(&mut self, response: &ProduceResponse) {
        for ((key, _), is_written) in &mut self.batches {
            let (name, id, partition, ..) = key;
            let topics = response.responses.iter();
            let mut topics =
                topics.filter(|topic| topic.name.as_str() == name && topic.topic_id == *id);
            let is_good = |code| code == 0 || code == ResponseError::DuplicateSequenceNumber.code();
            *is_written = topics.any(|topic| {
                let mut partitions = topic.partition_responses.iter();
                partitions.any(|one| one.index == *partition && is_good(one.error_code))
            });
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut lines = self.order.lock();
        for (producer, is_written) in &self.batches {
            lines.complete(producer, *is_written);
        }
        if let Some((charge, released)) = self.reservation.take() {
            drop(charge);
            released.notify_all();
        }
    }
}

/// The response to the part of a request for one leader; `None` if its outcome is unknown.
type Part = Pin<Box<dyn Future<Output = Option<ProduceResponse>>>>;

impl KafkaFrontend {
    /// Whether [`KafkaFrontend::write`] must handle `request`: `forward_writes` is on, and another
    /// broker leads one of its partitions, or may do so when the producer's next batch comes.
    pub(crate) fn may_forward_produce(&self, request: &ProduceRequest) -> bool {
        let elsewhere = |topic: &TopicProduceData| {
            let mut partitions = topic.partition_data.iter();
            partitions.any(|data| {
                let leader = self.leader(topic, data.index);
                leader.is_some_and(|leader| leader != self.broker.metadata().broker())
            })
        };
        !self.broker.is_alone()
            && self.broker.settings().forward_writes
            && (request.acks != 0 || request.topic_data.iter().any(elsewhere))
    }

    fn topic(&self, topic: &TopicProduceData) -> Option<Arc<Topic>> {
        let state = self.broker.metadata().state();
        match TopicId::from_uuid(topic.topic_id) {
            TopicId::NONE => state.topic(&topic.name).cloned(),
            id => state.topic_by_id(id).cloned(),
        }
    }

    fn leader(&self, topic: &TopicProduceData, partition: i32) -> Option<BrokerId> {
        let index = usize::try_from(partition).ok()?;
        self.topic(topic)?.partitions.get(index)?.leader
    }

    /// Appends to the partitions that this broker leads and forwards the rest. Returns once the
    /// local parts are appended and the others are sent; the producer's next request must wait
    /// until then.
    pub(crate) async fn write(
        self: &Arc<Self>,
        context: &Context<'_>,
        request: ProduceRequest,
    ) -> Reply {
        let evicted = self
            .forwarding
            .lines
            .lock()
            .evict(crate::sequence_gaps::retry_entries_max(&self.broker));
        self.report(evicted);
        if request.acks == 0 {
            return self.write_acks_zero(context, request).await;
        }
        let version = context.version();
        let order = request.topic_data.iter().map(|topic| {
            let partitions = topic.partition_data.iter().map(|data| data.index);
            (topic.name.clone(), topic.topic_id, partitions.collect())
        });
        let order: Vec<(_, _, Vec<i32>)> = order.collect();
        let mut parts: Vec<Part> = Vec::new();
        for (leader, part) in self.split(context, request) {
            parts.push(match leader {
                // Queued before this function returns, so batches are appended in the order of the
                // requests.
                Some(leader) if leader != self.broker.metadata().broker() => {
                    self.forward_part(leader, context, &part)
                }
                _ => self.write_part(context, part).await,
            });
        }
        let (broker, header) = (Arc::clone(&self.broker), context.header.clone());
        let listener = Arc::clone(context.listener);
        Reply::Later(Box::pin(async move {
            let mut responses: BTreeMap<(String, uuid::Uuid, i32), PartitionProduceResponse> =
                BTreeMap::new();
            for part in parts {
                let topics = part.await.into_iter().flat_map(|answer| answer.responses);
                for topic in topics {
                    for partition in topic.partition_responses {
                        let key = (topic.name.to_string(), topic.topic_id, partition.index);
                        responses.insert(key, partition);
                    }
                }
            }
            let topics = order.into_iter().map(|(name, id, partitions)| {
                let of = |index: i32| {
                    let answer = responses.remove(&(name.to_string(), id, index));
                    // The leader did not respond, but may have appended the batch.
                    answer.unwrap_or_else(|| failed(index, OUTCOME_UNKNOWN))
                };
                let partitions = partitions.into_iter().map(of).collect();
                TopicProduceResponse::default()
                    .with_name(name)
                    .with_topic_id(id)
                    .with_partition_responses(partitions)
            });
            let mut response = ProduceResponse::default().with_responses(topics.collect());
            crate::leader_hints::add_produce_leader_hints(
                &broker,
                &listener,
                version,
                &mut response,
            );
            encoded(&broker, &header, &response)
        }))
    }

    /// Appends part of a request locally. These batches are ordered together with forwarded ones:
    /// if the leadership moves, later batches must not reach the new leader before them.
    async fn write_part(self: &Arc<Self>, context: &Context<'_>, part: ProduceRequest) -> Part {
        let (producers, lines) = (
            sequences_of(context, &part),
            Arc::clone(&self.forwarding.lines),
        );
        {
            let mut order = lines.lock();
            if !order.try_send(
                &producers,
                (self.broker.metadata().broker(), LOCAL_CONNECTION),
            ) {
                self.broker.runtime().mark("produce.not-forwarded");
                order.reject(&producers);
                return Box::pin(ready(Some(not_sent(&part))));
            }
        }
        let mut sent = InFlight {
            order: lines,
            batches: producers
                .into_iter()
                .map(|producer| (producer, false))
                .collect(),
            reservation: None,
        };
        let version = context.version();
        let reply = produce::handle(self, context, part).appended().await;
        Box::pin(async move {
            let response = produce_response::decode_local(version, await_reply(reply).await?)?;
            sent.record_response(&response);
            Some(response)
        })
    }

    /// Like [`Broker::write`], for a Produce request with acks=0.
    ///
    /// Returns once every batch is appended or rejected, and only then does the connection read its
    /// next request. Otherwise such a producer would get no backpressure, and the batches that it
    /// sent just before disconnecting would be lost.
    async fn write_acks_zero(
        self: &Arc<Self>,
        context: &Context<'_>,
        mut request: ProduceRequest,
    ) -> Reply {
        request.timeout_ms = 0;
        let (mut parts, mut is_good) = (Vec::new(), true);
        for (leader, part) in self.split(context, request) {
            match leader.filter(|leader| *leader != self.broker.metadata().broker()) {
                Some(leader) => {
                    self.await_forward_capacity(context.principal(), &part)
                        .await;
                    parts.push(self.forward_part(leader, context, &part));
                }
                None => {
                    let reply = produce::handle(self, context, part).appended().await;
                    is_good &= matches!(reply, Reply::NoResponse);
                }
            }
        }
        for part in parts {
            // With acks=0 a response lists only the partitions that were not sent.
            is_good &= part
                .await
                .is_some_and(|response| response.responses.is_empty());
        }
        if is_good {
            Reply::NoResponse
        } else {
            // With acks=0 a closed connection is the only sign of an error.
            Reply::Close
        }
    }

    /// Waits until `principal` has room for `part`, for at most [`GRACE`].
    async fn await_forward_capacity(&self, principal: &Principal, part: &ProduceRequest) {
        let partitions = part.topic_data.iter().flat_map(|it| &it.partition_data);
        let len: usize = partitions.flat_map(|it| &it.records).map(Bytes::len).sum();
        let bytes_max = self
            .forwarding
            .forwarded
            .account()
            .buffer_limit(MemoryKind::Forwarded);
        // The margin covers the rest of the frame, and other cores that forward at the same time.
        let bytes = (2 * len + 16 * FORWARDED_BYTES_MIN).min(bytes_max);
        let is_free = || {
            self.forwarding
                .forwarded
                .admit(principal, bytes, highwater_types::Growth::New)
                .is_ok()
        };
        let freed = self.forwarding.released.wait_until(is_free);
        timeout(self.broker.runtime(), GRACE, freed).await;
    }

    fn forward_part(&self, leader: BrokerId, context: &Context<'_>, part: &ProduceRequest) -> Part {
        let version = context.version();
        let peers = self
            .broker
            .routed_peers()
            .cloned()
            .expect("a cluster has peers");
        let limit = match u64::try_from(part.timeout_ms) {
            Ok(0) | Err(_) => TIMEOUT_DEFAULT,
            Ok(ms) => Duration::from_millis(ms) + GRACE,
        };
        let frame = frame_of(
            ApiKey::Produce,
            version,
            context.header.client_id.clone(),
            part,
        );
        let (producers, lines) = (
            sequences_of(context, part),
            Arc::clone(&self.forwarding.lines),
        );
        let is_answered = part.acks != 0;
        let rejection = not_sent(part);
        self.broker.runtime().mark("produce.forwarded");
        let way = (leader, peers.connection_id(leader));
        let mut order = lines.lock();
        // A larger request is forwarded only while no other is in flight.
        let bytes_max = self
            .forwarding
            .forwarded
            .account()
            .buffer_limit(MemoryKind::Forwarded);
        let bytes = frame.len().max(FORWARDED_BYTES_MIN).min(bytes_max);
        let held = self
            .forwarding
            .forwarded
            .try_charge(context.principal(), bytes);
        let Some(held) = held.ok().filter(|_| order.try_send(&producers, way)) else {
            // The producer gets an error and has to send the batch to the leader itself.
            self.broker.runtime().mark("produce.not-forwarded");
            order.reject(&producers);
            return Box::pin(ready(Some(rejection)));
        };
        // Without a listener: this broker adds the endpoints to the response itself.
        let call = forward_call(context.peer, "", context.access.identity, frame);
        let response = peers.call(leader, call, limit);
        drop(order);
        let mut sent = InFlight {
            order: lines,
            batches: producers
                .into_iter()
                .map(|producer| (producer, false))
                .collect(),
            reservation: Some((held, Arc::clone(&self.forwarding.released))),
        };
        Box::pin(async move {
            let response = match response.await {
                Ok(Ok(frame)) if is_answered => produce_response::decode(version, frame),
                Ok(Ok(_)) => Some(ProduceResponse::default()),
                Err(error) if !error.may_have_executed() => Some(rejection),
                _ => None,
            };
            if let Some(response) = &response {
                sent.record_response(response);
            }
            response
        })
    }

    /// Splits the request by leader. This broker handles the part for partitions without a leader,
    /// and rejects the batches that the client may not write.
    fn split(
        &self,
        context: &Context<'_>,
        request: ProduceRequest,
    ) -> BTreeMap<Option<BrokerId>, ProduceRequest> {
        let mut parts: BTreeMap<Option<BrokerId>, ProduceRequest> = BTreeMap::new();
        let mut empty = request;
        for topic in std::mem::take(&mut empty.topic_data) {
            let is_allowed = self.topic(&topic).is_some_and(|it| {
                context
                    .access
                    .allows(Operation::Write, ResourceType::Topic, &it.name)
                    || context.pushes_messages_to(&self.broker, &it.name)
            });
            for data in &topic.partition_data {
                let leader = self.leader(&topic, data.index).filter(|_| is_allowed);
                let part = parts.entry(leader).or_insert_with(|| empty.clone());
                let same = |last: &&mut TopicProduceData| {
                    last.name == topic.name && last.topic_id == topic.topic_id
                };
                match part.topic_data.last_mut().filter(same) {
                    Some(last) => last.partition_data.push(data.clone()),
                    None => part.topic_data.push(
                        TopicProduceData::default()
                            .with_name(topic.name.clone())
                            .with_topic_id(topic.topic_id)
                            .with_partition_data(vec![data.clone()]),
                    ),
                }
            }
        }
        parts
    }
}

/// The response for a `part` that no leader received: NOT_LEADER_OR_FOLLOWER for every partition.
pub(super) fn not_sent(part: &ProduceRequest) -> ProduceResponse {
    let topics = part.topic_data.iter().map(|topic| {
        let partitions = topic.partition_data.iter();
        let partitions =
            partitions.map(|data| failed(data.index, ResponseError::NotLeaderOrFollower));
        TopicProduceResponse::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.topic_id)
            .with_partition_responses(partitions.collect())
    });
    ProduceResponse::default().with_responses(topics.collect())
}

fn failed(index: i32, error: ResponseError) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(error.code())
        .with_base_offset(-1)
}

/// The producer and sequence number of each idempotent batch in `part`, except those with a foreign
/// producer id, whose rejection must not hold back the real producer.
fn sequences_of(context: &Context<'_>, part: &ProduceRequest) -> Vec<(StreamKey, Producer)> {
    let mut producers = Vec::new();
    // Longer names belong to no topic.
    let topics = part.topic_data.iter();
    for topic in topics.filter(|it| it.name.len() <= TOPIC_NAME_BYTES_MAX) {
        for data in &topic.partition_data {
            if let Some(producer) = data.records.as_deref().and_then(batch::producer_sequence)
                && context.access.producer_id(producer.id).is_ok()
            {
                let key = (
                    topic.name.to_string(),
                    topic.topic_id,
                    data.index,
                    producer.id,
                    context.principal().clone(),
                );
                producers.push((key, producer));
            }
        }
    }
    producers
}

/// Awaits a reply and returns its bytes, if it has any.
pub(super) async fn await_reply(mut reply: Reply) -> Option<Bytes> {
    loop {
        match reply {
            Reply::Now(parts, _) => return Some(super::controller::joined(&parts)),
            Reply::Later(later) => reply = later.await,
            Reply::Streamed(..) | Reply::NoResponse | Reply::Close => return None,
        }
    }
}

//! Produce: appends batches in arrival order, and lets them share fsyncs. Kafka:
//! `handleProduceRequest` and `ReplicaManager.appendRecords`.
//!
//! [`handle`] passes each batch to `batch`, which validates and appends it. With acks=all the
//! response then waits in `await_acks`, while the connection handles its next request.

mod await_acks;
mod batch;
mod publisher_headers;
mod pushed;
mod recompress;
mod repeated_partition;
mod transactional;

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::TopicEntry;
use highwater_metadata::acl::Operation;
use highwater_partition::{Ack, Acks, Appended};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::produce_request::{
    PartitionProduceData, TopicProduceData,
};
use highwater_protocol_kafka::message::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use highwater_protocol_kafka::message::messages::{ProduceRequest, ProduceResponse};
use highwater_runtime::{BatchPermit, MemoryAccount};
use highwater_types::{Knob, TopicId, TopicIdPartition, plant};

use crate::KafkaFrontend;
use crate::context::Context;
use crate::dispatch::{Reply, encoded};
use crate::error_code::{BatchRejection, ResponseError};
use crate::throttles::{await_repayment, quota_wait_max};
use crate::transactions::Unverified;
use await_acks::{PendingAck, PendingResponses, UnconfirmedError, await_acks};
use batch::BatchAppender;
use recompress::Recompression;
pub(crate) use repeated_partition::{has_repeated_partition, reject_all};

/// The handler yields to other tasks on the core after appending this many bytes of records in a
/// row. Decompressing and validating them takes about 2 ms, and a small request can hold many
/// batches that decompress to tens of megabytes each.
const YIELD_AFTER_BYTES: Knob<usize> = Knob::new("kafka.produce.yield.bytes", 1 << 20);

/// A request waits for the packer for half of its timeout, but no longer than this.
const PACKER_WAIT_MAX: Duration = Duration::from_secs(5);

/// How far [`Produce::append_some`] got.
enum Step {
    Done,
    Yield,
    /// Space is short: the next batch waits until the packer has compressed a sealed segment.
    AwaitPacker,
    /// There is no memory yet for the frames of the next batch, which has this many bytes.
    AwaitMemory(usize),
    /// The next batch must first be converted to its topic's `compression.type`.
    Recompress(Box<Recompression>),
}

/// Where a partition's response is in the Produce response, as indexes into its lists.
struct ResponseSlot {
    topic: usize,
    partition: usize,
}

/// The progress of appending a request's batches.
pub(crate) enum Progress<'a> {
    /// Every batch has been appended or rejected; only acknowledgements may be outstanding.
    Appended(Reply),
    /// The handler has yielded to other tasks; the future appends any remaining batches.
    Appending(Pin<Box<dyn Future<Output = Reply> + 'a>>),
}

impl Progress<'_> {
    /// Completes when every batch has been appended or rejected; only acknowledgements may be
    /// outstanding. The producer's next request must not be handled earlier, or its batches would
    /// overtake these.
    pub(crate) async fn appended(self) -> Reply {
        match self {
            Self::Appended(reply) => reply,
            Self::Appending(rest) => rest.await,
        }
    }
}

/// Handles Produce. Appends every batch before returning or, if there is a lot to decompress or
/// the transaction coordinator must be asked first, before [`Progress::appended`] completes.
pub(crate) fn handle<'a>(
    frontend: &'a Arc<KafkaFrontend>,
    context: &'a Context<'a>,
    request: ProduceRequest,
) -> Progress<'a> {
    let mut produce = Produce::new(frontend, context, request);
    let verification = produce.appender.begin_verification(&produce.request);
    if verification.is_none()
        && produce.quota_delay().is_zero()
        && matches!(produce.append_some(BatchPermit::default()), Step::Done)
    {
        return Progress::Appended(produce.into_reply());
    }
    Progress::Appending(Box::pin(async move {
        let runtime = frontend.broker.runtime();
        let mut deadline = runtime.mono();
        // A forwarded request does not wait, because it holds the memory of a peer connection.
        if context.throttles.is_prepaid() {
            deadline += quota_wait_max(&frontend.broker, &produce.request);
        }
        match verification {
            Some(verification) => {
                produce
                    .appender
                    .verify(&produce.request, verification)
                    .await
            }
            None => runtime.yield_to_io().await,
        }
        let mut permit = BatchPermit::default();
        loop {
            if permit.is_empty() {
                let is_repaid = await_repayment(runtime, deadline, || produce.quota_delay()).await;
                produce.appender.is_over_quota = !is_repaid;
            }
            match produce.append_some(std::mem::take(&mut permit)) {
                Step::AwaitMemory(len) => {
                    let memory = frontend.broker.limit_monitor().memory();
                    permit = (memory.admit_batch(runtime, Some(context.principal()), len, 1)).await;
                }
                Step::Done => return produce.into_reply(),
                Step::Yield => runtime.yield_to_io().await,
                Step::Recompress(job) => {
                    let recompressed = produce.appender.recompress(*job).await;
                    produce.appender.recompressed.set(recompressed);
                    produce.is_next_recompressed = true;
                }
                Step::AwaitPacker => {
                    let began = runtime.mono();
                    let packer = &frontend.broker.disk_space().packer;
                    packer.await_progress(runtime).await;
                    produce.packer_wait =
                        produce.packer_wait.saturating_sub(runtime.mono() - began);
                }
            }
        }
    }))
}

/// A Produce request whose batches are being appended, in order.
struct Produce<'a> {
    appender: BatchAppender<'a>,
    context: &'a Context<'a>,
    request: ProduceRequest,
    /// Index in the request of the topic whose batches are being appended.
    topic_index: usize,
    /// One per topic, holding the responses for the batches processed so far.
    responses: Vec<TopicProduceResponse>,
    pending: PendingResponses,
    /// How much longer the request may wait for the packer.
    packer_wait: Duration,
    /// The [`Recompression`] of the next batch has run.
    is_next_recompressed: bool,
}

impl<'a> Produce<'a> {
    fn new(
        frontend: &'a Arc<KafkaFrontend>,
        context: &'a Context<'a>,
        request: ProduceRequest,
    ) -> Self {
        let broker = &frontend.broker;
        let version = context.version();
        let appender = BatchAppender {
            frontend,
            context,
            broker,
            catalog: broker.catalog(),
            version,
            mapping: Arc::clone(broker.metadata().state().mapping()),
            acks: match request.acks {
                0 => Ok(Acks::None),
                1 => Ok(Acks::Leader),
                -1 => Ok(Acks::All),
                _ => Err(ResponseError::InvalidRequiredAcks),
            },
            producer: None,
            is_over_quota: false,
            recompressed: Cell::new(None),
            placed_in: Cell::new(None),
            unverified: Unverified::new(),
            request_bytes: request
                .topic_data
                .iter()
                .flat_map(|topic| &topic.partition_data)
                .map(|data| data.records.as_ref().map_or(0, Bytes::len))
                .sum(),
        };
        let topics = request.topic_data.iter();
        let responses = topics.map(|topic| {
            let partitions = Vec::with_capacity(topic.partition_data.len());
            topic_response(version, topic).with_partition_responses(partitions)
        });
        Self {
            appender,
            context,
            responses: responses.collect(),
            packer_wait: PACKER_WAIT_MAX
                .min(Duration::from_millis(request.timeout_ms.max(0) as u64 / 2)),
            request,
            topic_index: 0,
            is_next_recompressed: false,
            pending: PendingResponses::default(),
        }
    }

    /// How long the remaining batches, if there are any, must wait for `producer_byte_rate`.
    fn quota_delay(&self) -> Duration {
        if self.topic_index == self.request.topic_data.len() {
            return Duration::ZERO;
        }
        self.context
            .throttles
            .produce_excess(&self.appender.frontend.quotas, self.appender.request_bytes)
    }

    /// Appends batches until none is left, [`YIELD_AFTER_BYTES`] have been processed, or one must wait.
    fn append_some(&mut self, mut permit: BatchPermit) -> Step {
        let mut processed_bytes = 0;
        while let Some(topic) = self.request.topic_data.get_mut(self.topic_index) {
            let entry = self.appender.topic(topic);
            let responses = &mut self.responses[self.topic_index].partition_responses;
            for data in &mut topic.partition_data[responses.len()..] {
                if processed_bytes >= YIELD_AFTER_BYTES.get() {
                    return Step::Yield;
                }
                if !self.packer_wait.is_zero()
                    && entry.is_ok_and(|entry| self.appender.awaits_packer(entry, data.index))
                {
                    return Step::AwaitPacker;
                }
                if let Some(wire) = &data.records
                    && MemoryAccount::is_large_batch(wire.len())
                    && permit.is_empty()
                {
                    let len = batch::decoding_len(wire, entry.ok().map(Arc::as_ref));
                    let memory = self.appender.broker.limit_monitor().memory();
                    match memory.try_admit_batch(len, 1) {
                        Some(granted) => permit = granted,
                        None => return Step::AwaitMemory(len),
                    }
                }
                if !std::mem::take(&mut self.is_next_recompressed)
                    && let Ok(entry) = entry
                    && let Some(job) = self.appender.recompression(entry, data)
                {
                    return Step::Recompress(Box::new(job));
                }
                let slot = ResponseSlot {
                    topic: self.topic_index,
                    partition: responses.len(),
                };
                let pending = &mut self.pending;
                responses.push(self.appender.append_partition(
                    slot,
                    entry,
                    data,
                    pending,
                    &mut processed_bytes,
                ));
                self.appender.recompressed.set(None);
            }
            self.topic_index += 1;
        }
        if processed_bytes < YIELD_AFTER_BYTES.get() {
            Step::Done
        } else {
            Step::Yield
        }
    }

    /// Returns the reply, which is delayed until outstanding acknowledgements arrive. Every batch
    /// must have been appended or rejected.
    fn into_reply(self) -> Reply {
        let (broker, context) = (self.appender.broker, self.context);
        if self.request.acks == 0 {
            // With acks=0 there is no response: an error is signalled by closing the connection.
            let mut partitions = self
                .responses
                .iter()
                .flat_map(|topic| &topic.partition_responses);
            plant!("acks-zero-error-ignored" => return Reply::NoResponse);
            return if partitions.any(|partition| partition.error_code != 0) {
                Reply::Close
            } else {
                Reply::NoResponse
            };
        }
        let pending = self.pending;
        let mut response = ProduceResponse::default().with_responses(self.responses);
        if pending.acks.is_empty() && pending.unconfirmed_errors.is_empty() {
            crate::leader_hints::add_produce_leader_hints(
                broker,
                context.listener,
                context.version(),
                &mut response,
            );
            return encoded(broker, context.header, &response);
        }
        let wait = Duration::from_millis(u64::try_from(self.request.timeout_ms).unwrap_or(0));
        // Computed now, because the future below is first polled after earlier responses are sent.
        let deadline = broker.runtime().mono() + wait;
        let (broker, header) = (Arc::clone(broker), context.header.clone());
        let listener = Arc::clone(context.listener);
        Reply::Later(Box::pin(async move {
            await_acks(&broker, &listener, &header, response, pending, deadline).await
        }))
    }
}

impl BatchAppender<'_> {
    /// Looks up `topic`, if the client may write to it.
    fn topic(&self, topic: &TopicProduceData) -> Result<&Arc<TopicEntry>, ResponseError> {
        let may_write = |name: &str| {
            if self.context.pushes_messages_to(self.broker, name) {
                return Ok(());
            }
            self.context.access.topic(Operation::Write, name)
        };
        if self.version >= 13 {
            let found = self.catalog.with_id(TopicId::from_uuid(topic.topic_id));
            let found = found.ok_or(ResponseError::UnknownTopicId)?;
            may_write(&found.name).map(|()| found)
        } else {
            may_write(&topic.name)?;
            let found = self.catalog.named(&topic.name);
            found.ok_or(ResponseError::UnknownTopicOrPartition)
        }
    }

    /// Appends the batch in `data` and returns its partition response. Adds the number of record bytes
    /// processed to `processed_bytes`.
    fn append_partition(
        &self,
        slot: ResponseSlot,
        entry: Result<&Arc<TopicEntry>, ResponseError>,
        data: &mut PartitionProduceData,
        pending: &mut PendingResponses,
        processed_bytes: &mut usize,
    ) -> PartitionProduceResponse {
        let ResponseSlot { topic, partition } = slot;
        let appended = match entry {
            Ok(entry) => {
                self.placed_in.set(pushed::routing_epoch(data));
                self.append(entry, data.index, data.records.take(), processed_bytes)
            }
            Err(error) => Err(BatchRejection::from(error)),
        };
        match appended {
            Ok(mut appended) => {
                if let Ok(entry) = entry
                    && entry.settings.tiering.is_some()
                {
                    let key = TopicIdPartition::new(entry.id, data.index.cast_unsigned());
                    appended.log_start = self.broker.tiers().log_start(key, appended.log_start);
                }
                let response = accepted(self.version, data.index, &appended);
                if let Ack::Wait(ack) = appended.ack {
                    pending.acks.push(PendingAck {
                        topic,
                        partition,
                        ack,
                    });
                }
                response
            }
            Err(why) => {
                // A deposed leader may lack the producer's earlier batches, so `await_acks` confirms
                // the leadership before it returns this error.
                if let (ResponseError::OutOfOrderSequenceNumber, Ok(entry)) = (why.error, entry)
                    && !self.broker.is_alone()
                {
                    pending.unconfirmed_errors.push(UnconfirmedError {
                        topic,
                        partition,
                        key: TopicIdPartition::new(entry.id, data.index.cast_unsigned()),
                    });
                }
                rejected(self.version, data.index, why)
            }
        }
    }
}

/// Creates an empty response for `topic`, identified by name or id as in the request.
fn topic_response(version: i16, topic: &TopicProduceData) -> TopicProduceResponse {
    let response = TopicProduceResponse::default();
    if version >= 13 {
        response.with_topic_id(topic.topic_id)
    } else {
        response.with_name(topic.name.clone())
    }
}

fn accepted(version: i16, index: i32, appended: &Appended) -> PartitionProduceResponse {
    let response = PartitionProduceResponse::default()
        .with_index(index)
        .with_base_offset(appended.base_offset.wire())
        .with_log_append_time_ms(appended.append_time.unwrap_or(-1));
    if version >= 5 {
        response.with_log_start_offset(appended.log_start.wire())
    } else {
        response
    }
}

fn rejected(version: i16, index: i32, why: BatchRejection) -> PartitionProduceResponse {
    let mut response = PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(why.error.code())
        .with_base_offset(-1)
        .with_log_append_time_ms(-1);
    if version >= 8 {
        response.error_message = why.message.map(StrBytes::from_string);
        response.record_errors = why
            .records
            .into_iter()
            .map(|(at, message)| {
                BatchIndexAndErrorMessage::default()
                    .with_batch_index(at)
                    .with_batch_index_error_message(Some(StrBytes::from_string(message)))
            })
            .collect();
    }
    response
}

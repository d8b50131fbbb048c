//! Reads the source's `__mqtt_retained` for the leader of the local one.
//!
//! A retained message outlives its record. So the mirror of an MQTT topic lacks those whose records the
//! source had deleted before they were copied.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_broker::access::{RESPONSE_TIMEOUT, Router};
use highwater_kafka_client::ClientError;
use highwater_metadata::state::RETAINED_TOPIC;
use highwater_protocol_admin::links::LinkProblem;
use highwater_protocol_kafka::batch::Scratch;
use highwater_protocol_kafka::batch::mirror::{Converter, MirrorError, spans};
use highwater_protocol_peer::{
    ListRetainedGaps, PeerRejection, ReadSourceRetained, SourceRetained,
};
use highwater_record::{BatchKind, CrcSeed};
use highwater_types::{ClusterLevel, LeaderEpoch, Offset, TopicId, TopicIdPartition};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use super::mirrored_topics::{MirroredTopics, TopicFault, source_topic};
use super::settings;
use super::source::{OMITTED, call, error_text, wire};
use crate::context::LinkContext;
use crate::remote::{Remote, RemoteError, RemoteView};

/// The size of one response of the source, unless a message is larger.
const PAGE_BYTES: usize = 1 << 20;

/// Why the source's retained messages cannot be read now.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(
        "the source denies access, so retained messages that are older than the mirrored records are \
         missing. Grant the link's user READ on the topic"
    )]
    Denied,
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Batch(#[from] MirrorError),
    #[error("{0}")]
    Source(String),
}

/// Handles [`ReadSourceRetained`].
pub(crate) async fn read_retained(
    context: &Arc<LinkContext>,
    request: ReadSourceRetained,
) -> Result<Option<SourceRetained>, PeerRejection> {
    let read = Box::pin(read(context, request)).await;
    let problem = read.as_ref().err().map(|error| match error {
        ReadError::Denied | ReadError::Batch(_) => LinkProblem::lasting(error.to_string()),
        _ => LinkProblem::passing(format!("the retained messages cannot be read now: {error}")),
    });
    context.status.set_retained_problem(problem);
    read.map_err(PeerRejection::unavailable)
}

/// The names of the partitions of `mirrored` that still lack retained messages.
pub(super) async fn gaps(
    context: &LinkContext,
    mirrored: &MirroredTopics,
) -> Result<Vec<String>, PeerRejection> {
    let (broker, state) = (&context.broker, context.broker.metadata().state());
    if broker.level() < ClusterLevel::WHOLE_COPIES
        || mirrored.keys().all(|key| state.retained_gap(key).is_none())
    {
        return Ok(Vec::new());
    }
    let topic = state.topic(RETAINED_TOPIC);
    let topic = topic.ok_or_else(|| PeerRejection::unavailable("it is being created"))?;
    let (router, key) = (
        Router::shared(Arc::clone(broker)),
        TopicIdPartition::new(topic.id, 0),
    );
    let gaps = router.call_leader(key, ListRetainedGaps(context.id), RESPONSE_TIMEOUT);
    Ok(Vec::from_iter(
        (gaps.await?.into_iter()).map(|key| state.partition_name(key)),
    ))
}

async fn read(
    context: &Arc<LinkContext>,
    request: ReadSourceRetained,
) -> Result<Option<SourceRetained>, ReadError> {
    let remote = Remote::new(context);
    let view = remote
        .refresh(Some(&[RETAINED_TOPIC.to_owned()]), false)
        .await?;
    let leader = match source_topic(&view.cluster, RETAINED_TOPIC) {
        Ok(topic) => &topic.partitions[0],
        Err(TopicFault::Missing) => return Ok(None),
        // Kafka denies access also to a topic that it does not have.
        Err(TopicFault::Denied) if !is_highwater(context, &view, request.topic).await? => {
            return Ok(None);
        }
        Err(TopicFault::Denied) => return Err(ReadError::Denied),
        Err(fault) => return Err(ReadError::Source(fault.to_string())),
    };
    let (delay, allowance) = context.rate_allowance();
    context
        .runtime()
        .sleep(delay.min(Duration::from_secs(5)))
        .await;
    let len = PAGE_BYTES.min(allowance).max(1) as i32;
    let partition = FetchPartition::default()
        .with_current_leader_epoch(leader.leader_epoch)
        .with_fetch_offset(request.from.wire())
        .with_partition_max_bytes(len);
    let topic = FetchTopic::default()
        .with_topic(wire(RETAINED_TOPIC))
        .with_partitions(vec![partition]);
    let fetch = FetchRequest::default()
        .with_max_bytes(len)
        .with_topics(vec![topic]);
    let response = call(&view.client, leader.leader, &fetch, 10..=12).await?;
    let mut all = response.responses.into_iter().flat_map(|it| it.partitions);
    let data = all
        .next()
        .ok_or_else(|| ReadError::Source(OMITTED.to_owned()))?;
    let start = Offset::from_wire(data.log_start_offset).filter(|start| *start > request.from);
    match (ResponseError::try_from_code(data.error_code), start) {
        (None, _) => {}
        (Some(ResponseError::OffsetOutOfRange), Some(start)) => {
            return Ok(Some(SourceRetained {
                end: start,
                source_end: Offset::MAX,
                ..SourceRetained::default()
            }));
        }
        (Some(ResponseError::TopicAuthorizationFailed), _) => return Err(ReadError::Denied),
        _ => return Err(ReadError::Source(error_text(data.error_code))),
    }
    let records = data.records.unwrap_or_default();
    context.record_transfer(records.len());
    let source_end = Offset::from_wire(data.high_watermark).unwrap_or_default();
    let inflated_bytes_max = context.window_bytes();
    let page = context.runtime().compute(move || {
        let end =
            spans(&records).try_fold(request.from, |_, span| span.map(|it| it.offsets.end))?;
        let mut page = SourceRetained {
            end: end.max(request.from),
            source_end,
            ..SourceRetained::default()
        };
        if end > request.from {
            let converter = Converter::new(records, Vec::new(), request.from..end);
            (page.frames, page.end) = convert(converter, inflated_bytes_max)?;
        }
        Ok::<_, MirrorError>(page)
    });
    Ok(Some(page.await?))
}

/// The frames of one step, and the offset after them.
fn convert(
    mut converter: Converter,
    inflated_bytes_max: usize,
) -> Result<(bytes::Bytes, Offset), MirrorError> {
    let (mut offset, mut batches) = (converter.remaining().start, Vec::new());
    converter.step(
        4 * PAGE_BYTES,
        inflated_bytes_max,
        &mut Scratch::new(),
        &mut batches,
    )?;
    let mut frames = BytesMut::new();
    for mut batch in batches {
        batch.assign(CrcSeed::new(TopicId::NONE, 0), offset, LeaderEpoch(0));
        offset = offset.plus(u64::from(batch.facts().last_delta) + 1);
        if batch.facts().kind == BatchKind::Records {
            frames.extend_from_slice(batch.bytes());
        }
    }
    Ok((frames.freeze(), offset))
}

/// Whether the settings of the mirrored `topic` show that the source is a Highwater.
async fn is_highwater(
    context: &LinkContext,
    view: &RemoteView,
    topic: TopicId,
) -> Result<bool, ReadError> {
    let state = context.broker.metadata().state();
    let name = state.topic_by_id(topic).map_or("", |topic| &topic.name);
    match settings::describe(&view.client, &[name])
        .await?
        .remove(name)
    {
        Some(Ok(settings)) => Ok(settings.is_from_highwater()),
        Some(Err(code)) if code == ResponseError::TopicAuthorizationFailed.code() => Ok(false),
        Some(Err(code)) => Err(ReadError::Source(error_text(code))),
        None => Err(ReadError::Source(OMITTED.to_owned())),
    }
}

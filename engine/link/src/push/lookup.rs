//! Reads the batch headers of a remote partition, to answer [`Query`]s.
//!
//! A header has its producer and sequence number. So nothing is decompressed, and the origin headers of
//! another writer cannot make a record count as arrived.

use std::collections::BTreeMap;

use highwater_kafka_client::{ClientError, Connection};
use highwater_protocol_admin::links::LinkProblem;
use highwater_protocol_kafka::batch::BatchHeader;
use highwater_protocol_kafka::batch::mirror::spans;
use highwater_types::Offset;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::arrival::{Arrival, Query};
use super::outcome::Failure;
use super::produce::unreachable;
use super::sender::PartitionPair;
use crate::context::LinkContext;

const FETCH_BYTES: i32 = 256 << 10;
/// The most that one lookup reads. Other writers may have added any amount behind the batches.
const READ_BYTES_MAX: usize = 32 << 20;

/// A remote topic and the index of its partition.
type Place<'a> = (&'a str, u32);

/// Answers `queries`, which are all for the partition at `place`.
pub(super) async fn run(
    context: &LinkContext,
    connection: &Connection,
    place: Place<'_>,
    queries: Vec<(PartitionPair, Query)>,
) -> Vec<(PartitionPair, Query, Arrival)> {
    context.runtime().mark("link.push-arrival-looked-up");
    let mut search = Search::new(queries.iter().map(|(_, query)| *query));
    let ended = search.read(context, connection, place).await;
    let results = queries.into_iter().map(|(pair, query)| {
        let count = search.found[&query.producer.id.0].1;
        match &ended {
            Err(failed) if count < query.record_count => (pair, query, failed.clone()),
            _ => (pair, query, Arrival::Known(count)),
        }
    });
    results.collect()
}

struct Search {
    /// By producer id: its query, and how many of its first records were seen.
    found: BTreeMap<i64, (Query, usize)>,
}

impl Search {
    fn new(queries: impl Iterator<Item = Query>) -> Self {
        let found = queries.map(|query| (query.producer.id.0, (query, 0)));
        Self {
            found: found.collect(),
        }
    }

    /// Reads until all records are seen, or up to the high watermark.
    async fn read(
        &mut self,
        context: &LinkContext,
        connection: &Connection,
        place: Place<'_>,
    ) -> Result<(), Arrival> {
        let queries = || self.found.values().map(|(query, _)| query);
        let timestamp = queries().map(|query| query.timestamp).min().unwrap_or(0);
        let from = queries().map(|query| query.from).min().unwrap_or_default();
        let Some(first) = first_since(connection, place, timestamp).await? else {
            return Ok(());
        };
        let (mut offset, mut read_len, mut end) = (first.max(from), 0, None);
        while read_len < READ_BYTES_MAX {
            let (records, high_watermark) = fetch(connection, place, offset).await?;
            context.record_transfer(records.len());
            let (mut position, before) = (0, offset);
            for span in spans(&records) {
                let span = span.map_err(|error| Arrival::Unknown(error.to_string()))?;
                self.add(&BatchHeader::parse(&records[position..]).expect("it has a span"));
                (position, offset) = (position + span.wire_len, offset.max(span.offsets.end));
            }
            let mut found = self.found.values();
            let is_complete =
                found.all(|(query, count)| *count >= query.record_count && !query.reads_to_end);
            if is_complete || offset >= *end.get_or_insert(high_watermark) {
                return Ok(());
            }
            if offset == before {
                return Err(Arrival::Unknown("it returns no complete batch".to_owned()));
            }
            read_len += records.len();
        }
        let why = format!(
            "they are not in the {} MiB that were searched",
            READ_BYTES_MAX >> 20
        );
        Err(Arrival::Unknown(why))
    }

    /// Counts the batch with `header` if it continues what was seen of its producer.
    fn add(&mut self, header: &BatchHeader) {
        if let Some((query, count)) = self.found.get_mut(&header.producer_id)
            && header.producer_epoch == query.producer.epoch.0
        {
            let len = header.last_offset_delta as usize + 1;
            *count = query.count_after(*count, header.base_sequence, len);
        }
    }
}

/// The offset of the first record whose timestamp is at least `timestamp`, if there is one.
async fn first_since(
    connection: &Connection,
    (topic, index): Place<'_>,
    timestamp: i64,
) -> Result<Option<Offset>, Arrival> {
    // -2 stands for the log start offset.
    let partition = ListOffsetsPartition::default()
        .with_partition_index(index.cast_signed())
        .with_timestamp(if timestamp < 0 { -2 } else { timestamp });
    let topic = ListOffsetsTopic::default().with_name(name(topic));
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    let response = connection.call(&request, 1..=7).await.map_err(failed)?;
    let mut partitions = response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions);
    let found = partitions.next().ok_or_else(omitted)?;
    check(found.error_code).map(|()| Offset::from_wire(found.offset))
}

/// The batches from `offset` on, and the high watermark.
async fn fetch(
    connection: &Connection,
    (topic, index): Place<'_>,
    offset: Offset,
) -> Result<(bytes::Bytes, Offset), Arrival> {
    let partition = FetchPartition::default()
        .with_partition(index.cast_signed())
        .with_fetch_offset(offset.wire())
        .with_partition_max_bytes(FETCH_BYTES);
    let topic = FetchTopic::default().with_topic(name(topic));
    let request = FetchRequest::default()
        .with_max_bytes(FETCH_BYTES)
        .with_topics(vec![topic.with_partitions(vec![partition])]);
    let response = connection.call(&request, 4..=12).await.map_err(failed)?;
    let mut partitions = response
        .responses
        .into_iter()
        .flat_map(|topic| topic.partitions);
    let found = partitions.next().ok_or_else(omitted)?;
    check(found.error_code)?;
    let high_watermark = Offset::from_wire(found.high_watermark).ok_or_else(omitted)?;
    Ok((found.records.unwrap_or_default(), high_watermark))
}

fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

fn check(error_code: i16) -> Result<(), Arrival> {
    let Some(error) = ResponseError::try_from_code(error_code) else {
        return Ok(());
    };
    let why = format!("the other cluster rejects a read: {error}");
    Err(match error {
        ResponseError::TopicAuthorizationFailed => {
            Arrival::Unknown("the link's user may not read that topic".to_owned())
        }
        // A write would fail as well, or the new leader does not know its high watermark yet.
        ResponseError::NotLeaderOrFollower
        | ResponseError::LeaderNotAvailable
        | ResponseError::UnknownTopicOrPartition
        | ResponseError::OffsetNotAvailable => Arrival::Retry(Failure {
            problem: LinkProblem::passing(why),
            is_unreachable: false,
        }),
        _ => Arrival::Unknown(why),
    })
}

fn failed(error: ClientError) -> Arrival {
    match error {
        ClientError::Unsupported { .. } => Arrival::Unknown(error.to_string()),
        _ => Arrival::Lost(unreachable(&error)),
    }
}

fn omitted() -> Arrival {
    Arrival::Unknown("the other cluster's response omits the partition".to_owned())
}

//! What a vanished client has left behind, and how to look for it without renewing it.

use std::time::Duration;

use highwater_testbed::{ClientError, KafkaConnection};
use highwater_types::TopicIdPartition;
use kafka_protocol::ResponseError::{
    FetchSessionIdNotFound, GroupIdNotFound, OffsetOutOfRange, TransactionalIdNotFound,
};
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::{
    ApiVersionsRequest, ConsumerGroupDescribeRequest, DescribeGroupsRequest,
    DescribeTransactionsRequest, FetchRequest, GroupId, OffsetFetchRequest, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

use super::plan::Expiring;
use crate::client::direct::DirectClient;
use crate::client::records::{ProducerSequence, decode};
use crate::client::request::fetch_topic;
use crate::client::wire::only;
use crate::cluster::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use crate::history::ReadRecord;

/// One instance of an [`Expiring`] kind.
pub(super) enum Leftover {
    ClassicMember {
        group: StrBytes,
        member: StrBytes,
    },
    ConsumerMember {
        group: StrBytes,
        member: StrBytes,
    },
    Offset(StrBytes),
    Group(StrBytes),
    /// With the offset of its record.
    Transaction(i64),
    TransactionalId(StrBytes),
    ProducerId {
        producer: ProducerSequence,
        batch: [ReadRecord; 1],
        offset: i64,
    },
    FetchSession {
        node: u8,
        id: i32,
    },
    Connection(KafkaConnection),
    ActiveSegment {
        offset: i64,
        is_first: bool,
    },
    Record {
        topic: &'static str,
        offset: i64,
    },
}

impl Leftover {
    /// Whether this is the first record of a segment, from which `segment.ms` counts.
    pub fn starts_segment(&self) -> bool {
        matches!(self, Self::ActiveSegment { is_first: true, .. })
    }

    /// Whether the state still exists. After an error, that is unknown.
    pub async fn exists(&mut self, client: &mut DirectClient) -> Result<bool, ClientError> {
        Ok(match self {
            Self::ClassicMember { group, member } => {
                let members = describe(client, group).await?.members;
                members.iter().any(|it| it.member_id == *member)
            }
            Self::ConsumerMember { group, member } => has_consumer(client, group, member).await?,
            Self::Group(group) => &*describe(client, group).await?.group_state != "Dead",
            Self::Offset(group) => {
                let request = OffsetFetchRequest::default()
                    .with_group_id(GroupId(group.clone()))
                    .with_topics(None);
                let response = client
                    .call_coordinator((OFFSETS_TOPIC, group), 5, &request)
                    .await?;
                client.succeeded(response.error_code)?;
                !response.topics.is_empty()
            }
            Self::Transaction(offset) => {
                let part = client
                    .fetch((Expiring::Transaction.topic(), 0), *offset)
                    .await?;
                client.succeeded(part.error_code)?;
                part.last_stable_offset <= *offset
            }
            Self::TransactionalId(id) => {
                let request = DescribeTransactionsRequest::default()
                    .with_transactional_ids(vec![TransactionalId(id.clone())]);
                let response = client
                    .call_coordinator((TRANSACTIONS_TOPIC, id), 0, &request)
                    .await?;
                let code = only("DescribeTransactions", &response.transaction_states)?.error_code;
                is_found(client, code, TransactionalIdNotFound.code())?
            }
            Self::ProducerId {
                producer,
                batch,
                offset,
            } => {
                let partition = (Expiring::ProducerId.topic(), 0);
                client.produce(partition, batch, *producer, None).await? == *offset
            }
            Self::FetchSession { node, id } => {
                // Only a new session evicts an old one. A request with a wrong epoch is not a use.
                open_fetch_session(client, *node).await?;
                let request = FetchRequest::default()
                    .with_session_id(*id)
                    .with_session_epoch(i32::MAX);
                client.route.call(*node, 11, &request).await?.error_code
                    != FetchSessionIdNotFound.code()
            }
            Self::Connection(idle) => {
                let read = idle.receive::<ApiVersionsRequest>(0, 0, Duration::from_millis(1));
                read.await == Err(ClientError::TimedOut)
            }
            Self::ActiveSegment { offset, .. } => active_segment_start(client)? <= *offset,
            Self::Record { topic, offset } => has_record(client, topic, *offset).await?,
        })
    }
}

/// Returns the id of a new fetch session on `node`; 0 if its cache is full.
pub(super) async fn open_fetch_session(
    client: &mut DirectClient,
    node: u8,
) -> Result<i32, ClientError> {
    let request = fetch_topic(Expiring::FetchSession.topic(), 0, 1 << 16, 0).with_session_epoch(0);
    Ok(client.route.call(node, 11, &request).await?.session_id)
}

/// The start offset of the leader's active segment, which no request reveals.
pub(super) fn active_segment_start(client: &DirectClient) -> Result<i64, ClientError> {
    let topic = Expiring::ActiveSegment.topic();
    let broker = client
        .run
        .cluster
        .node(client.leader((topic, 0))?.0)
        .broker();
    let start = broker.and_then(|broker| {
        let catalog = broker.catalog();
        let partition = catalog.with_key(TopicIdPartition::new(catalog.named(topic)?.id, 0))?;
        partition.with_log(|log| Some(log.segments().last()?.start.wire()))
    });
    start.ok_or(ClientError::NoLeader)
}

async fn describe(
    client: &mut DirectClient,
    group: &StrBytes,
) -> Result<DescribedGroup, ClientError> {
    let request = DescribeGroupsRequest::default().with_groups(vec![GroupId(group.clone())]);
    let response = client
        .call_coordinator((OFFSETS_TOPIC, group), 5, &request)
        .await?;
    let described = only("DescribeGroups", &response.groups)?;
    client
        .succeeded(described.error_code)
        .map(|()| described.clone())
}

async fn has_consumer(
    client: &mut DirectClient,
    group: &StrBytes,
    member: &StrBytes,
) -> Result<bool, ClientError> {
    let request =
        ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(group.clone())]);
    let response = client
        .call_coordinator((OFFSETS_TOPIC, group), 0, &request)
        .await?;
    let described = only("ConsumerGroupDescribe", &response.groups)?;
    Ok(
        is_found(client, described.error_code, GroupIdNotFound.code())?
            && described.members.iter().any(|it| it.member_id == *member),
    )
}

async fn has_record(
    client: &mut DirectClient,
    topic: &str,
    offset: i64,
) -> Result<bool, ClientError> {
    let part = client.fetch((topic, 0), offset).await?;
    if !is_found(client, part.error_code, OffsetOutOfRange.code())? {
        return Ok(false);
    }
    // The response is empty while a new leader's high watermark lags.
    let batches = part
        .records
        .filter(|it| !it.is_empty())
        .ok_or(ClientError::TimedOut)?;
    let records = decode(batches).map_err(ClientError::Malformed)?;
    Ok(records.iter().any(|record| record.offset == offset))
}

fn is_found(client: &DirectClient, code: i16, not_found: i16) -> Result<bool, ClientError> {
    if code == not_found {
        Ok(false)
    } else {
        client.succeeded(code).map(|()| true)
    }
}

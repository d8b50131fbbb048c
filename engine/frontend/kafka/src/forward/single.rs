//! Produces a single record for a user who has no Kafka connection. The leader handles it as a
//! forwarded Produce request, so every rule for producers applies.

use std::net::SocketAddr;

use bytes::Bytes;
use highwater_broker::access::{BrowseError, Router, WRITE_TIMEOUT, await_quota};
use highwater_metadata::acl::Identity;
use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireHeader, WireRecord};
use highwater_protocol_kafka::message::ApiKey;
use highwater_protocol_kafka::message::messages::ProduceRequest;
use highwater_protocol_kafka::message::messages::produce_request::{
    PartitionProduceData, TopicProduceData,
};
use highwater_protocol_kafka::message::produce_response;
use highwater_protocol_peer::{PeerRejection, Response};
use highwater_runtime::task::LocalBoxFuture;
use highwater_types::{Offset, TopicIdPartition};

use super::controller::{forward_call, frame_of};
use crate::KafkaFrontend;
use crate::authorization::DENIED;
use crate::error_code::{OUTCOME_UNKNOWN, ResponseError};
use crate::peer::Forward;

/// The first version that names topics by id, so that a re-created topic does not get the record.
const VERSION: i16 = 13;

/// The content of one record. `None` is null.
#[derive(Clone, Debug, Default)]
pub struct SingleRecord {
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<(String, Option<Bytes>)>,
}

impl KafkaFrontend {
    /// Writes `record` once with acks=all and the current time, and returns its offset.
    ///
    /// # Errors
    /// [`BrowseError`].
    pub fn produce_single<'a>(
        &'a self,
        router: &'a Router,
        who: &'a Identity,
        partition: TopicIdPartition,
        record: SingleRecord,
    ) -> LocalBoxFuture<'a, Result<Offset, BrowseError>> {
        Box::pin(async move {
            let (runtime, quotas) = (self.broker.runtime(), &*self.quotas);
            let mut throttle =
                await_quota((runtime, quotas), QuotaKey::ProducerByteRate, who).await?;
            let frame = request(partition, record, runtime.wall_ms());
            throttle.record(quotas, frame.len());
            let call = forward_call(SocketAddr::new(who.host, 0), "", who, frame);
            outcome(router.write_once(partition, call).await?)
        })
    }
}

fn request(
    TopicIdPartition {
        topic,
        partition: index,
    }: TopicIdPartition,
    record: SingleRecord,
    now_ms: i64,
) -> Bytes {
    let header = |(key, value): (String, _)| WireHeader {
        key: key.into(),
        value,
    };
    let record = WireRecord {
        headers: record.headers.into_iter().map(header).collect(),
        ..WireRecord::new(now_ms, record.key, record.value)
    };
    let records = batch::write(&WireBatch::of(vec![record]), Codec::None);
    let data = PartitionProduceData::default()
        .with_index(index.cast_signed())
        .with_records(Some(records.freeze()));
    let topic = TopicProduceData::default()
        .with_topic_id(uuid::Uuid::from_bytes(topic.0))
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(WRITE_TIMEOUT.as_millis() as i32)
        .with_topic_data(vec![topic]);
    frame_of(ApiKey::Produce, VERSION, None, &request)
}

fn outcome(reply: Response<Forward>) -> Result<Offset, BrowseError> {
    let response = match reply {
        Ok(frame) => produce_response::decode(VERSION, frame),
        Err(PeerRejection::Unavailable(why)) => {
            return Err(BrowseError::not_stored(&why));
        }
        _ => None,
    };
    let response = response.and_then(|mut it| it.responses.pop()?.partition_responses.pop());
    let invalid = || BrowseError::OutcomeUnknown("the leader sent an invalid response".into());
    let response = response.ok_or_else(invalid)?;
    let Some(error) = ResponseError::try_from_code(response.error_code) else {
        return (response.base_offset.try_into().map(Offset)).map_err(|_| invalid());
    };
    let of_record = response.record_errors.first();
    let message = of_record.and_then(|it| it.batch_index_error_message.as_ref());
    let message = message.or(response.error_message.as_ref());
    let why = message.map_or_else(|| error.to_string(), |it| it.to_string());
    let rejected = format!("The record was rejected: {why}.");
    Err(match error {
        OUTCOME_UNKNOWN | ResponseError::NotEnoughReplicasAfterAppend => {
            BrowseError::OutcomeUnknown(why)
        }
        ResponseError::TopicAuthorizationFailed => BrowseError::Denied(DENIED.into()),
        ResponseError::InvalidTopicException => {
            BrowseError::Invalid("Only the broker writes to an internal topic.".into())
        }
        ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge => {
            BrowseError::TooLarge(rejected)
        }
        _ if error.is_retriable() => BrowseError::not_stored(&why),
        _ => BrowseError::Invalid(rejected),
    })
}

//! The one rule for rejections: an item that a limit rejects has no effect, and succeeds once the limit
//! is no longer reached. A rejection without a reached limit is a violation.
//!
//! Every Kafka response passes through here. A justified rejection becomes [`LIMITED`], which clients
//! retry, and which their models take as "no effect".

use std::any::Any;
use std::time::Duration;

use bytes::Buf;
use highwater_protocol_mqtt::ReasonCode;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{self as kafka, ApiKey};

use super::CODECS;
use super::codec::decompress;
use super::mqtt::MqttSocket;
use super::wire::Request;
use crate::exec;
use crate::history::{EPOCH_MS, Failure};
use crate::run::Run;
use crate::run::limits::{Demand, MEMORY};

/// Stands for the error code of any limit. The broker does not send it to these clients.
pub(crate) const LIMITED: ResponseError = ResponseError::ThrottlingQuotaExceeded;

const JUSTIFIED: &str = "limits: a broker rejects an item only at a limit that is reached";

/// The bytes of a record batch before its records.
const BATCH_HEADER_BYTES: usize = 61;

/// The sizes of a request that limits apply to. With several items, they are the extremes.
#[derive(Clone, Debug, Default)]
pub(super) struct Item {
    batch_bytes: u64,
    inflated_bytes: u64,
    /// The lowest and the highest timestamp.
    timestamps: Option<(i64, i64)>,
    metadata_bytes: u64,
    timeout_ms: u64,
    /// The group that this request joins.
    joined: Option<String>,
}

impl Item {
    pub fn of<R: Request>(run: &Run, request: &R) -> Self {
        let (mut item, request) = (Self::default(), request as &dyn Any);
        if run.setup.dynamic_limits.is_empty() && run.setup.startup_limits.is_empty() {
            return item;
        }
        let len = |text: Option<&str>| text.map_or(0, str::len) as u64;
        if let Some(it) = request.downcast_ref::<kafka::ProduceRequest>() {
            let parts = it.topic_data.iter().flat_map(|it| &it.partition_data);
            parts
                .flat_map(|it| &it.records)
                .for_each(|batch| item.add_batch(batch));
        } else if let Some(it) = request.downcast_ref::<kafka::OffsetCommitRequest>() {
            let parts = it.topics.iter().flat_map(|it| &it.partitions);
            item.metadata_bytes = parts
                .map(|it| len(it.committed_metadata.as_deref()))
                .fold(0, u64::max);
        } else if let Some(it) = request.downcast_ref::<kafka::TxnOffsetCommitRequest>() {
            let parts = it.topics.iter().flat_map(|it| &it.partitions);
            item.metadata_bytes = parts
                .map(|it| len(it.committed_metadata.as_deref()))
                .fold(0, u64::max);
        } else if let Some(it) = request.downcast_ref::<kafka::InitProducerIdRequest>() {
            item.timeout_ms = it.transaction_timeout_ms as u64;
        } else if let Some(it) = request.downcast_ref::<kafka::JoinGroupRequest>() {
            item.timeout_ms = it.session_timeout_ms as u64;
            item.joined = Some(it.group_id.to_string());
        } else if let Some(it) = request.downcast_ref::<kafka::ConsumerGroupHeartbeatRequest>() {
            item.joined = (it.member_epoch == 0).then(|| it.group_id.to_string());
        } else if let Some(it) = request.downcast_ref::<kafka::ShareGroupHeartbeatRequest>() {
            item.joined = (it.member_epoch == 0).then(|| it.group_id.to_string());
        }
        if let Some(group) = item.joined.clone() {
            *run.limits
                .join_counts
                .borrow_mut()
                .entry(group)
                .or_default() += 1;
        }
        item
    }

    fn add_batch(&mut self, batch: &[u8]) {
        let Some((header, records)) = batch.split_at_checked(BATCH_HEADER_BYTES) else {
            return;
        };
        let codec = CODECS.get(usize::from(header[22] & 7));
        let inflated = codec.and_then(|codec| decompress(records, *codec).ok());
        let inflated_bytes = BATCH_HEADER_BYTES + inflated.map_or(0, |it| it.len());
        self.batch_bytes = self.batch_bytes.max(batch.len() as u64);
        self.inflated_bytes = self.inflated_bytes.max(inflated_bytes as u64);
        let (first, last) = ((&header[27..]).get_i64(), (&header[35..]).get_i64());
        let (min, max) = self.timestamps.unwrap_or((first, last));
        self.timestamps = Some((min.min(first), max.max(last)));
    }

    /// The limits for which `error` stands, if the request was `sent` at that time.
    fn demands(&self, run: &Run, sent: Duration, error: ResponseError) -> Vec<Demand> {
        use ResponseError as E;
        let each =
            |keys: &[&'static str], demand| Vec::from_iter(keys.iter().map(|key| (*key, demand)));
        // A request that was sent later may have joined first.
        let member_count = self
            .joined
            .as_ref()
            .map_or(0, |group| run.limits.join_counts.borrow()[group]);
        match error {
            E::MessageTooLarge => vec![
                ("message.max.bytes", self.batch_bytes),
                ("max.message.bytes", self.batch_bytes),
                ("inflated.batch.bytes.max", self.inflated_bytes),
            ],
            E::InvalidTimestamp => {
                let (min, max) = self.timestamps.unwrap_or_default();
                let (behind_ms, ahead_ms) = run.plan.clock_errors_ms();
                let wall_ms = |at: Duration| EPOCH_MS + at.as_millis() as i64;
                let age_ms = (wall_ms(exec::now()) + ahead_ms - min).max(0) as u64;
                let lead_ms = (max - wall_ms(sent) + behind_ms).max(0) as u64;
                vec![
                    ("log.message.timestamp.before.max.ms", age_ms),
                    ("message.timestamp.before.max.ms", age_ms),
                    ("message.timestamp.after.max.ms", lead_ms),
                ]
            }
            E::OffsetMetadataTooLarge => vec![("offset.metadata.max.bytes", self.metadata_bytes)],
            E::InvalidTransactionTimeout => vec![("transaction.max.timeout.ms", self.timeout_ms)],
            E::InvalidSessionTimeout => each(
                &[
                    "group.max.session.timeout.ms",
                    "group.min.session.timeout.ms",
                ],
                self.timeout_ms,
            ),
            E::GroupMaxSizeReached => each(
                &[
                    "group.max.size",
                    "group.consumer.max.size",
                    "group.share.max.size",
                    MEMORY,
                ],
                member_count,
            ),
            E::ShareSessionLimitReached => {
                each(&["group.share.max.share.sessions", MEMORY], u64::MAX)
            }
            E::InvalidCommitOffsetSize | E::PolicyViolation => vec![(MEMORY, 0)],
            E::TopicDeletionDisabled => vec![("delete.topic.enable", 1)],
            E::UnsupportedVersion => vec![("group.coordinator.rebalance.protocols", 1)],
            // The group is not converted to the member's protocol.
            E::InconsistentGroupProtocol | E::GroupIdNotFound => each(
                &["group.consumer.migration.policy", "group.consumer.max.size"],
                member_count,
            ),
            _ => Vec::new(),
        }
    }
}

/// Judges the `response` of `broker` to a request for `item`, which was `sent` at that time.
pub(super) fn judge<R: Request>(
    run: &Run,
    (broker, sent, item): (u8, Duration, Item),
    response: &mut R::Response,
) {
    use ResponseError as E;
    let api = ApiKey::try_from(R::KEY).expect("clients send only served APIs");
    for code in error_codes(response) {
        let Some(error) = ResponseError::try_from_code(*code) else {
            continue;
        };
        let demands = item.demands(run, sent, error);
        // These have other meanings too, which the client knows.
        let is_ambiguous = matches!(
            error,
            E::UnsupportedVersion | E::InconsistentGroupProtocol | E::GroupIdNotFound
        ) || matches!(
            api,
            ApiKey::CreateTopics
                | ApiKey::CreatePartitions
                | ApiKey::AlterConfigs
                | ApiKey::IncrementalAlterConfigs
        );
        if demands.is_empty() && error != LIMITED {
            continue;
        }
        let what = format!("broker {broker} rejected {api:?} with {error:?}");
        if run.accept_rejection(sent, &demands) {
            run.log("limits", what);
            *code = LIMITED.code();
        } else if !is_ambiguous {
            run.fail(Failure::safety(JUSTIFIED, what).since(sent));
        }
    }
}

/// The error codes of `response` that can report a limit.
fn error_codes(response: &mut dyn Any) -> Vec<&mut i16> {
    macro_rules! codes {
        ($($message:ident: $($list:ident).* => $code:ident;)*) => {$(
            if response.is::<kafka::$message>() {
                let all = response.downcast_mut::<kafka::$message>().into_iter();
                $(let all = all.flat_map(|it| &mut it.$list);)*
                return all.map(|it| &mut it.$code).collect();
            }
        )*};
    }
    codes! {
        ProduceResponse: responses.partition_responses => error_code;
        InitProducerIdResponse: => error_code;
        AddPartitionsToTxnResponse: results_by_topic_v3_and_below.results_by_partition => partition_error_code;
        AddOffsetsToTxnResponse: => error_code;
        TxnOffsetCommitResponse: topics.partitions => error_code;
        OffsetCommitResponse: topics.partitions => error_code;
        JoinGroupResponse: => error_code;
        SyncGroupResponse: => error_code;
        ConsumerGroupHeartbeatResponse: => error_code;
        ConsumerGroupDescribeResponse: groups => error_code;
        ShareGroupHeartbeatResponse: => error_code;
        ShareFetchResponse: => error_code;
        AlterShareGroupOffsetsResponse: => error_code;
        CreateTopicsResponse: topics => error_code;
        DeleteTopicsResponse: responses => error_code;
        CreatePartitionsResponse: results => error_code;
        AlterConfigsResponse: responses => error_code;
        IncrementalAlterConfigsResponse: responses => error_code;
    }
    Vec::new()
}

/// The limits for which an MQTT client on `socket` can get `reason`.
pub(crate) fn mqtt_demands(socket: &MqttSocket, reason: ReasonCode) -> Vec<Demand> {
    match reason {
        ReasonCode::QUOTA_EXCEEDED => {
            let keys = [
                "mqtt.max.sessions",
                "mqtt.max.subscriptions",
                "mqtt.max.shared.member.bytes",
                "mqtt.max.retained.bytes",
                MEMORY,
            ];
            keys.map(|key| (key, u64::MAX)).into()
        }
        ReasonCode::PACKET_TOO_LARGE => vec![("mqtt.max.packet.bytes", socket.packet_bytes_max)],
        ReasonCode::TOPIC_NAME_INVALID => vec![("mqtt.max.topic.bytes", socket.topic_bytes_max)],
        ReasonCode::RECEIVE_MAXIMUM_EXCEEDED => {
            vec![("mqtt.receive.maximum", socket.publish_count)]
        }
        _ => Vec::new(),
    }
}

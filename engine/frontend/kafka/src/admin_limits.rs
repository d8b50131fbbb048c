//! Limits the size of the requests that only the controller can handle.
//!
//! A forwarded request is decoded and handled on the thread that also runs Raft and the heartbeats.
//! So the client's broker checks the limits, whether or not it has to forward the request.

use bytes::Bytes;
use highwater_protocol_kafka::message::{Request, RequestHeader, guard};

use crate::error_code::ResponseError;
use crate::handlers::topics::ApiError;

/// The maximum number of changes in a request. Kafka allows as many metadata records.
const ENTRIES_MAX: usize = 10_000;

/// The maximum number of elements in all arrays and unknown tags, such as settings and replicas.
const ELEMENTS_MAX: usize = 100_000;

/// The maximum size of a request.
const BYTES_MAX: usize = 8 << 20;

/// Checks `request`, which was decoded from `frame`.
///
/// # Errors
/// POLICY_VIOLATION. The message is short, because the response repeats it for every entry.
pub(crate) fn check(request: &Request, frame: &Bytes) -> Result<(), ApiError> {
    let at_most = |count: usize, max: usize, unit: &str| {
        if count <= max {
            return Ok(());
        }
        let why = format!("A request may have at most {max} {unit}.");
        Err((ResponseError::PolicyViolation, why))
    };
    at_most(entry_count(request), ENTRIES_MAX, "entries")?;
    at_most(frame.len(), BYTES_MAX, "bytes")?;
    let (header, header_len) = RequestHeader::decode(frame).expect("it was decoded before");
    let elements = guard::element_count(header.key, header.version, &frame.slice(header_len..));
    at_most(
        elements.expect("it was decoded before"),
        ELEMENTS_MAX,
        "array elements",
    )
}

/// The number of topics, partitions or other resources that `request` asks to change.
fn entry_count(request: &Request) -> usize {
    match request {
        Request::CreateTopics(it) => it.topics.len(),
        Request::DeleteTopics(it) => it.topics.len() + it.topic_names.len(),
        Request::CreatePartitions(it) => it.topics.len(),
        Request::ElectLeaders(it) => {
            let topics = it.topic_partitions.iter().flatten();
            topics.map(|topic| topic.partitions.len()).sum()
        }
        Request::AlterPartitionReassignments(it) => {
            it.topics.iter().map(|topic| topic.partitions.len()).sum()
        }
        Request::AlterConfigs(it) => it.resources.len(),
        Request::IncrementalAlterConfigs(it) => it.resources.len(),
        Request::AlterClientQuotas(it) => it.entries.len(),
        Request::CreateAcls(it) => it.creations.len(),
        Request::DeleteAcls(it) => it.filters.len(),
        Request::AlterUserScramCredentials(it) => it.deletions.len() + it.upsertions.len(),
        Request::UpdateFeatures(it) => it.feature_updates.len(),
        _ => 1,
    }
}

//! How long a request may wait for the controller, and the response when that time has passed.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_protocol_kafka::message::{Request, RequestHeader};
use highwater_runtime::task::timeout;

use crate::admin_errors::fail_all;
use crate::dispatch::Reply;
use crate::error_code::ResponseError;

/// For a request without a timeout. It is below the 30 s that most clients wait for a response.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(20);

/// A request may always take this long. Kafka does not interrupt a change that has begun, so some
/// clients send a timeout that no commit can meet.
pub(crate) const TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// Bounds how long a request outlives its client. Kafka limits forwarded requests likewise.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(60);

const TIMED_OUT: &str = "the controller did not complete the request in time, so it may or may not \
                         take effect. Check that a majority of the voters is up";

/// How long a request with the field `timeout_ms` may wait for other brokers.
pub(crate) fn time_limit(timeout_ms: i32) -> Duration {
    match u64::try_from(timeout_ms) {
        Ok(0) | Err(_) => TIMEOUT_DEFAULT,
        Ok(ms) => Duration::from_millis(ms).clamp(TIMEOUT_MIN, TIMEOUT_MAX),
    }
}

/// The time limit of `request` if only the controller can handle it, else `None`.
pub(crate) fn controller_time_limit(request: &Request) -> Option<Duration> {
    Some(time_limit(match request {
        Request::CreateTopics(it) => it.timeout_ms,
        Request::DeleteTopics(it) => it.timeout_ms,
        Request::CreatePartitions(it) => it.timeout_ms,
        Request::ElectLeaders(it) => it.timeout_ms,
        Request::AlterPartitionReassignments(it) => it.timeout_ms,
        Request::ListPartitionReassignments(it) => it.timeout_ms,
        Request::AddRaftVoter(it) => it.timeout_ms,
        Request::UpdateFeatures(it) => it.timeout_ms,
        Request::AlterConfigs(_)
        | Request::IncrementalAlterConfigs(_)
        | Request::AlterClientQuotas(_)
        | Request::DescribeQuorum(_)
        | Request::UnregisterBroker(_)
        | Request::RemoveRaftVoter(_)
        | Request::CreateAcls(_)
        | Request::DeleteAcls(_)
        | Request::AlterUserScramCredentials(_) => 0,
        _ => return None,
    }))
}

/// Like [`Broker::await_propagation`], for at most half of the request's time. A change that is
/// committed must not time out because one broker is slow to apply it.
pub(crate) async fn await_propagation(broker: &Arc<Broker>, timeout_ms: i32) {
    let limit = time_limit(timeout_ms) / 2;
    timeout(broker.runtime(), limit, broker.await_propagation()).await;
}

/// Fails every part of `request`, which has a [`controller_time_limit`], with REQUEST_TIMED_OUT.
pub(crate) fn timed_out(broker: &Broker, header: &RequestHeader, request: Request) -> Reply {
    let error = (ResponseError::RequestTimedOut, TIMED_OUT.to_owned());
    fail_all(broker, header, request, error)
}

//! How long a request may wait for the controller, and the response when that time has passed.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_protocol_kafka::message::messages::{
    self as m, alter_configs_response, create_partitions_response::CreatePartitionsTopicResult,
    create_topics_response::CreatableTopicResult, delete_topics_response::DeletableTopicResult,
    incremental_alter_configs_response,
};
use highwater_protocol_kafka::message::{Request, RequestHeader, StrBytes};
use highwater_runtime::task::timeout;

use crate::authorization::denials;
use crate::dispatch::{Reply, encoded};
use crate::error_code::ResponseError;
use crate::handlers::{acls, quotas, users};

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

/// A response, or one of its entries, with REQUEST_TIMED_OUT.
macro_rules! failed {
    ($response:ty) => {
        <$response>::default()
            .with_error_code(ResponseError::RequestTimedOut.code())
            .with_error_message(Some(StrBytes::from_static_str(TIMED_OUT)))
    };
}

/// The response to AlterConfigs or IncrementalAlterConfigs, whose types are in `$module`.
macro_rules! failed_configs {
    ($request:ident, $module:ident, $response:ident) => {{
        let resources = $request.resources.into_iter().map(|it| {
            failed!($module::AlterConfigsResourceResponse)
                .with_resource_type(it.resource_type)
                .with_resource_name(it.resource_name)
        });
        m::$response::default().with_responses(resources.collect())
    }};
}

/// Fails every part of `request`, which has a [`controller_time_limit`], with REQUEST_TIMED_OUT.
pub(crate) fn timed_out(broker: &Broker, header: &RequestHeader, request: Request) -> Reply {
    macro_rules! reply {
        ($response:expr) => {
            encoded(broker, header, &$response)
        };
    }
    let error = (ResponseError::RequestTimedOut, TIMED_OUT.to_owned());
    match request {
        Request::CreateTopics(it) => {
            let topics = it.topics.into_iter();
            let topics = topics.map(|it| failed!(CreatableTopicResult).with_name(it.name));
            reply!(m::CreateTopicsResponse::default().with_topics(topics.collect()))
        }
        Request::DeleteTopics(it) => {
            let named = |name| failed!(DeletableTopicResult).with_name(name);
            let topics = it.topics.into_iter();
            let topics = topics.map(|it| named(it.name).with_topic_id(it.topic_id));
            let topics = topics.chain(it.topic_names.into_iter().map(Some).map(named));
            reply!(m::DeleteTopicsResponse::default().with_responses(topics.collect()))
        }
        Request::CreatePartitions(it) => {
            let topics = it.topics.into_iter();
            let topics = topics.map(|it| failed!(CreatePartitionsTopicResult).with_name(it.name));
            reply!(m::CreatePartitionsResponse::default().with_results(topics.collect()))
        }
        Request::AlterConfigs(it) => reply!(failed_configs!(
            it,
            alter_configs_response,
            AlterConfigsResponse
        )),
        Request::IncrementalAlterConfigs(it) => reply!(failed_configs!(
            it,
            incremental_alter_configs_response,
            IncrementalAlterConfigsResponse
        )),
        Request::ElectLeaders(it) => reply!(denials::elect_leaders(&it, header.version, error.0)),
        Request::AlterPartitionReassignments(it) => reply!(denials::reassign(&it, error.0)),
        Request::ListPartitionReassignments(_) => {
            reply!(failed!(m::ListPartitionReassignmentsResponse))
        }
        Request::AlterClientQuotas(it) => {
            reply!(quotas::alter_response(it, std::iter::repeat(Err(error))))
        }
        Request::DescribeQuorum(_) => {
            reply!(m::DescribeQuorumResponse::default().with_error_code(error.0.code()))
        }
        Request::UnregisterBroker(_) => reply!(failed!(m::UnregisterBrokerResponse)),
        Request::AddRaftVoter(_) => reply!(failed!(m::AddRaftVoterResponse)),
        Request::RemoveRaftVoter(_) => reply!(failed!(m::RemoveRaftVoterResponse)),
        Request::CreateAcls(it) => reply!(acls::create_error(&it, &error)),
        Request::DeleteAcls(it) => reply!(acls::delete_error(&it, &error)),
        Request::AlterUserScramCredentials(it) => reply!(users::alter_error(&it, &error)),
        other => unreachable!("{:?} does not wait for the controller", other.key()),
    }
}

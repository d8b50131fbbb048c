//! The responses that fail every part of a request for the controller with the same error.

use highwater_broker::Broker;
use highwater_protocol_kafka::message::messages::{
    self as m, alter_configs_response, create_partitions_response::CreatePartitionsTopicResult,
    create_topics_response::CreatableTopicResult, delete_topics_response::DeletableTopicResult,
    incremental_alter_configs_response,
};
use highwater_protocol_kafka::message::{Request, RequestHeader};

use crate::authorization::denials;
use crate::dispatch::{Reply, encoded};
use crate::handlers::topics::{ApiError, text};
use crate::handlers::{acls, quotas, users};

/// Fails every part of `request`, which only the controller can handle, with `error`.
pub(crate) fn fail_all(
    broker: &Broker,
    header: &RequestHeader,
    request: Request,
    error: ApiError,
) -> Reply {
    let message = Some(text(&error.1));
    macro_rules! failed {
        ($response:ty) => {
            <$response>::default()
                .with_error_code(error.0.code())
                .with_error_message(message.clone())
        };
    }
    // The response to AlterConfigs or IncrementalAlterConfigs, whose types are in `$module`.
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
    macro_rules! reply {
        ($response:expr) => {
            encoded(broker, header, &$response)
        };
    }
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
        Request::AlterPartitionReassignments(it) => {
            reply!(denials::reassign(&it, error.0).with_error_message(message))
        }
        Request::ListPartitionReassignments(_) => {
            reply!(failed!(m::ListPartitionReassignmentsResponse))
        }
        Request::AlterClientQuotas(it) => {
            reply!(quotas::alter_response(it, std::iter::repeat(Err(error))))
        }
        Request::DescribeQuorum(_) => {
            reply!(m::DescribeQuorumResponse::default().with_error_code(error.0.code()))
        }
        Request::UpdateFeatures(_) => reply!(failed!(m::UpdateFeaturesResponse)),
        Request::UnregisterBroker(_) => reply!(failed!(m::UnregisterBrokerResponse)),
        Request::AddRaftVoter(_) => reply!(failed!(m::AddRaftVoterResponse)),
        Request::RemoveRaftVoter(_) => reply!(failed!(m::RemoveRaftVoterResponse)),
        Request::CreateAcls(it) => reply!(acls::create_error(&it, &error)),
        Request::DeleteAcls(it) => reply!(acls::delete_error(&it, &error)),
        Request::AlterUserScramCredentials(it) => reply!(users::alter_error(&it, &error)),
        other => unreachable!("{:?} does not wait for the controller", other.key()),
    }
}

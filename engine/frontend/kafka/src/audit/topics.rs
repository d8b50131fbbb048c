//! The audit rules of the requests that change topics, partitions and committed offsets.

use std::collections::BTreeMap;

use highwater_protocol_kafka::message::messages as m;
use highwater_types::TopicId;

use super::cluster::settings;
use super::recorder::{CLUSTER, Codes, Recorder, list, top_level};
use crate::handlers::configs::TOPIC;

pub(super) fn create(
    out: &mut Recorder<'_>,
    request: &m::CreateTopicsRequest,
    response: &m::CreateTopicsResponse,
) {
    if request.validate_only {
        return;
    }

    let results = BTreeMap::from_iter(response.topics.iter().map(|it| (&it.name, it)));
    for topic in &request.topics {
        let result = results.get(&topic.name);
        let code = result.map(|it| it.error_code);
        out.add(("topic", &topic.name), code, || {
            // Newer versions return the numbers that the defaults or the assignment gave.
            let (partitions, replicas) = match result {
                Some(it) if it.num_partitions > 0 => (it.num_partitions, it.replication_factor),
                _ => (topic.num_partitions, topic.replication_factor),
            };
            let shape = format!("partitions={partitions}, replicas={replicas}");
            let configs = topic.configs.iter();
            let configs = configs.map(|it| ("", it.name.as_str(), it.value.as_deref()));
            list([shape].into_iter().chain(settings(TOPIC, code, configs)))
        });
    }
}

pub(super) fn delete(
    out: &mut Recorder<'_>,
    request: &m::DeleteTopicsRequest,
    response: &m::DeleteTopicsResponse,
) {
    let mut add = |name: Option<&m::TopicName>, id, code| {
        out.add(
            ("topic", name.map_or("", |it| it)),
            code,
            || match TopicId::from_uuid(id) {
                TopicId::NONE => String::new(),
                id => format!("id={}", id.kafka_text()),
            },
        );
    };
    // Only the response has the name of a topic that was deleted by its id.
    for it in &response.responses {
        add(it.name.as_ref(), it.topic_id, Some(it.error_code));
    }
    if response.responses.is_empty() {
        for it in &request.topics {
            add(it.name.as_ref(), it.topic_id, None);
        }
        for name in &request.topic_names {
            add(Some(name), TopicId::NONE.uuid(), None);
        }
    }
}

pub(super) fn create_partitions(
    out: &mut Recorder<'_>,
    request: &m::CreatePartitionsRequest,
    response: &m::CreatePartitionsResponse,
) {
    if request.validate_only {
        return;
    }

    let codes = Codes::of(response.results.iter().map(|it| (&it.name, it.error_code)));
    for topic in &request.topics {
        out.add(("topic", &topic.name), codes.get(&&topic.name), || {
            format!("partitions={}", topic.count)
        });
    }
}

pub(super) fn delete_records(
    out: &mut Recorder<'_>,
    request: &m::DeleteRecordsRequest,
    response: &m::DeleteRecordsResponse,
) {
    let mut results = response.topics.iter().flat_map(|it| &it.partitions);
    for topic in &request.topics {
        for partition in &topic.partitions {
            let result = results.next();
            let deleted = result.filter(|it| it.error_code == 0);
            let before = deleted.map_or(partition.offset, |it| it.low_watermark);
            out.add(
                ("topic", &topic.name),
                result.map(|it| it.error_code),
                || format!("partition={}, before={before}", partition.partition_index),
            );
        }
    }
}

pub(super) fn reassign(
    out: &mut Recorder<'_>,
    request: &m::AlterPartitionReassignmentsRequest,
    response: &m::AlterPartitionReassignmentsResponse,
) {
    let mut results = response.responses.iter().flat_map(|it| &it.partitions);
    for topic in &request.topics {
        for partition in &topic.partitions {
            let code = top_level(response.error_code).or(results.next().map(|it| it.error_code));
            let index = partition.partition_index;
            out.add(("topic", &topic.name), code, || match &partition.replicas {
                Some(ids) => format!(
                    "partition={index}, replicas=[{}]",
                    list(ids.iter().map(|it| it.0))
                ),
                None => format!("partition={index}, cancel"),
            });
        }
    }
}

pub(super) fn elect(
    out: &mut Recorder<'_>,
    request: &m::ElectLeadersRequest,
    response: &m::ElectLeadersResponse,
) {
    let is_unclean = request.election_type == 1;
    // A request for all partitions names none.
    for topic in &response.replica_election_results {
        for it in &topic.partition_result {
            out.add(("topic", &topic.topic), Some(it.error_code), || {
                format!("partition={}, unclean={is_unclean}", it.partition_id)
            });
        }
    }
    if response.replica_election_results.is_empty() {
        out.add(CLUSTER, Some(response.error_code), || {
            format!("unclean={is_unclean}")
        });
    }
}

pub(super) fn write_markers(
    out: &mut Recorder<'_>,
    request: &m::WriteTxnMarkersRequest,
    response: &m::WriteTxnMarkersResponse,
) {
    let topics = response.markers.iter().flat_map(|it| &it.topics);
    let mut codes = topics.flat_map(|it| &it.partitions).map(|it| it.error_code);
    for marker in &request.markers {
        let (id, commit) = (marker.producer_id.0, marker.transaction_result);
        for topic in &marker.topics {
            for index in &topic.partition_indexes {
                out.add(("topic", &topic.name), codes.next(), || {
                    format!("partition={index}, producer_id={id}, commit={commit}")
                });
            }
        }
    }
}

pub(super) fn delete_groups(
    out: &mut Recorder<'_>,
    request: &m::DeleteGroupsRequest,
    response: &m::DeleteGroupsResponse,
) {
    let codes = Codes::of(
        response
            .results
            .iter()
            .map(|it| (&it.group_id, it.error_code)),
    );
    for id in &request.groups_names {
        out.add(("group", id), codes.get(&id), String::new);
    }
}

pub(super) fn delete_offsets(
    out: &mut Recorder<'_>,
    request: &m::OffsetDeleteRequest,
    response: &m::OffsetDeleteResponse,
) {
    let group = ("group", request.group_id.as_str());
    for topic in &response.topics {
        for it in &topic.partitions {
            let code = top_level(response.error_code).or(Some(it.error_code));
            out.add(group, code, || {
                format!(
                    "topic={:.249}, partition={}",
                    topic.name.as_str(),
                    it.partition_index
                )
            });
        }
    }
    if response.topics.is_empty() && !request.topics.is_empty() {
        out.add(group, Some(response.error_code), || {
            list(
                request
                    .topics
                    .iter()
                    .map(|it| format!("topic={}", it.name.as_str())),
            )
        });
    }
}

pub(super) fn reset_offsets(
    out: &mut Recorder<'_>,
    request: &m::OffsetCommitRequest,
    response: &m::OffsetCommitResponse,
) {
    let codes = Codes::of(response.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|it| ((&topic.name, it.partition_index), it.error_code))
    }));
    for topic in &request.topics {
        for it in &topic.partitions {
            let (name, index, offset) =
                (topic.name.as_str(), it.partition_index, it.committed_offset);
            out.add(
                ("group", request.group_id.as_str()),
                codes.get(&(&topic.name, index)),
                || format!("topic={name:.249}, partition={index}, offset={offset}"),
            );
        }
    }
}

pub(super) fn reset_share_offsets(
    out: &mut Recorder<'_>,
    request: &m::AlterShareGroupOffsetsRequest,
    response: &m::AlterShareGroupOffsetsResponse,
) {
    let mut results = response.responses.iter().flat_map(|it| &it.partitions);
    for topic in &request.topics {
        for it in &topic.partitions {
            let code = top_level(response.error_code).or(results.next().map(|it| it.error_code));
            let (name, index, offset) = (
                topic.topic_name.as_str(),
                it.partition_index,
                it.start_offset,
            );
            out.add(("group", &request.group_id), code, || {
                format!("topic={name:.249}, partition={index}, offset={offset}")
            });
        }
    }
}

pub(super) fn delete_share_offsets(
    out: &mut Recorder<'_>,
    request: &m::DeleteShareGroupOffsetsRequest,
    response: &m::DeleteShareGroupOffsetsResponse,
) {
    let mut codes = response.responses.iter().map(|it| it.error_code);
    for topic in &request.topics {
        let code = top_level(response.error_code).or(codes.next());
        out.add(("group", &request.group_id), code, || {
            format!("topic={:.249}", topic.topic_name.as_str())
        });
    }
}

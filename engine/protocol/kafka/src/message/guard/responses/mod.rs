//! The layouts of the responses that a broker reads as a client of another cluster.

mod admin;
mod data;
mod groups;
mod session;

use std::ops::RangeInclusive;

use super::schema::Struct;
use crate::message::api::ApiKey;

/// The layout of one API's response.
pub(super) struct Layout {
    pub(super) key: ApiKey,
    /// The versions that `body` describes.
    pub(super) versions: RangeInclusive<i16>,
    pub(super) body: &'static Struct,
}

const fn layout(key: ApiKey, versions: RangeInclusive<i16>, body: &'static Struct) -> Layout {
    Layout {
        key,
        versions,
        body,
    }
}

pub(super) static LAYOUTS: [Layout; 23] = [
    layout(ApiKey::ApiVersions, 0..=4, &session::API_VERSIONS),
    layout(ApiKey::SaslHandshake, 0..=1, &session::SASL_HANDSHAKE),
    layout(ApiKey::SaslAuthenticate, 0..=2, &session::SASL_AUTHENTICATE),
    layout(ApiKey::Metadata, 0..=12, &data::METADATA),
    layout(ApiKey::Produce, 3..=13, &data::PRODUCE),
    layout(ApiKey::InitProducerId, 0..=5, &data::INIT_PRODUCER_ID),
    layout(ApiKey::CreateTopics, 2..=7, &data::CREATE_TOPICS),
    layout(ApiKey::Fetch, 4..=17, &data::FETCH),
    layout(ApiKey::ListOffsets, 1..=10, &data::LIST_OFFSETS),
    layout(ApiKey::OffsetForLeaderEpoch, 2..=4, &data::EPOCH_OFFSETS),
    layout(ApiKey::DescribeConfigs, 1..=4, &data::DESCRIBE_CONFIGS),
    layout(ApiKey::FindCoordinator, 0..=6, &groups::FIND_COORDINATOR),
    layout(ApiKey::ListGroups, 0..=5, &groups::LIST_GROUPS),
    layout(ApiKey::DescribeGroups, 0..=6, &groups::DESCRIBE_GROUPS),
    layout(ApiKey::ConsumerGroupDescribe, 0..=1, &groups::CONSUMERS),
    layout(ApiKey::OffsetFetch, 1..=9, &groups::OFFSET_FETCH),
    layout(
        ApiKey::DescribeShareGroupOffsets,
        0..=1,
        &groups::SHARE_OFFSETS,
    ),
    layout(ApiKey::ReadShareGroupState, 0..=0, &groups::SHARE_STATES),
    layout(ApiKey::DescribeAcls, 1..=3, &admin::ACLS),
    layout(ApiKey::DescribeUserScramCredentials, 0..=0, &admin::USERS),
    layout(ApiKey::DescribeClientQuotas, 0..=1, &admin::QUOTAS),
    layout(ApiKey::ListConfigResources, 1..=1, &admin::CONFIG_RESOURCES),
    layout(
        ApiKey::IncrementalAlterConfigs,
        0..=1,
        &admin::ALTERED_CONFIGS,
    ),
];

/// The layout for the API with the wire key `key`.
pub(super) fn find(key: i16) -> Option<&'static Layout> {
    LAYOUTS.iter().find(|layout| layout.key as i16 == key)
}

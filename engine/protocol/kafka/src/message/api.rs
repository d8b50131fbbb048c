//! The supported Kafka APIs: their keys, version ranges and first flexible versions.
//!
//! `docs/users/compatibility.md` compares the version ranges with those of Kafka 4.4.

pub use kafka_protocol::messages::ApiKey;

/// The name of the cluster level in ApiVersions and UpdateFeatures (KIP-584).
pub const LEVEL_FEATURE: &str = "highwater.version";

/// One API and its versions.
#[derive(Clone, Copy, Debug)]
pub struct Api {
    /// The API key.
    pub key: ApiKey,
    /// The lowest version that ApiVersions lists.
    pub advertised_min: i16,
    /// The lowest version that is served.
    pub served_min: i16,
    /// The highest version that is served.
    pub served_max: i16,
    /// The first version with compact lengths and tagged fields; `i16::MAX` when there is none.
    pub flexible_min: i16,
}

impl Api {
    /// Whether `version` is served.
    #[must_use]
    pub fn serves(&self, version: i16) -> bool {
        (self.served_min..=self.served_max).contains(&version)
    }

    /// Whether `version` has compact lengths, tagged fields, and request header v2.
    #[must_use]
    pub fn is_flexible(&self, version: i16) -> bool {
        version >= self.flexible_min
    }

    /// Whether the response to `version` has header v1, with tagged fields.
    ///
    /// Source: KIP-511. ApiVersions is the exception, because its client does not know the broker's
    /// versions yet.
    #[must_use]
    pub fn response_header_has_tags(&self, version: i16) -> bool {
        self.is_flexible(version) && self.key != ApiKey::ApiVersions
    }
}

/// Describes API `key` with versions `min` to `max`, flexible since `flexible_min`.
const fn api(key: ApiKey, min: i16, max: i16, flexible_min: i16) -> Api {
    Api {
        key,
        advertised_min: min,
        served_min: min,
        served_max: max,
        flexible_min,
    }
}

const NEVER: i16 = i16::MAX;

/// The supported APIs, sorted by key.
///
/// Produce is advertised from version 0 but served from version 3: older versions of librdkafka
/// compress only if the lowest advertised version is not above the one that the codec needs
/// (KAFKA-18659).
pub static APIS: [Api; 68] = [
    Api {
        advertised_min: 0,
        ..api(ApiKey::Produce, 3, 13, 9)
    },
    api(ApiKey::Fetch, 4, 18, 12),
    api(ApiKey::ListOffsets, 1, 11, 6),
    api(ApiKey::Metadata, 0, 13, 9),
    api(ApiKey::OffsetCommit, 2, 10, 8),
    api(ApiKey::OffsetFetch, 1, 10, 6),
    api(ApiKey::FindCoordinator, 0, 6, 3),
    api(ApiKey::JoinGroup, 0, 9, 6),
    api(ApiKey::Heartbeat, 0, 4, 4),
    api(ApiKey::LeaveGroup, 0, 5, 4),
    api(ApiKey::SyncGroup, 0, 5, 4),
    api(ApiKey::DescribeGroups, 0, 6, 5),
    api(ApiKey::ListGroups, 0, 5, 3),
    api(ApiKey::SaslHandshake, 0, 1, NEVER),
    api(ApiKey::ApiVersions, 0, 5, 3),
    api(ApiKey::CreateTopics, 2, 7, 5),
    api(ApiKey::DeleteTopics, 1, 6, 4),
    api(ApiKey::DeleteRecords, 0, 2, 2),
    api(ApiKey::InitProducerId, 0, 5, 2),
    api(ApiKey::OffsetForLeaderEpoch, 2, 4, 4),
    api(ApiKey::AddPartitionsToTxn, 0, 5, 3),
    api(ApiKey::AddOffsetsToTxn, 0, 4, 3),
    api(ApiKey::EndTxn, 0, 5, 3),
    api(ApiKey::WriteTxnMarkers, 1, 2, 1),
    api(ApiKey::TxnOffsetCommit, 0, 6, 3),
    api(ApiKey::DescribeAcls, 1, 3, 2),
    api(ApiKey::CreateAcls, 1, 3, 2),
    api(ApiKey::DeleteAcls, 1, 3, 2),
    api(ApiKey::DescribeConfigs, 1, 4, 4),
    api(ApiKey::AlterConfigs, 0, 2, 2),
    api(ApiKey::AlterReplicaLogDirs, 1, 2, 2),
    api(ApiKey::DescribeLogDirs, 1, 5, 2),
    api(ApiKey::SaslAuthenticate, 0, 2, 2),
    api(ApiKey::CreatePartitions, 0, 3, 2),
    api(ApiKey::CreateDelegationToken, 1, 3, 2),
    api(ApiKey::RenewDelegationToken, 1, 2, 2),
    api(ApiKey::ExpireDelegationToken, 1, 2, 2),
    api(ApiKey::DescribeDelegationToken, 1, 3, 2),
    api(ApiKey::DeleteGroups, 0, 3, 2),
    api(ApiKey::ElectLeaders, 0, 2, 2),
    api(ApiKey::IncrementalAlterConfigs, 0, 1, 1),
    api(ApiKey::AlterPartitionReassignments, 0, 1, 0),
    api(ApiKey::ListPartitionReassignments, 0, 0, 0),
    api(ApiKey::OffsetDelete, 0, 0, NEVER),
    api(ApiKey::DescribeClientQuotas, 0, 1, 1),
    api(ApiKey::AlterClientQuotas, 0, 1, 1),
    api(ApiKey::DescribeUserScramCredentials, 0, 0, 0),
    api(ApiKey::AlterUserScramCredentials, 0, 0, 0),
    api(ApiKey::DescribeQuorum, 0, 2, 0),
    api(ApiKey::UpdateFeatures, 0, 2, 0),
    api(ApiKey::DescribeCluster, 0, 2, 0),
    api(ApiKey::DescribeProducers, 0, 0, 0),
    api(ApiKey::UnregisterBroker, 0, 0, 0),
    api(ApiKey::DescribeTransactions, 0, 0, 0),
    api(ApiKey::ListTransactions, 0, 2, 0),
    api(ApiKey::ConsumerGroupHeartbeat, 0, 1, 0),
    api(ApiKey::ConsumerGroupDescribe, 0, 1, 0),
    api(ApiKey::ListConfigResources, 0, 1, 0),
    api(ApiKey::DescribeTopicPartitions, 0, 0, 0),
    api(ApiKey::ShareGroupHeartbeat, 1, 1, 0),
    api(ApiKey::ShareGroupDescribe, 1, 1, 0),
    api(ApiKey::ShareFetch, 1, 2, 0),
    api(ApiKey::ShareAcknowledge, 1, 2, 0),
    api(ApiKey::AddRaftVoter, 0, 0, 0),
    api(ApiKey::RemoveRaftVoter, 0, 0, 0),
    api(ApiKey::DescribeShareGroupOffsets, 0, 1, 0),
    api(ApiKey::AlterShareGroupOffsets, 0, 0, 0),
    api(ApiKey::DeleteShareGroupOffsets, 0, 0, 0),
];

/// Returns the API with wire key `key`, if it is supported.
#[must_use]
pub fn find(key: i16) -> Option<&'static Api> {
    APIS.iter().find(|api| api.key as i16 == key)
}

/// Returns the entry of a supported API.
///
/// # Panics
/// If `key` is not in [`APIS`]. Such requests are never decoded, so no handler responds to them.
#[must_use]
pub fn of(key: ApiKey) -> &'static Api {
    find(key as i16).expect("only supported APIs get a response")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apis_are_sorted_and_unique() {
        let keys: Vec<i16> = APIS.iter().map(|api| api.key as i16).collect();
        let mut sorted = keys.clone();
        sorted.sort_unstable();
        sorted.dedup();
        assert_eq!(keys, sorted);
    }

    #[test]
    fn header_versions_match_kafka_protocol() {
        for api in &APIS {
            for version in api.served_min..=api.served_max {
                let request = if api.is_flexible(version) { 2 } else { 1 };
                let response = i16::from(api.response_header_has_tags(version));
                assert_eq!(
                    api.key.request_header_version(version),
                    request,
                    "{api:?} {version}"
                );
                assert_eq!(
                    api.key.response_header_version(version),
                    response,
                    "{api:?} {version}"
                );
            }
        }
    }
}

//! The binary encoding of metadata records, specified in `docs/format/metadata.md`.
//!
//! ```text
//! commit: level u8 | record_count u32 | (kind u8 | fields)*
//! ```
//! The fields of a kind never change. A later level adds a kind instead.

#[cfg(any(test, debug_assertions))]
pub mod fuzz;
mod mapping;
mod types;

use bytes::Bytes;
use highwater_codec::{Field, Input, Output, tagged};
use highwater_sasl::MockKey;
use highwater_types::{ClusterLevel, LevelRange, UnsupportedLevel};

use crate::state::{MetadataRecord, check_topic_name};

tagged!(MetadataRecord {
    1 Cluster { id },
    2 LevelChanged { level },
    3 ClusterRecovered { id },
    4 TopicCreated { topic },
    5 TopicDeleted { id },
    6 PartitionsAdded { id, first, partitions, creator },
    7 PartitionChanged { id, partition, state },
    8 SegmentsSealed { id, partition, start, segments },
    9 TopicConfigured { id, changes, default_durability },
    10 BrokerConfigured { broker, changes },
    11 GroupConfigured { group, changes, creator },
    12 BrokerRegistered { broker },
    13 BrokerChanged { broker, fenced, leaving },
    14 BrokerRemoved { broker },
    15 DecommissionChanged { broker, is_decommissioned },
    16 RebalanceChanged { rebalance },
    17 ProducerIdsAllocated { first, end },
    18 MappingChanged { mapping },
    19 AclChanged { acl, is_present },
    20 CredentialChanged { change },
    21 GracePeriodGranted { period },
    22 UsersInitialized,
    23 MockKeyGenerated { key in MockKey },
    24 QuotasChanged { entity, values },
    25 TierChanged { partition, tier },
    26 BackupsChanged { backups },
    27 StoreTokenChanged { token, is_taking_over },
    28 TiersReleased { topics },
    29 ReplicationTargetsChanged { factors, shortages },
    30 BackupVerified { verification },
    31 UserDeleted { user, count },
    32 DiskChanged { broker, problem },
    33 DeadLetterAuthorChanged { group, author },
    34 DeletionInputsReported { broker, inputs },
    35 ClockStepped { broker, step },
    36 ClockRestored { broker, clock },
    37 LinkChanged { link },
    38 LinkRemoved { id },
    39 MirrorAdded { link, topic, source_id },
    40 LinkProgressed { link, partitions },
    41 ClusterRan { period },
    42 ReaderLossesChanged { losses },
    43 LinkPaused { id },
    44 LinkLimitsSent { link, topic, limits },
    45 FenceEpochChanged { broker, epoch },
    46 UserRecreated { user, at_ms },
    47 SitesChanged { changes },
    255 TestingMarker,
});

/// Encodes one commit, or a snapshot.
#[must_use]
pub fn encode_all(level: ClusterLevel, records: &[MetadataRecord]) -> Vec<u8> {
    let mut out = Output::new();
    let count = u32::try_from(records.len()).expect("a commit has few records");
    (level, count).put(&mut out);
    records.iter().for_each(|record| record.put(&mut out));
    out.into_parts().concat()
}

/// The cluster level at which a commit or snapshot was written; `None` if `input` is empty.
#[must_use]
pub fn level_of(input: &[u8]) -> Option<ClusterLevel> {
    input.first().copied().map(ClusterLevel)
}

/// Checks that a snapshot was written at one of the `supported` levels.
///
/// # Errors
/// [`UnsupportedLevel`]: do not decode it, because a later release may use that level differently.
pub fn check_level(input: &[u8], supported: LevelRange) -> Result<(), UnsupportedLevel> {
    level_of(input).map_or(Ok(()), |level| supported.check(level))
}

/// Decodes the result of [`encode_all`]; `None` for other bytes. Check its level first. Lower levels
/// than the supported ones are decoded, because a Raft log keeps its entries through an upgrade.
#[must_use]
pub fn decode_all(input: &[u8]) -> Option<Vec<MetadataRecord>> {
    level_of(input).filter(|level| *level <= ClusterLevel::TESTING)?;
    let records = Input::decode(Bytes::copy_from_slice(input), |input| {
        let (_, count) = <(ClusterLevel, u32)>::take(input)?;
        // A record is far larger in memory than its shortest encoding, so nothing is reserved.
        (0..count).map(|_| MetadataRecord::take(input)).collect()
    });
    records.ok().filter(|all: &Vec<_>| all.iter().all(is_valid))
}

/// Checks the rules that the types of the fields do not express.
fn is_valid(record: &MetadataRecord) -> bool {
    match record {
        // The name is used in directory names.
        MetadataRecord::TopicCreated { topic } => check_topic_name(&topic.name).is_ok(),
        MetadataRecord::SegmentsSealed { segments, .. } => {
            segments.iter().all(|segment| segment.start < segment.end)
                && segments.is_sorted_by(|segment, next| segment.end <= next.start)
        }
        MetadataRecord::RebalanceChanged { rebalance } => {
            rebalance.goal.throttle != Some(0)
                && rebalance
                    .moving
                    .iter()
                    .all(|(key, planned)| *key == planned.partition)
        }
        MetadataRecord::AclChanged { acl, .. } => acl.check().is_ok(),
        MetadataRecord::ClusterRan { period } => period.from_ms <= period.to_ms,
        MetadataRecord::QuotasChanged { entity, values } => values
            .iter()
            .all(|(key, value)| key.check(entity, value.as_f64()).is_ok()),
        _ => true,
    }
}

#[cfg(test)]
mod tests;

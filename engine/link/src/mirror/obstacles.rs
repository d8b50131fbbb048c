//! Decides whether a partition or a group allows the promotion of its link.

use highwater_kafka_client::Cluster;
use highwater_types::Offset;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use super::mirrored_topics::{TopicFault, source_topic};
use super::partitions::PartitionFault;
use super::source_groups::{GroupFault, SourceGroup};
use crate::peer::LinkedEnd;

/// Why a promotion could lose or repeat records.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the source still gets records. Stop the producers")]
    NewRecords,
    #[error(
        "the source has an open transaction. Let its producer commit or abort it, or wait for its \
         transaction.timeout.ms"
    )]
    OpenTransaction,
    #[error("the group has members at the source. Stop them, or exclude the group in --groups")]
    HasMembers,
    #[error("the group still commits offsets at the source. Stop its consumers")]
    NewOffsets,
    #[error(
        "it mirrors no topic. Check --topics, and the ACLs of the link's user at the source. To end \
         the link anyway, use `highwater link remove`"
    )]
    NoTopics,
    #[error(
        "the retained messages that are older than its records are not copied yet. Repeat the command; if \
         that lasts, see `highwater link status`"
    )]
    RetainedGap,
    #[error(transparent)]
    Partition(PartitionFault),
    #[error(transparent)]
    Group(GroupFault),
    /// A problem of the link that names its remedy.
    #[error("{0}")]
    Problem(String),
    #[error("{0}. Repeat the command once that has passed")]
    Unavailable(String),
}

/// The offsets of a partition at the source.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceEnds {
    /// The high watermark before the quiet period.
    pub(super) before: Offset,
    /// After the quiet period.
    pub(super) last_stable: Offset,
    /// Read last, and after the local end.
    pub(super) high_watermark: Offset,
}

/// The number of offsets that are not committed here yet; `None` if the partition is complete.
pub(super) fn check_partition(
    local: &LinkedEnd,
    source: SourceEnds,
) -> Result<Option<u64>, Obstacle> {
    if let Some(problem) = &local.problem {
        Err(Obstacle::Problem(problem.clone()))
    } else if source.high_watermark < local.end {
        Err(Obstacle::Partition(PartitionFault::Truncated))
    } else if source.high_watermark != source.before {
        Err(Obstacle::NewRecords)
    } else if source.last_stable < source.high_watermark {
        Err(Obstacle::OpenTransaction)
    } else {
        let lag = source.high_watermark.since(local.committed_end);
        // Until its leader has compared them, equal offsets may be those of an adopted topic's records.
        Ok((lag > 0 || !local.knows_source).then_some(lag))
    }
}

/// Checks a selected group as it was `before` and `after` the quiet period; `None` if it did not exist.
pub(super) fn check_group(
    before: Option<&Result<SourceGroup, GroupFault>>,
    after: Option<&Result<SourceGroup, GroupFault>>,
) -> Result<(), Obstacle> {
    let absent = SourceGroup {
        has_members: Some(false),
        ..SourceGroup::default()
    };
    let [before, after] = [before, after].map(|group| match group {
        None | Some(Err(GroupFault::NotConsumerGroup)) => Ok(&absent),
        Some(Err(fault @ GroupFault::Unavailable(_))) => {
            Err(Obstacle::Unavailable(fault.to_string()))
        }
        Some(group) => group
            .as_ref()
            .map_err(|fault| Obstacle::Group(fault.clone())),
    });
    let (after, before) = (after?, before?);
    let reads_other_topics = after.offsets.is_empty() && after.has_other_offsets;
    match after.has_members {
        Some(true) if !reads_other_topics => Err(Obstacle::HasMembers),
        None if !reads_other_topics => Err(Obstacle::Unavailable(
            "the group's coordinator at the source is changing".to_owned(),
        )),
        _ if before.offsets != after.offsets => Err(Obstacle::NewOffsets),
        _ => Ok(()),
    }
}

/// Whether `other`, from another broker of the source, shows that `cluster` is outdated.
pub(super) fn is_outdated_by(cluster: &Cluster, name: &str, other: &MetadataResponseTopic) -> bool {
    let Ok(known) = source_topic(cluster, name) else {
        return other.error_code == 0;
    };
    let has_other_id = !known.id.is_nil() && !other.topic_id.is_nil() && known.id != other.topic_id;
    other.error_code == 0
        && (has_other_id
            || other.partitions.iter().any(|partition| {
                let index = usize::try_from(partition.partition_index).ok();
                let known = index.and_then(|index| known.partitions.get(index));
                known.is_none_or(|known| known.leader_epoch < partition.leader_epoch)
            }))
}

impl From<PartitionFault> for Obstacle {
    fn from(fault: PartitionFault) -> Self {
        match fault {
            PartitionFault::NoLeader
            | PartitionFault::Source(_)
            | PartitionFault::Topic(TopicFault::Unavailable(_)) => {
                Self::Unavailable(fault.to_string())
            }
            _ => Self::Partition(fault),
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_kafka_client::{Partition, Topic};
    use highwater_types::{TopicId, TopicIdPartition};
    use kafka_protocol::messages::metadata_response::MetadataResponsePartition;

    use super::*;

    #[test]
    fn a_partition_is_complete_once_it_has_committed_the_high_watermark_of_an_idle_source() {
        let truncated = Obstacle::Partition(PartitionFault::Truncated);
        for ([committed_end, end], [before, last_stable, high_watermark], expected) in [
            ([9, 9], [9, 9, 9], Ok(None)),
            ([7, 9], [9, 9, 9], Ok(Some(2))),
            ([9, 9], [8, 9, 9], Err(Obstacle::NewRecords)),
            ([8, 8], [9, 8, 9], Err(Obstacle::OpenTransaction)),
            ([9, 10], [9, 9, 9], Err(truncated)),
        ] {
            let mut local = LinkedEnd {
                committed_end: Offset(committed_end),
                end: Offset(end),
                knows_source: true,
                ..LinkedEnd::default()
            };
            let source = SourceEnds {
                before: Offset(before),
                last_stable: Offset(last_stable),
                high_watermark: Offset(high_watermark),
            };
            assert_eq!(check_partition(&local, source), expected);
            local.knows_source = false;
            assert_ne!(check_partition(&local, source), Ok(None));
        }
    }

    #[test]
    fn a_group_must_be_idle_unless_it_reads_only_other_topics() {
        let key = TopicIdPartition::new(TopicId([1; 16]), 0);
        let group = |offset: Option<u64>, has_other_offsets, has_members| {
            let offsets = offset.map(|offset| (key, (Offset(offset), String::new())));
            Ok(SourceGroup {
                offsets: offsets.into_iter().collect(),
                has_other_offsets,
                has_members: Some(has_members),
                is_share: false,
            })
        };
        let same = |group| check_group(Some(&group), Some(&group));
        assert_eq!(same(group(Some(5), true, false)), Ok(()));
        assert_eq!(same(group(None, true, true)), Ok(()));
        assert_eq!(same(group(None, false, true)), Err(Obstacle::HasMembers));
        assert_eq!(same(group(Some(5), true, true)), Err(Obstacle::HasMembers));
        assert_eq!(same(Err(GroupFault::NotConsumerGroup)), Ok(()));
        assert!(same(Err(GroupFault::Unstable)).is_err());
        let after = group(Some(6), false, false);
        for before in [None, Some(&group(Some(5), false, false))] {
            assert_eq!(check_group(before, Some(&after)), Err(Obstacle::NewOffsets));
        }
    }

    #[test]
    fn a_later_epoch_or_another_partition_or_topic_outdates_the_metadata() {
        let partition = Partition {
            index: 0,
            leader: 1,
            leader_epoch: 4,
            replicas: Vec::new(),
            isr: Vec::new(),
        };
        let topic = Topic {
            name: "t".to_owned(),
            id: uuid::Uuid::nil(),
            internal: false,
            error: 0,
            partitions: vec![partition],
        };
        let cluster = Cluster {
            topics: [("t".to_owned(), topic)].into(),
            ..Cluster::default()
        };
        let others = [
            ("t", 0, 3),
            ("t", 0, 4),
            ("t", 0, 5),
            ("t", 1, 0),
            ("u", 0, 0),
        ];
        let outdated = others.map(|(name, index, epoch)| {
            let partition = MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_epoch(epoch);
            let other = MetadataResponseTopic::default().with_partitions(vec![partition]);
            is_outdated_by(&cluster, name, &other)
        });
        assert_eq!(outdated, [false, false, true, true, true]);
    }
}

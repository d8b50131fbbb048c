//! Finds out how far each mirrored partition has come, and whether it still continues the source's log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_broker::access::Router;
use highwater_protocol_admin::links::PartitionLinkStatus;
use highwater_types::{BrokerId, EpochEnd, LeaderEpoch, Offset, PullStop, TopicIdPartition};

use super::mirrored_topics::{MirroredTopics, TopicFault, keys_of, pull_progress};
use super::source_logs::{epoch_ends, source_partitions};
use crate::context::LinkContext;
use crate::peer::{DescribeLinkedEnds, LinkedEnd};
use crate::pull::{MISSED_TOMBSTONES, copied_epoch};
use crate::remote::RemoteView;

/// How long a local leader may take to respond. It reads only its memory.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Below the quiet period of a promotion, so that the source has responded to the leader within it.
const CONTACT_AGE_MAX_MS: u64 = 4_000;

/// Why the source's offsets do not apply to a mirrored partition now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PartitionFault {
    #[error(transparent)]
    Topic(#[from] TopicFault),
    #[error(
        "the source has lost records that were copied. Delete the topic here to copy it again, or keep \
         it with `highwater link promote --force`"
    )]
    Truncated,
    #[error(
        "it has records that are not from the source. Delete the topic here to copy it again, or keep \
         it with `highwater link promote --force`"
    )]
    HasOwnRecords,
    #[error(
        "{MISSED_TOMBSTONES}. Delete the topic here to copy it again, or keep it with `highwater link \
         promote --force`"
    )]
    MissedTombstones,
    #[error("it has no leader here, or that has not responded")]
    NoLeader,
    #[error("{0}")]
    Source(String),
}

/// The outcome of [`verify`] for each partition.
pub(super) type Verified = BTreeMap<TopicIdPartition, Result<LinkedEnd, PartitionFault>>;

/// Handles [`DescribeLinkedEnds`].
pub(crate) fn describe_ends(
    context: &LinkContext,
    partitions: &[TopicIdPartition],
) -> Vec<Option<LinkedEnd>> {
    let (catalog, report) = (context.broker.catalog(), context.report());
    let statuses = report.partitions.iter();
    let statuses =
        BTreeMap::from_iter(statuses.map(|status| ((&*status.topic, status.partition), status)));
    let describe = |key: &TopicIdPartition| {
        let replica = catalog.with_key(*key)?;
        let offsets = replica.leader_reader(None).watermarks().ok()?.offsets;
        let status = statuses.get(&(&*replica.name().topic, key.partition));
        let problem = status.and_then(|status| status.problem.as_ref());
        let problem = problem.filter(|problem| problem.needs_operator);
        (!context.broker.lease_expired()).then(|| LinkedEnd {
            start: offsets.start,
            committed_end: offsets.high_watermark,
            end: offsets.end,
            knows_source: status.copied().is_some_and(knows_source),
            problem: problem.map(|problem| problem.message.clone()),
        })
    };
    partitions.iter().map(describe).collect()
}

/// Whether the leader with `status` has validated the source on a connection that still works.
fn knows_source(status: &PartitionLinkStatus) -> bool {
    status.lag_records.is_some() && status.problem.is_none() && status.lag_ms < CONTACT_AGE_MAX_MS
}

/// Asks the local leaders of `partitions`. Omits those without a response.
pub(super) async fn local_ends(
    context: &LinkContext,
    partitions: BTreeSet<TopicIdPartition>,
) -> BTreeMap<TopicIdPartition, LinkedEnd> {
    let metadata = context.broker.metadata();
    let (state, mut leaders) = (metadata.state(), BTreeMap::<BrokerId, Vec<_>>::new());
    for key in partitions {
        if let Some(leader) = state
            .partition_by_id(key)
            .and_then(|partition| partition.leader)
        {
            leaders.entry(leader).or_default().push(key);
        }
    }
    drop(state);
    let router = Router::shared(Arc::clone(&context.broker));
    let ask = async |leader: BrokerId, partitions: Vec<TopicIdPartition>| {
        let ends = if leader == metadata.broker() {
            describe_ends(context, &partitions)
        } else {
            let request = DescribeLinkedEnds {
                link: context.id,
                partitions: partitions.clone(),
            };
            let response = router.call(leader, request, LEADER_TIMEOUT).await;
            response.ok().and_then(Result::ok).unwrap_or_default()
        };
        let ends = partitions.into_iter().zip(ends);
        Vec::from_iter(ends.filter_map(|(key, end)| Some((key, end?))))
    };
    let calls = leaders
        .into_iter()
        .map(|(leader, partitions)| ask(leader, partitions));
    join_all(calls).await.into_iter().flatten().collect()
}

/// The local ends of `wanted`, if the source's logs have these records now. The leaders check that too,
/// but may not have seen the latest change. `view` has the topics of `wanted`.
pub(super) async fn verify(
    context: &LinkContext,
    view: &RemoteView,
    mirrored: &MirroredTopics,
    wanted: &BTreeSet<TopicIdPartition>,
) -> Verified {
    let mut ends = local_ends(context, wanted.clone()).await;
    // The controller has each epoch that was stored before those ends were reached.
    let state = context.broker.metadata().state();
    let progress_of = |key| pull_progress(&state, context.id, key);
    let last_epoch = |(key, end): (&TopicIdPartition, &LinkedEnd)| {
        let progress = progress_of(*key).filter(|_| end.committed_end > Offset::ZERO)?;
        let copied = copied_epoch(progress, end.committed_end, LeaderEpoch::MAX);
        Some((*key, copied.or(progress.source_leader_epoch)?))
    };
    let epochs = BTreeMap::from_iter(ends.iter().filter_map(last_epoch));
    let partitions = source_partitions(mirrored, &view.cluster);
    let mut epoch_ends = epoch_ends(&view.client, &partitions, &epochs).await;

    let mut verified = Verified::new();
    for topic in mirrored.iter() {
        let source = topic.source(&view.cluster);
        let mut check = |key: TopicIdPartition| {
            let progress = progress_of(key);
            if let Some(stop) = progress.and_then(|progress| progress.stop) {
                return Err(stop.into());
            }
            let leader_epoch = source.clone()?.partitions[key.partition as usize].leader_epoch;
            let end = ends.remove(&key).ok_or(PartitionFault::NoLeader)?;
            if let Some(found) = epoch_ends.remove(&key) {
                let copy = CopiedLog {
                    end: end.committed_end,
                    last_epoch: epochs[&key],
                    source_leader_epoch: progress.and_then(|progress| progress.source_leader_epoch),
                };
                let found = found.map_err(PartitionFault::Source)?;
                copy.check(LeaderEpoch::from_wire(leader_epoch), found)
                    .inspect_err(|_| context.runtime().mark("link.source-log-unconfirmed"))?;
            }
            Ok(end)
        };
        let keys = keys_of(&topic.local).filter(|key| wanted.contains(key));
        verified.extend(keys.map(|key| (key, check(key))));
    }
    verified
}

/// The committed part of a mirrored partition.
struct CopiedLog {
    end: Offset,
    /// The source's epoch of the offset before `end`.
    last_epoch: LeaderEpoch,
    /// The newest source leader with which a local leader has compared it.
    source_leader_epoch: Option<LeaderEpoch>,
}

impl CopiedLog {
    /// Checks that the source's leader in `leader_epoch` has these records. `found` is its response to
    /// OffsetForLeaderEpoch for `last_epoch`.
    fn check(
        &self,
        leader_epoch: Option<LeaderEpoch>,
        found: Option<EpochEnd>,
    ) -> Result<(), PartitionFault> {
        let unknown = |why: &str| Err(PartitionFault::Source(why.to_owned()));
        if leader_epoch.is_some() && leader_epoch < self.source_leader_epoch {
            return unknown("the source names a former leader");
        }
        match found {
            Some(found) if found.end_offset < self.end => Err(PartitionFault::Truncated),
            Some(found) if found.epoch == self.last_epoch => Ok(()),
            // Compaction or a truncation has removed the epoch. Only a fetch tells which.
            _ if leader_epoch <= self.source_leader_epoch => Ok(()),
            _ => unknown("it was not compared with the source's new leader yet"),
        }
    }
}

impl From<PullStop> for PartitionFault {
    fn from(stop: PullStop) -> Self {
        match stop {
            PullStop::Truncated { .. } => Self::Truncated,
            PullStop::Recreated => TopicFault::Recreated.into(),
            PullStop::HasOwnRecords => Self::HasOwnRecords,
            PullStop::MissedTombstones => Self::MissedTombstones,
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol_admin::links::LinkProblem;

    use super::*;

    #[test]
    fn a_leader_knows_the_source_only_while_its_validated_connection_works() {
        let knows = |lag_records, lag_ms, problem: Option<&str>| {
            knows_source(&PartitionLinkStatus {
                topic: "t".to_owned(),
                partition: 0,
                position: Offset(1),
                lag_records,
                lag_ms,
                missed_count: 0,
                skipped_count: 0,
                problem: problem.map(LinkProblem::passing),
            })
        };
        assert!(knows(Some(0), 0, None));
        assert!(!knows(None, 0, None));
        assert!(!knows(Some(0), 0, Some("the requests fail")));
        assert!(!knows(Some(0), CONTACT_AGE_MAX_MS, None));
    }

    #[test]
    fn the_source_must_have_the_last_copied_epoch_up_to_the_local_end() {
        let copy = CopiedLog {
            end: Offset(20),
            last_epoch: LeaderEpoch(3),
            source_leader_epoch: Some(LeaderEpoch(4)),
        };
        let check = |leader_epoch, epoch, end| {
            let (epoch, end_offset) = (LeaderEpoch(epoch), Offset(end));
            let found = Some(EpochEnd { epoch, end_offset });
            copy.check(Some(LeaderEpoch(leader_epoch)), found)
        };
        assert_eq!([check(5, 3, 20), check(4, 2, 20)], [Ok(()), Ok(())]);
        assert_eq!(check(5, 3, 19), Err(PartitionFault::Truncated));
        for undecided in [check(5, 2, 20), check(3, 3, 19)] {
            assert!(matches!(undecided, Err(PartitionFault::Source(_))));
        }
    }
}

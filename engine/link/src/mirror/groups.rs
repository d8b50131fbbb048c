//! One round that copies the offsets of the selected groups to their coordinators in this cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_broker::access::Router;
use highwater_broker::coordinator::{CALL_TIMEOUT, partition_of};
use highwater_metadata::state::OFFSETS_TOPIC;
use highwater_protocol_admin::links::{GroupLinkStatus, LinkProblem};
use highwater_protocol_peer::{
    CopyGroupOffsets, CopyOutcome, CopyRound, CopyShareOffsets, CreateOffsetsTopic, GroupOffsets,
    Request,
};
use highwater_types::{ClusterLevel, Link, LinkDirection, NamePatterns, TopicIdPartition, plant};

use super::group_settings;
use super::lost_offsets::{self, Source};
use super::mirrored_topics::MirroredTopics;
use super::partitions::{Verified, verify};
use super::source::shown;
use super::source_groups::{GroupFault, GroupQuery, SourceGroup, SourceGroups};
use crate::context::LinkContext;
use crate::remote::{Remote, RemoteError, RemoteView};

/// What the last rounds have found about a group.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownGroup {
    /// The monotonic time at which the offsets were read that were last copied completely.
    copied_at: Option<Duration>,
    problem: Option<LinkProblem>,
}

pub(super) async fn round(
    context: &LinkContext,
    remote: &Remote,
    round: CopyRound,
) -> Result<(), String> {
    let outcome = copy_selected(context, remote, round).await;
    let (now, known) = (context.runtime().mono(), context.mirror.groups.lock());
    let statuses = known.iter().map(|(name, known)| GroupLinkStatus {
        group: shown(name),
        age_ms: (known.copied_at).map(|at| now.saturating_sub(at).as_millis() as u64),
        problem: known.problem.clone(),
    });
    context.status.set_groups(statuses.collect());
    match outcome {
        Ok(None) => Ok(()),
        Ok(Some(failure)) => Err(failure),
        Err(error) => Err(error.to_string()),
    }
}

/// The groups that `link` selects.
pub(super) fn patterns(link: &Link) -> &NamePatterns {
    match &link.definition.direction {
        LinkDirection::Pull { groups, .. } => groups,
        LinkDirection::Push { .. } => unreachable!("the direction of a link never changes"),
    }
}

/// Reads the selected groups. Those that an earlier round has found are requested by name, so that a
/// lost right or a missing coordinator is not mistaken for a deleted group.
pub(super) async fn read_selected(
    context: &LinkContext,
    view: &RemoteView,
    mirrored: &MirroredTopics,
    is_final: bool,
) -> SourceGroups {
    let patterns = patterns(&view.link);
    let mut named = BTreeSet::from_iter(context.mirror.groups.lock().keys().cloned());
    named.retain(|name| patterns.matches(name));
    let literals = patterns
        .literals()
        .filter(|name| name.len() <= i16::MAX as usize);
    named.extend(literals.map(str::to_owned));
    let query = GroupQuery {
        selects: &|name| patterns.matches(name),
        named,
        is_final,
    };
    SourceGroups::read(view, mirrored, &query, &context.memory).await
}

/// Returns why some groups may have been missed.
async fn copy_selected(
    context: &LinkContext,
    remote: &Remote,
    round: CopyRound,
) -> Result<Option<String>, RemoteError> {
    if (context.link()).is_none_or(|link| patterns(&link).including().next().is_none()) {
        context.mirror.groups.lock().clear();
        return Ok(None);
    }
    let view = remote.refresh(Some(&[]), false).await?;
    let start = context.runtime().mono();
    let mirrored = MirroredTopics::of(&context.broker.metadata().state(), context.id);
    let read = read_selected(context, &view, &mirrored, false).await;
    let groups = read.groups.values().flatten();
    let wanted = groups.flat_map(|group| group.offsets.keys().copied());
    let verified = verify_partitions(context, remote, &mirrored, wanted.collect()).await?;

    let (mut problems, mut copies) = (BTreeMap::new(), Vec::new());
    for (name, group) in &read.groups {
        let (offsets, problem) = match group {
            Ok(group) if group.offsets.is_empty() => continue,
            Ok(group) => limit(name, group, &verified),
            // It is sent without offsets, so that those that were copied do not begin to expire.
            Err(fault) => (
                limit(name, &SourceGroup::default(), &verified).0,
                Some(problem_of(fault)),
            ),
        };
        problems.insert(name, problem);
        copies.push(offsets);
    }
    let outcomes = store(context, round, copies, &read, read.failure.is_none()).await;
    let source = Source {
        remote,
        view: &view,
        mirrored: &mirrored,
        groups: &read,
    };
    // The next round repeats it, and a promotion waits for it.
    let _ = Box::pin(lost_offsets::remove(context, &source, round)).await;
    let _ = Box::pin(group_settings::copy(context, &view, &read)).await;

    let mut known = context.mirror.groups.lock();
    known.retain(|name, _| problems.contains_key(name));
    for (name, problem) in problems {
        let problem = problem.or_else(|| outcome_problem(&outcomes[name]));
        let known = known.entry(name.clone()).or_default();
        known.copied_at = problem.is_none().then_some(start).or(known.copied_at);
        known.problem = problem;
    }
    Ok(read.failure.clone())
}

/// Verifies the partitions `wanted`. That must follow the read of their offsets, which may have been from
/// a log that has just been truncated or created again.
pub(super) async fn verify_partitions(
    context: &LinkContext,
    remote: &Remote,
    mirrored: &MirroredTopics,
    wanted: BTreeSet<TopicIdPartition>,
) -> Result<Verified, RemoteError> {
    if wanted.is_empty() {
        return Ok(Verified::new());
    }
    let ids = BTreeSet::from_iter(wanted.iter().map(|key| key.topic));
    let topics = mirrored
        .iter()
        .filter(|topic| ids.contains(&topic.local.id));
    let names = Vec::from_iter(topics.map(|topic| topic.local.name.to_string()));
    let view = remote.refresh(Some(&names), false).await?;
    Ok(verify(context, &view, mirrored, &wanted).await)
}

/// The offsets of `group` in the `verified` partitions, none beyond the committed records. Also returns
/// why others are omitted.
pub(super) fn limit(
    name: &str,
    group: &SourceGroup,
    verified: &Verified,
) -> (GroupOffsets, Option<LinkProblem>) {
    let (mut offsets, mut problem) = (Vec::new(), None);
    for (key, (source_offset, metadata)) in &group.offsets {
        match verified.get(key) {
            Some(Ok(end)) => {
                let offset = end.committed_end.min(*source_offset);
                plant!("mirror-offsets-ahead" => let offset = *source_offset);
                offsets.push((*key, (offset, metadata.clone())));
            }
            Some(Err(fault)) => {
                let why = || format!("the offset of a partition is not copied: {fault}");
                problem.get_or_insert_with(|| LinkProblem::passing(why()));
            }
            None => {}
        }
    }
    let group = name.to_owned();
    (GroupOffsets { group, offsets }, problem)
}

/// Sends `groups`, which are from `read`, to their coordinators, and returns the outcome for each. With
/// `is_complete`, the offsets that were copied for other consumer groups begin to expire.
pub(super) async fn store(
    context: &LinkContext,
    round: CopyRound,
    groups: Vec<GroupOffsets>,
    read: &SourceGroups,
    is_complete: bool,
) -> BTreeMap<String, CopyOutcome> {
    let is_share = |it: &GroupOffsets| read.groups[&it.group].as_ref().is_ok_and(|it| it.is_share);
    let (shared, others): (Vec<_>, _) = groups.into_iter().partition(is_share);
    let mut outcomes = send(context, round, others, is_complete, |request| request).await;
    plant!("mirror-omits-share-groups" => let shared = Vec::from_iter(shared.into_iter().map(|it| GroupOffsets { offsets: Vec::new(), ..it })));
    if context.broker.level() >= ClusterLevel::WHOLE_COPIES {
        outcomes.extend(send(context, round, shared, false, CopyShareOffsets).await);
    } else {
        let why = "share groups need cluster level 3; see `highwater cluster upgrade status`";
        let outcome = CopyOutcome::Unavailable(why.to_owned());
        outcomes.extend(shared.into_iter().map(|it| (it.group, outcome.clone())));
    }
    outcomes
}

/// Sends each coordinator its part of `groups`, in the request that `wrap` returns.
async fn send<R: Request<Response = Vec<CopyOutcome>>>(
    context: &LinkContext,
    round: CopyRound,
    groups: Vec<GroupOffsets>,
    is_complete: bool,
    wrap: fn(CopyGroupOffsets) -> R,
) -> BTreeMap<String, CopyOutcome> {
    let (metadata, router) = (
        context.broker.metadata(),
        Router::shared(Arc::clone(&context.broker)),
    );
    let has_offsets = groups.iter().any(|group| !group.offsets.is_empty());
    if has_offsets && metadata.state().topic(OFFSETS_TOPIC).is_none() {
        // A failure shows as the missing topic.
        let _ = router.call_local(CreateOffsetsTopic {}).await;
    }
    let topic = metadata.state().topic(OFFSETS_TOPIC).cloned();
    // A deposed controller must not use the leader epochs that its successor has committed.
    let is_controller = metadata.quorum().status().term == round.term && metadata.is_controller();
    let Some(topic) = topic.filter(|_| is_controller) else {
        let outcome = CopyOutcome::Unavailable(format!("{OFFSETS_TOPIC} is not available"));
        return (groups
            .into_iter()
            .map(|group| (group.group, outcome.clone())))
        .collect();
    };
    let mut partitions = vec![Vec::new(); topic.partitions.len()];
    for group in groups {
        partitions[partition_of(&group.group, topic.partitions.len())].push(group);
    }
    let send = async |partition: u32, groups: Vec<GroupOffsets>| {
        let names = Vec::from_iter(groups.iter().map(|group| group.group.clone()));
        let request = CopyGroupOffsets {
            link: context.id,
            round,
            partition,
            leader_epoch: topic.partitions[partition as usize].leader_epoch,
            groups,
            is_complete,
        };
        let key = TopicIdPartition::new(topic.id, partition);
        let (outcomes, why) = match router.call_leader(key, wrap(request), CALL_TIMEOUT).await {
            Ok(outcomes) => (outcomes, "the coordinator has omitted it".to_owned()),
            Err(rejection) => (Vec::new(), rejection.to_string()),
        };
        let rest = std::iter::repeat(CopyOutcome::Unavailable(why));
        Vec::from_iter(names.into_iter().zip(outcomes.into_iter().chain(rest)))
    };
    let needed = (0..)
        .zip(partitions)
        .filter(|(_, groups)| is_complete || !groups.is_empty());
    let calls = needed.map(|(partition, groups)| send(partition, groups));
    join_all(calls).await.into_iter().flatten().collect()
}

fn problem_of(fault: &GroupFault) -> LinkProblem {
    match fault {
        GroupFault::Denied | GroupFault::NoMemory => LinkProblem::lasting(fault.to_string()),
        _ => LinkProblem::passing(fault.to_string()),
    }
}

/// What to report about a group with `outcome`; `None` if its offsets were copied.
pub(super) fn outcome_problem(outcome: &CopyOutcome) -> Option<LinkProblem> {
    match outcome {
        CopyOutcome::Stored => None,
        CopyOutcome::HasMembers => Some(LinkProblem::passing(
            "the group has members in this cluster, so its offsets are left as they are",
        )),
        CopyOutcome::Unavailable(why) => Some(LinkProblem::passing(format!(
            "its offsets cannot be stored now: {why}"
        ))),
        CopyOutcome::Rejected(why) => Some(LinkProblem::lasting(format!(
            "its offsets cannot be stored: {why}. Correct that, or exclude the group in --groups"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::{Offset, TopicId};

    use super::super::partitions::PartitionFault;
    use super::*;
    use crate::peer::LinkedEnd;

    #[test]
    fn an_offset_is_limited_to_the_committed_end_and_omitted_for_a_stopped_partition() {
        let key = |index| TopicIdPartition::new(TopicId([1; 16]), index);
        let end = |committed| LinkedEnd {
            committed_end: Offset(committed),
            end: Offset(20),
            ..LinkedEnd::default()
        };
        let verified = [Ok(end(9)), Ok(end(3)), Err(PartitionFault::Truncated)];
        let group = SourceGroup {
            offsets: (0..3)
                .map(|index| (key(index), (Offset(5), "m".to_owned())))
                .collect(),
            ..SourceGroup::default()
        };
        let (copy, problem) = limit("g", &group, &(0..).map(key).zip(verified).collect());
        let expected =
            [(0, 5), (1, 3)].map(|(index, offset)| (key(index), (Offset(offset), "m".to_owned())));
        assert_eq!(copy.offsets, expected);
        assert!(problem.is_some());
    }
}

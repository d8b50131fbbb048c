//! Removes the copied group offsets that the source has deleted.
//!
//! A list of groups also omits those without a coordinator, and those that the link's user may not
//! describe. So an offset is removed only after the group's coordinator has responded without it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::try_join_all;
use highwater_broker::access::Router;
use highwater_broker::coordinator::CALL_TIMEOUT;
use highwater_metadata::state::OFFSETS_TOPIC;
use highwater_protocol_peer::{
    CopyRound, GroupPartitions, ListCopiedOffsets, PeerRejection, RemoveCopiedOffsets,
};
use highwater_types::{ClusterLevel, TopicIdPartition};

use super::groups::{patterns, verify_partitions};
use super::mirrored_topics::MirroredTopics;
use super::source_groups::{GroupQuery, SourceGroups};
use crate::context::LinkContext;
use crate::remote::{Remote, RemoteView};

/// The source as one round has read it.
pub(super) struct Source<'a> {
    pub(super) remote: &'a Remote,
    pub(super) view: &'a RemoteView,
    pub(super) mirrored: &'a MirroredTopics,
    pub(super) groups: &'a SourceGroups,
}

/// Removes each group offset that the link has copied and that `source` lacks.
pub(super) async fn remove(
    context: &LinkContext,
    source: &Source<'_>,
    round: CopyRound,
) -> Result<(), PeerRejection> {
    let (broker, link) = (&context.broker, context.id);
    let topic = broker.metadata().state().topic(OFFSETS_TOPIC).cloned();
    let Some(topic) = topic.filter(|_| broker.level() >= ClusterLevel::MIRRORED_DELETIONS) else {
        return Ok(());
    };
    // A deposed controller must not use the leader epochs that its successor has committed.
    if broker.metadata().quorum().status().term != round.term {
        return Err(PeerRejection::NotController(broker.metadata().controller()));
    }
    let router = Router::shared(Arc::clone(broker));
    let key_of = |partition| TopicIdPartition::new(topic.id, partition);
    let lists = (0..topic.partitions.len() as u32).map(|partition| {
        router.call_leader(
            key_of(partition),
            ListCopiedOffsets { link, partition },
            CALL_TIMEOUT,
        )
    });
    let mut lists = try_join_all(lists).await?;
    let selected = patterns(&source.view.link);
    retain(&mut lists, |name, key| {
        let listed = source.groups.groups.get(name);
        selected.matches(name) && (listed.is_none() || lacks(source.groups, name, key))
    });
    let named = BTreeSet::from_iter(lists.iter().flatten().map(|group| group.group.clone()));
    if named.is_empty() {
        return Ok(());
    }
    let query = GroupQuery {
        selects: &|_| false,
        named,
        is_final: false,
    };
    let read = SourceGroups::read(source.view, source.mirrored, &query, &context.memory).await;
    retain(&mut lists, |name, key| lacks(&read, name, key));
    // The deletion of a topic at the source also deletes its offsets there, but nothing here.
    let keys = lists.iter().flatten().flat_map(|group| &group.partitions);
    let verified = verify_partitions(
        context,
        source.remote,
        source.mirrored,
        keys.copied().collect(),
    );
    let verified = verified.await.map_err(PeerRejection::unavailable)?;
    retain(&mut lists, |_, key| {
        verified.get(key).is_some_and(Result::is_ok)
    });

    let lost = (0..).zip(lists).filter(|(_, groups)| !groups.is_empty());
    let removals = lost.map(|(partition, groups)| {
        context.runtime().mark("link.offsets-removed");
        let request = RemoveCopiedOffsets {
            link,
            round,
            partition,
            leader_epoch: topic.partitions[partition as usize].leader_epoch,
            groups,
        };
        router.call_leader(key_of(partition), request, CALL_TIMEOUT)
    });
    try_join_all(removals).await.map(drop)
}

/// Whether the group `name` was read, and has no offset for `key`.
fn lacks(read: &SourceGroups, name: &str, key: &TopicIdPartition) -> bool {
    matches!(read.groups.get(name), Some(Ok(group)) if !group.offsets.contains_key(key))
}

fn retain(lists: &mut [Vec<GroupPartitions>], keeps: impl Fn(&str, &TopicIdPartition) -> bool) {
    for groups in lists {
        groups.retain_mut(|GroupPartitions { group, partitions }| {
            partitions.retain(|key| keeps(group, key));
            !partitions.is_empty()
        });
    }
}

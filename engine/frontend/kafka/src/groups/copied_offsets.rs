//! Passes the offsets that pull links copy to the group coordinators, and starts their retention period
//! once no link copies them (ADR 57).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_broker::coordinator::{Shard, partition_of};
use highwater_coordinator::groups::{
    AlterShareOffsets, CommitOffset, CopyOffsets, Event, GroupError, RemoveOffsets, Response,
    ShareStart,
};
use highwater_metadata::MetadataState;
use highwater_metadata::links::link_principal;
use highwater_metadata::state::OFFSETS_TOPIC;
use highwater_protocol_peer::{
    CopyGroupOffsets, CopyOutcome, CopyRound, CopyShareOffsets, CreateOffsetsTopic, GroupOffsets,
    GroupPartitions, Handlers, ListCopiedOffsets, PeerRejection, RemoveCopiedOffsets,
};
use highwater_runtime::{Lock, WriteClass};
use highwater_types::{LinkId, Offset, TopicId, TopicIdPartition};

use super::Groups;
use crate::KafkaFrontend;
use crate::handlers::groups::unexpected_response;

/// How often all offsets are searched for those of topics that are no longer mirrored.
const RELEASE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
enum GroupKind {
    Consumer,
    Share,
}

/// What the group coordinators of one broker know about the links.
#[derive(Default)]
pub(super) struct CopiedOffsets {
    /// The latest round of each link. It outlasts the reload of a coordinator within a leader epoch.
    rounds: Lock<BTreeMap<LinkId, CopyRound>>,
    /// The monotonic time of the next search.
    release_at: Lock<Duration>,
}

impl CopiedOffsets {
    /// Records `round`, and returns whether no later one has arrived.
    fn is_latest(&self, link: LinkId, round: CopyRound) -> bool {
        let mut rounds = self.rounds.lock();
        let latest = rounds.entry(link).or_insert(round);
        *latest = round.max(*latest);
        *latest == round
    }
}

pub(crate) fn add_handlers(frontend: &Arc<KafkaFrontend>, handlers: &mut Handlers) {
    handlers.add(frontend, async |this, _, _: CreateOffsetsTopic| {
        let created = this.groups.create_partition("").await;
        created.map(drop).map_err(PeerRejection::unavailable)
    });
    handlers.add(frontend, async |this, _, request: CopyGroupOffsets| {
        copy(&this, request, GroupKind::Consumer).await
    });
    handlers.add(frontend, async |this, _, CopyShareOffsets(request)| {
        copy(&this, request, GroupKind::Share).await
    });
    handlers.add(frontend, async |this, _, request: ListCopiedOffsets| {
        list(&this, &request)
    });
    handlers.add(frontend, async |this, _, request: RemoveCopiedOffsets| {
        let shard = this.groups.shard_at(request.partition);
        let shard = shard.map_err(PeerRejection::unavailable)?;
        let groups = request.groups.iter();
        let removed = join_all(groups.map(|group| remove(&this, &shard, &request, group))).await;
        removed.into_iter().collect()
    });
}

/// Releases the copied offsets of topics that are no longer mirrored. Call it every few seconds.
pub(crate) fn release_unmirrored(frontend: &KafkaFrontend) {
    let (copied, now) = (
        &frontend.groups.service().copied,
        frontend.broker.runtime().mono(),
    );
    if now < *copied.release_at.lock() {
        return;
    }
    *copied.release_at.lock() = now + RELEASE_INTERVAL;
    let state = frontend.broker.metadata().state();
    let is_running = |link: &LinkId| state.links().get(*link).is_some();
    copied.rounds.lock().retain(|link, _| is_running(link));
    for shard in frontend.groups.open_shards() {
        release(&shard, |_, topic| state.links().mirror(topic).is_none());
    }
}

/// A release that is not written is repeated by the next call, and a needless one is undone by the next
/// copy.
fn release(shard: &Arc<Shard<Groups>>, is_released: impl Fn(&str, TopicId) -> bool) {
    let copied = shard.read(|coordinator| coordinator.copied_offsets());
    let mut released = copied.unwrap_or_default();
    released.retain(|(group, topic)| is_released(group, *topic));
    if !released.is_empty() {
        shard.event(Event::ReleaseOffsets(released));
    }
}

async fn copy(
    frontend: &KafkaFrontend,
    request: CopyGroupOffsets,
    kind: GroupKind,
) -> Result<Vec<CopyOutcome>, PeerRejection> {
    let (broker, link) = (&frontend.broker, request.link);
    let shard = frontend.groups.shard_at(request.partition);
    let shard = shard.map_err(PeerRejection::unavailable)?;
    let state = broker.metadata().state();
    let is_local = |group: &GroupOffsets| {
        state.topic(OFFSETS_TOPIC).is_some_and(|topic| {
            partition_of(&group.group, topic.partitions.len()) == request.partition as usize
        })
    };
    if shard.epoch() != request.leader_epoch || !request.groups.iter().all(is_local) {
        return Err(PeerRejection::unavailable("the coordinator has changed"));
    }
    if state.links().get(link).is_none() {
        return Err(PeerRejection::unavailable("the link is unknown"));
    }
    if broker.disk_space().is_stopped(WriteClass::Replication) {
        return Err(PeerRejection::unavailable("the coordinator's disk is full"));
    }
    drop(state);
    if !(frontend.groups.service().copied).is_latest(link, request.round) {
        broker.runtime().mark("link.offsets-outdated");
        return Err(PeerRejection::unavailable("later offsets have arrived"));
    }
    if request.is_complete {
        let state = broker.metadata().state();
        let listed = BTreeSet::from_iter(request.groups.iter().map(|group| &*group.group));
        release(&shard, |group, topic| {
            !listed.contains(group) && is_mirrored(&state, link, topic)
        });
    }
    let groups = request.groups.iter();
    Ok(join_all(groups.map(|group| copy_group(frontend, &shard, &request, group, kind))).await)
}

async fn copy_group(
    frontend: &KafkaFrontend,
    shard: &Arc<Shard<Groups>>,
    request: &CopyGroupOffsets,
    group: &GroupOffsets,
    kind: GroupKind,
) -> CopyOutcome {
    let mut is_current = false;
    // This runs under the coordinator's lock, so no later round and no commit comes between the checks
    // and the append.
    let event = |token| {
        let copied = &frontend.groups.service().copied;
        let state = frontend.broker.metadata().state();
        let offsets = commit_offsets(&state, request.link, group)
            .filter(|_| copied.is_latest(request.link, request.round));
        is_current = offsets.is_some();
        let (group, owner) = (Arc::from(&*group.group), link_principal());
        let offsets = offsets.unwrap_or_default();
        match kind {
            GroupKind::Consumer => Event::CopyOffsets(
                token,
                CopyOffsets {
                    group,
                    owner,
                    offsets,
                },
            ),
            GroupKind::Share => {
                let starts = offsets
                    .iter()
                    .filter_map(|it| share_start(&state, it))
                    .collect();
                Event::CopyShareOffsets(
                    token,
                    AlterShareOffsets {
                        owner,
                        group,
                        starts,
                    },
                )
            }
        }
    };
    let response = shard.submit_write(None, event).await;
    let results = match response {
        Ok(_) if !is_current => {
            return CopyOutcome::Unavailable("the link or its topics have changed".to_owned());
        }
        Ok(Response::Commit(results)) => results,
        Ok(Response::AlterShareOffsets(result)) => vec![result],
        Ok(other) => unexpected_response(&other),
        Err(error) => return CopyOutcome::Unavailable(error.to_string()),
    };
    match results.into_iter().find_map(Result::err) {
        None => CopyOutcome::Stored,
        Some(GroupError::GroupNotEmpty) => CopyOutcome::HasMembers,
        Some(error @ (GroupError::NotWritten | GroupError::NotCoordinator)) => {
            CopyOutcome::Unavailable(error.to_string())
        }
        Some(error @ GroupError::MetadataTooLarge) => {
            CopyOutcome::Rejected(format!("{error} for offset.metadata.max.bytes"))
        }
        Some(error) => CopyOutcome::Rejected(error.to_string()),
    }
}

fn list(
    frontend: &KafkaFrontend,
    request: &ListCopiedOffsets,
) -> Result<Vec<GroupPartitions>, PeerRejection> {
    let shard = frontend.groups.shard_at(request.partition);
    let state = frontend.broker.metadata().state();
    let listed = shard.and_then(|shard| {
        shard.read(|coordinator| {
            let groups = coordinator.linked_partitions().filter_map(|(group, keys)| {
                let mirrored = keys.filter(|key| is_mirrored(&state, request.link, key.topic));
                let partitions = Vec::from_iter(mirrored);
                (!partitions.is_empty()).then(|| GroupPartitions {
                    group: group.to_string(),
                    partitions,
                })
            });
            groups.collect()
        })
    });
    listed.map_err(PeerRejection::unavailable)
}

async fn remove(
    frontend: &KafkaFrontend,
    shard: &Arc<Shard<Groups>>,
    request: &RemoveCopiedOffsets,
    group: &GroupPartitions,
) -> Result<(), PeerRejection> {
    let mut is_current = false;
    // This runs under the coordinator's lock, as a copy does.
    let event = |token| {
        let (state, link) = (frontend.broker.metadata().state(), request.link);
        is_current = shard.epoch() == request.leader_epoch
            && (frontend.groups.service().copied).is_latest(link, request.round);
        let keys = group.partitions.iter();
        let keys = keys.filter(|key| is_current && is_mirrored(&state, link, key.topic));
        let named =
            keys.filter_map(|key| Some((Arc::clone(&state.topic_by_id(key.topic)?.name), *key)));
        let delete = RemoveOffsets {
            group: Arc::from(&*group.group),
            partitions: named.collect(),
        };
        Event::RemoveCopiedOffsets(token, delete)
    };
    let response = shard.submit_write(None, event).await;
    let result = match response.map_err(PeerRejection::unavailable)? {
        Response::DeleteOffsets(result) => result.map(drop),
        Response::DeleteShareOffsets(result) => result.map(drop),
        other => unexpected_response(&other),
    };
    result.map_err(PeerRejection::unavailable)?;
    (is_current.then_some(())).ok_or_else(|| PeerRejection::unavailable("the request is outdated"))
}

fn share_start(
    state: &MetadataState,
    offset: &CommitOffset,
) -> Option<(TopicIdPartition, ShareStart)> {
    let key = TopicIdPartition::new(offset.topic_id, offset.partition);
    let start = ShareStart {
        offset: Offset::from_wire(offset.offset),
        leader_epoch: state.partition_by_id(key)?.leader_epoch,
        partition_count: state.topic_by_id(key.topic)?.partitions.len() as u32,
    };
    Some((key, start))
}

/// `None` unless `link` mirrors all partitions of `group`. The source's leader epochs mean nothing here.
fn commit_offsets(
    state: &MetadataState,
    link: LinkId,
    group: &GroupOffsets,
) -> Option<Vec<CommitOffset>> {
    let offsets = group.offsets.iter().map(|(key, (offset, metadata))| {
        state.partition_by_id(*key)?;
        let topic = state.topic_by_id(key.topic)?;
        is_mirrored(state, link, topic.id).then_some(CommitOffset {
            topic: Arc::clone(&topic.name),
            topic_id: topic.id,
            partition: key.partition,
            offset: i64::try_from(offset.0).ok()?,
            leader_epoch: -1,
            metadata: Arc::from(&**metadata),
        })
    });
    offsets.collect()
}

fn is_mirrored(state: &MetadataState, link: LinkId, topic: TopicId) -> bool {
    let mirror = state.links().mirror(topic);
    mirror.is_some_and(|mirror| mirror.link == link)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_round_or_controller_is_rejected_for_its_link_only() {
        let copied = CopiedOffsets::default();
        let arrivals = [
            (1, 2, 5),
            (1, 2, 5),
            (1, 2, 4),
            (1, 1, 9),
            (2, 1, 1),
            (1, 3, 1),
        ];
        let accepted = arrivals.map(|(link, term, sequence)| {
            copied.is_latest(LinkId(link), CopyRound { term, sequence })
        });
        assert_eq!(accepted, [true, true, false, false, true, true]);
    }
}

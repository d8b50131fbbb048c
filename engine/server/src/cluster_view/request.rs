//! Collects the reports of the brokers for one request.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_metadata::state::OFFSETS_TOPIC;
use highwater_protocol_peer::Request as PeerRequest;
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::task::join_all;
use highwater_types::{BrokerId, Offset, TopicIdPartition};

use super::ViewError;
use super::local::LocalBroker;
use crate::peer::{
    CompleteCounts, DescribeGroup, DescribeMemory, DescribeReplicas, DescribeStatus, GroupDetails,
    GroupReport, GroupsQuery, MemoryReport, OffsetSelection, ReplicaQuery, ReplicaReport,
    StatusReport,
};

/// A call for replicas ends once it has this many partitions and committed offsets.
const CALL_ENTRIES_MAX: usize = 4_096;

/// Another broker may take what is left of [`WAIT_TIME_MAX`] to respond, within these bounds. So
/// brokers that are silent in different rounds of one request do not add up to more than a second.
const CALL_TIMEOUT_MIN: Duration = Duration::from_millis(300);
const CALL_TIMEOUT_MAX: Duration = Duration::from_millis(600);
const WAIT_TIME_MAX: Duration = Duration::from_millis(900);

/// A request for the groups of the whole cluster asks for no further page after this time.
const PAGING_TIME_MAX: Duration = Duration::from_secs(1);

/// For each replica to ask about, the committed offsets whose timestamps are needed.
pub(super) type Queries = BTreeMap<(BrokerId, TopicIdPartition), BTreeSet<Offset>>;

/// The reports of the replicas that responded.
pub(super) struct Replicas(BTreeMap<(BrokerId, TopicIdPartition), ReplicaReport>);

impl Replicas {
    pub fn get(&self, broker: BrokerId, partition: TopicIdPartition) -> Option<&ReplicaReport> {
        self.0.get(&(broker, partition))
    }

    /// The report of `leader`, if that broker confirmed its leadership.
    pub fn led(
        &self,
        leader: Option<BrokerId>,
        partition: TopicIdPartition,
    ) -> Option<&ReplicaReport> {
        self.get(leader?, partition).filter(|it| it.is_leader)
    }
}

/// The groups of the coordinators that responded.
pub(super) struct Groups {
    /// Each group with its coordinator, ordered by id.
    pub groups: Vec<(BrokerId, GroupReport)>,
    pub is_complete: bool,
}

impl Groups {
    pub fn reports(&self) -> impl Iterator<Item = &GroupReport> {
        self.groups.iter().map(|(_, group)| group)
    }
}

/// One request, which uses one snapshot of the metadata.
pub(super) struct Request<'a> {
    pub local: &'a LocalBroker,
    pub state: Arc<MetadataState>,
    /// Whether leaders, ISRs and topics may have changed without this broker's knowledge.
    pub is_stale: bool,
    started: Duration,
    /// Brokers that failed a call are not called again, so each delays the request only once.
    failed: RefCell<BTreeSet<BrokerId>>,
    /// Of the share groups that the coordinators have reported so far.
    complete_counts: RefCell<CompleteCounts>,
}

impl<'a> Request<'a> {
    pub fn new(local: &'a LocalBroker) -> Self {
        Self {
            local,
            state: local.state(),
            is_stale: local.lease_expired(),
            started: local.mono(),
            failed: RefCell::default(),
            complete_counts: RefCell::default(),
        }
    }

    /// The error for a topic that the metadata does not have.
    pub fn not_found(&self) -> ViewError {
        if self.is_stale {
            ViewError::Stale
        } else {
            ViewError::NotFound
        }
    }

    /// The status of each broker that responds.
    pub async fn statuses(&self) -> BTreeMap<BrokerId, Box<StatusReport>> {
        let calls = self.state.brokers().map(|it| (it.id, DescribeStatus {}));
        let replies = self.call_all(calls.collect()).await.into_iter();
        let statuses = replies.filter_map(|(broker, reply)| Some((broker, reply?)));
        statuses.collect()
    }

    /// The memory of each broker that responds.
    pub async fn memories(&self) -> BTreeMap<BrokerId, Option<MemoryReport>> {
        let calls = self.state.brokers().map(|it| (it.id, DescribeMemory {}));
        self.call_all(calls.collect()).await.into_iter().collect()
    }

    pub async fn replicas(&self, queries: Queries) -> Replicas {
        let mut reports = Vec::new();
        for (broker, reply) in self.call_all(replica_calls(queries)).await {
            if let Some(replicas) = reply {
                reports.extend(replicas.into_iter().map(|it| ((broker, it.partition), it)));
            }
        }
        Replicas(reports.into_iter().collect())
    }

    /// The groups of all coordinators, or `only` those of one broker. The latter are read to their
    /// end however long that takes.
    pub async fn groups(&self, offsets: OffsetSelection, only: Option<BrokerId>) -> Groups {
        let mut by_leader: BTreeMap<_, Vec<u32>> = BTreeMap::new();
        let topic = self.state.topic(OFFSETS_TOPIC);
        for (partition, index) in topic.iter().flat_map(|it| &it.partitions).zip(0..) {
            if only.is_none() || partition.leader == only {
                by_leader.entry(partition.leader).or_default().push(index);
            }
        }
        let limit = only.map_or(PAGING_TIME_MAX, |_| Duration::MAX);
        let tasks = by_leader.into_iter().map(|(leader, partitions)| {
            let query = GroupsQuery {
                partitions,
                after: None,
                offsets,
            };
            Box::pin(self.groups_of(leader, query, limit)) as LocalBoxFuture<'_, Groups>
        });
        let (mut groups, mut is_complete) = (Vec::new(), topic.is_some() || !self.is_stale);
        for part in join_all(tasks.collect()).await {
            groups.extend(part.groups);
            is_complete &= part.is_complete;
        }
        groups.sort_unstable_by(|a, b| a.1.id.cmp(&b.1.id));
        Groups {
            groups,
            is_complete,
        }
    }

    /// The group `id` and its coordinator.
    pub async fn group(&self, id: &str) -> Result<(BrokerId, Box<GroupDetails>), ViewError> {
        let partition = self.local.group_partition(id).ok_or(self.not_found())?;
        let partition = self.state.partition_by_id(partition);
        let leader = partition.and_then(|it| it.leader);
        let leader = leader.ok_or(ViewError::CoordinatorUnavailable)?;
        let call = DescribeGroup(id.to_owned());
        match self.call_coordinator(leader, call).await {
            Some(details) => Ok((leader, details.ok_or(ViewError::NotFound)?)),
            _ => Err(ViewError::CoordinatorUnavailable),
        }
    }

    /// See [`CompleteCounts`]; `None` unless `group` was reported as a share group.
    pub fn complete_count(&self, group: &str, partition: TopicIdPartition) -> Option<u64> {
        let counts = self.complete_counts.borrow();
        counts.get(group)?.get(&partition).copied()
    }

    /// Requests the pages of `query` from `leader`, one after the other, until the request is
    /// `limit` old.
    async fn groups_of(
        &self,
        leader: Option<BrokerId>,
        mut query: GroupsQuery,
        limit: Duration,
    ) -> Groups {
        let (mut groups, mut has_gaps, mut is_at_end) = (Vec::new(), false, false);
        while let Some(leader) = leader.filter(|_| !is_at_end && self.elapsed() < limit) {
            let Some(page) = self.call_coordinator(leader, query.clone()).await else {
                break;
            };
            groups.extend(page.groups.into_iter().map(|group| (leader, group)));
            has_gaps |= !page.is_complete;
            is_at_end = page.next.is_none();
            query.after = page.next;
        }
        Groups {
            groups,
            is_complete: is_at_end && !has_gaps,
        }
    }

    /// Sends `call`, and keeps the counts for [`Self::complete_count`].
    async fn call_coordinator<R, T>(&self, to: BrokerId, call: R) -> Option<T>
    where
        R: PeerRequest<Response = (T, CompleteCounts)>,
    {
        let (response, counts) = self.call(to, call).await?;
        self.complete_counts.borrow_mut().extend(counts);
        Some(response)
    }

    /// Makes all `calls` concurrently.
    pub async fn call_all<R: PeerRequest>(
        &self,
        calls: Vec<(BrokerId, R)>,
    ) -> Vec<(BrokerId, Option<R::Response>)> {
        let tasks = calls.into_iter().map(|(to, call)| {
            Box::pin(async move { (to, self.call(to, call).await) }) as LocalBoxFuture<'_, _>
        });
        join_all(tasks.collect()).await
    }

    async fn call<R: PeerRequest>(&self, to: BrokerId, call: R) -> Option<R::Response> {
        let is_fenced = self.state.broker(to).is_none_or(|broker| broker.fenced);
        if (is_fenced && to != self.local.id()) || self.failed.borrow().contains(&to) {
            return None;
        }
        let left = WAIT_TIME_MAX.saturating_sub(self.elapsed());
        let limit = left.clamp(CALL_TIMEOUT_MIN, CALL_TIMEOUT_MAX);
        let reply = self.local.call(to, call, limit).await;
        if reply.is_none() {
            self.failed.borrow_mut().insert(to);
        }
        reply
    }

    fn elapsed(&self) -> Duration {
        self.local.mono().saturating_sub(self.started)
    }
}

/// Splits `queries` into calls of bounded size. A partition is never split.
fn replica_calls(queries: Queries) -> Vec<(BrokerId, DescribeReplicas)> {
    let (mut calls, mut entries) = (Vec::new(), 0);
    for ((broker, partition), committed) in queries {
        let (cost, committed) = (1 + committed.len(), Vec::from_iter(committed));
        let query = ReplicaQuery {
            partition,
            committed,
        };
        match calls.last_mut() {
            Some((to, DescribeReplicas(batch))) if *to == broker && entries < CALL_ENTRIES_MAX => {
                batch.push(query);
                entries += cost;
            }
            _ => {
                calls.push((broker, DescribeReplicas(vec![query])));
                entries = cost;
            }
        }
    }
    calls
}

/// Runs two futures concurrently.
pub(super) async fn join<A, B>(a: impl Future<Output = A>, b: impl Future<Output = B>) -> (A, B) {
    let (mut first, mut second) = (None, None);
    let tasks: Vec<LocalBoxFuture<'_, ()>> = vec![
        Box::pin(async { first = Some(a.await) }),
        Box::pin(async { second = Some(b.await) }),
    ];
    join_all(tasks).await;
    first.zip(second).expect("both futures have completed")
}

#[cfg(test)]
mod tests {
    use highwater_protocol_peer::Frame;
    use highwater_types::TopicId;

    use super::*;

    #[test]
    fn many_partitions_are_split_into_small_calls_to_their_own_brokers() {
        let broker = |index: u32| BrokerId(1 + index % 3);
        let queries = (0..50_000).map(|index| {
            let committed = BTreeSet::from([Offset(1), Offset(2)]);
            (
                (broker(index), TopicIdPartition::new(TopicId::NONE, index)),
                committed,
            )
        });
        let mut asked = Vec::new();
        for (to, call) in replica_calls(queries.collect()) {
            let queries = &call.0;
            assert!(
                queries
                    .iter()
                    .all(|it| broker(it.partition.partition) == to)
            );
            asked.extend(queries.iter().map(|it| it.partition.partition));
            let parts = Frame::encode_request(1, &call).expect("it fits");
            assert!(parts.iter().map(|it| it.len()).sum::<usize>() < 100_000);
        }
        asked.sort_unstable();
        assert!(asked.into_iter().eq(0..50_000));
    }
}

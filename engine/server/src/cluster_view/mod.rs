//! The state of the whole cluster as one broker sees it: brokers, topics, groups and their lag.
//!
//! ```text
//!  ClusterView -- Request (metadata, ACLs) -- requests --> Reporter of each broker
//!       '-- brokers, topics, groups: merge the metadata with the replies
//! ```
//! The results are the JSON of
//! `docs/users/http.md`, where `None` stands for a value that is unknown or that the ACLs hide.

mod assignment;
mod brokers;
#[cfg(debug_assertions)]
pub mod fuzz;
mod group_pages;
mod groups;
mod history;
mod lag;
mod local;
mod reporter;
mod request;
mod rights;
mod timestamp_cache;
mod topics;

use highwater_metadata::acl::{Identity, Operation, ResourceType};
use highwater_runtime::task::LocalBoxFuture;

use crate::peer::{BridgeReport, DescribeBridges, DescribeHistory, OffsetSelection};

pub use assignment::AssignedTopic;
pub use brokers::{BrokerInfo, BrokerStatus, Cluster, ClusterRights, ListenerInfo};
pub use groups::{Group, GroupLag, GroupList, GroupOffset, GroupSummary, Member, TopicLag};
pub use history::{Rates, ThroughputSample};
use local::LocalBroker;
pub(crate) use reporter::Reporter;
use request::{Request, join};
use rights::Rights;
pub use topics::{
    GroupPosition, PartitionInfo, ReplicaInfo, Setting, TopicInfo, TopicList, TopicSummary,
};

/// Why a topic or group cannot be described.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewError {
    /// The user lacks DESCRIBE on it, whether or not it exists.
    Denied,
    /// It does not exist.
    NotFound,
    /// It is not in this broker's metadata, which may be stale. Ask another broker, or retry.
    Stale,
    /// The group's coordinator is down or loading. Retry.
    CoordinatorUnavailable,
}

/// Describes the cluster. It belongs to the thread that called [`crate::Server::cluster_view`].
///
/// Every method returns within about a second, also if other brokers do not respond. Results
/// include and count only the topics and groups on which `who` has DESCRIBE.
pub struct ClusterView {
    local: LocalBroker,
}

impl ClusterView {
    /// The brokers, and counts of topics, partitions and groups.
    pub fn cluster<'a>(&'a self, who: &'a Identity) -> LocalBoxFuture<'a, Cluster> {
        Box::pin(async move {
            let (request, rights) = self.begin(who);
            let groups = request.groups(OffsetSelection::None, None);
            let reports = join(request.statuses(), request.memories());
            let ((statuses, memories), groups) = join(reports, groups).await;
            brokers::cluster(&request, &rights, statuses, memories, &groups)
        })
    }

    /// The throughput of the last hour, oldest first; empty without DESCRIBE on the cluster.
    pub fn history<'a>(&'a self, who: &'a Identity) -> LocalBoxFuture<'a, Vec<ThroughputSample>> {
        Box::pin(async move {
            let ((request, rights), now_ms) = (self.begin(who), self.local.wall_ms());
            if !rights.describes_cluster() {
                return Vec::new();
            }
            let calls = request
                .state
                .brokers()
                .map(|it| (it.id, DescribeHistory {}));
            let replies = request.call_all(calls.collect()).await.into_iter();
            history::merge(
                now_ms,
                &Vec::from_iter(replies.map(|it| it.1.unwrap_or_default())),
            )
        })
    }

    /// The running bridges with the ids of their brokers; empty without DESCRIBE on the cluster.
    pub fn bridges<'a>(
        &'a self,
        who: &'a Identity,
    ) -> LocalBoxFuture<'a, Vec<(u32, BridgeReport)>> {
        Box::pin(async move {
            let ((request, rights), mut bridges) = (self.begin(who), Vec::new());
            if rights.describes_cluster() {
                let calls = request
                    .state
                    .brokers()
                    .map(|it| (it.id, DescribeBridges {}));
                for (broker, reply) in request.call_all(calls.collect()).await {
                    bridges.extend(reply.into_iter().flatten().map(|it| (broker.0, it)));
                }
            }
            bridges
        })
    }

    /// All topics, ordered by name.
    pub fn topics<'a>(&'a self, who: &'a Identity) -> LocalBoxFuture<'a, TopicList> {
        Box::pin(async move {
            let (request, rights) = self.begin(who);
            let visible = rights.visible_topics(&request.state);
            let replicas = request.replicas(topics::leader_queries(&visible)).await;
            topics::list(&request, &rights, &visible, &replicas)
        })
    }

    /// The topic `name` with its settings, its replicas and the positions of its groups.
    ///
    /// # Errors
    /// [`ViewError`].
    pub fn topic<'a>(
        &'a self,
        who: &'a Identity,
        name: &'a str,
    ) -> LocalBoxFuture<'a, Result<TopicInfo, ViewError>> {
        Box::pin(async move {
            let (request, rights) = self.begin(who);
            self.require_describe(&rights, ResourceType::Topic, name)?;
            let topic = request.state.topic(name).ok_or(request.not_found())?;
            // Committed offsets are read first, so that they are not ahead of the high watermarks.
            let groups = request.groups(OffsetSelection::Topic(topic.id), None).await;
            let replicas = request.replicas(topics::replica_queries(topic)).await;
            Ok(topics::describe(
                &request, &rights, topic, &groups, &replicas,
            ))
        })
    }

    /// The ids of the groups with this protocol type that have members, whoever may see them. Returns
    /// `None` if a coordinator is unavailable.
    pub fn active_groups<'a>(
        &'a self,
        protocol_type: &'a str,
    ) -> LocalBoxFuture<'a, Option<Vec<String>>> {
        Box::pin(async move {
            let found = Request::new(&self.local)
                .groups(OffsetSelection::None, None)
                .await;
            let groups = found.groups.into_iter().map(|(_, group)| group);
            let active = groups
                .filter(|group| group.protocol_type == protocol_type && group.member_count > 0);
            found
                .is_complete
                .then(|| active.map(|group| group.id).collect())
        })
    }

    /// All groups with their lag, ordered by id.
    pub fn groups<'a>(&'a self, who: &'a Identity) -> LocalBoxFuture<'a, GroupList> {
        Box::pin(async move {
            let (request, rights) = self.begin(who);
            let mut found = request.groups(OffsetSelection::All, None).await;
            (found.groups).retain_mut(|(_, group)| rights.restrict(&request.state, group));
            let queries = lag::queries(&request.state, &mut found.reports());
            let replicas = request.replicas(queries).await;
            groups::list(&request, found, &replicas)
        })
    }

    /// The group `id` with its members and offsets.
    ///
    /// # Errors
    /// [`ViewError`].
    pub fn group<'a>(
        &'a self,
        who: &'a Identity,
        id: &'a str,
    ) -> LocalBoxFuture<'a, Result<Group, ViewError>> {
        Box::pin(async move {
            let (request, rights) = self.begin(who);
            self.require_describe(&rights, ResourceType::Group, id)?;
            let (coordinator, mut details) = request.group(id).await?;
            rights.restrict(&request.state, &mut details.group);
            let members = groups::members(&request.state, &rights, &details);
            let mut queries = lag::queries(&request.state, &mut [&details.group].into_iter());
            groups::query_assigned(&request.state, &members, &mut queries);
            let replicas = request.replicas(queries).await;
            Ok(groups::describe(
                &request,
                &rights,
                coordinator,
                *details,
                members,
                &replicas,
            ))
        })
    }

    /// The groups that this broker coordinates, ordered by id, with their lag per topic. No ACL is
    /// applied. Omits the groups of a coordinator that is loading, but none for lack of time.
    pub fn local_group_lags(&self) -> LocalBoxFuture<'_, Vec<GroupLag>> {
        Box::pin(async move {
            let request = Request::new(&self.local);
            let only = Some(self.local.id());
            let found = request.groups(OffsetSelection::All, only).await;
            let queries = lag::queries(&request.state, &mut found.reports());
            let replicas = request.replicas(queries).await;
            groups::lags(&request, found, &replicas)
        })
    }

    fn begin<'a>(&'a self, who: &'a Identity) -> (Request<'a>, Rights<'a>) {
        let authorizer = self.local.authorizer();
        (Request::new(&self.local), Rights { who, authorizer })
    }

    /// Checks DESCRIBE on a resource, and logs a denial.
    fn require_describe(
        &self,
        rights: &Rights<'_>,
        kind: ResourceType,
        name: &str,
    ) -> Result<(), ViewError> {
        let (who, operation) = (rights.who, Operation::Describe);
        let decision = rights.authorizer.authorize(who, operation, kind, name);
        if self.local.enforce(who, operation, (kind, name), decision) {
            Ok(())
        } else {
            Err(ViewError::Denied)
        }
    }
}

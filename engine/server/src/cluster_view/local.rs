//! What a [`ClusterView`] needs from its own broker.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_metadata::acl::{Authorizer, Decision, Identity, Operation, ResourceType};
use highwater_metadata::{MetadataState, StaticSettings, Topic, TopicSettings};
use highwater_protocol_peer::Request;
use highwater_types::{BrokerId, TopicIdPartition};

use super::ClusterView;
use crate::Server;
use crate::health::Report;

pub(super) struct LocalBroker {
    server: Server,
    /// Has its own connections, so heartbeats never queue behind a large reply.
    router: Rc<Router>,
}

impl Server {
    /// Creates a view of the cluster. Its connections to the other brokers are opened on first use
    /// and run on the calling thread's event loop.
    pub fn cluster_view(&self) -> ClusterView {
        let local = LocalBroker {
            server: self.clone(),
            router: Router::new(Arc::clone(&self.broker)),
        };
        ClusterView { local }
    }
}

impl LocalBroker {
    pub(super) fn id(&self) -> BrokerId {
        self.server.broker.metadata().broker()
    }

    pub(super) fn mono(&self) -> Duration {
        self.server.broker.runtime().mono()
    }

    pub(super) fn wall_ms(&self) -> i64 {
        self.server.broker.runtime().wall_ms()
    }

    pub(super) fn state(&self) -> Arc<MetadataState> {
        self.server.broker.metadata().state()
    }

    /// Whether the broker has lost contact with the controller, so that its metadata may be stale.
    pub(super) fn lease_expired(&self) -> bool {
        self.server.broker.lease_expired()
    }

    pub(super) fn controller(&self) -> Option<BrokerId> {
        self.server.broker.live_controller()
    }

    pub(super) fn voters(&self) -> Vec<BrokerId> {
        let members = self.server.broker.metadata().quorum().status().members;
        let voters = members.iter().filter(|member| member.is_voter);
        voters.map(|member| member.id).collect()
    }

    pub(super) fn health(&self) -> Report {
        self.server.health()
    }

    pub(super) fn statics(&self) -> &StaticSettings {
        self.server.broker.metadata().statics()
    }

    pub(super) fn topic_settings(&self, topic: &Topic) -> TopicSettings {
        // The catalog has them parsed, except for a topic that was just created.
        match self.server.broker.catalog().with_id(topic.id) {
            Some(entry) => entry.settings.clone(),
            None => self.server.broker.metadata().topic_settings(topic),
        }
    }

    /// The partition of `__consumer_offsets` that stores the group `id`, if that topic exists.
    pub(super) fn group_partition(&self, id: &str) -> Option<TopicIdPartition> {
        self.server.kafka.group_partition(id)
    }

    pub(super) fn authorizer(&self) -> Authorizer {
        self.server.security.authorizer()
    }

    /// See [`highwater_broker::Security::enforce`].
    pub(super) fn enforce(
        &self,
        who: &Identity,
        operation: Operation,
        resource: (ResourceType, &str),
        decision: Decision<'_>,
    ) -> bool {
        (self.server.security).enforce(who, operation, resource, decision)
    }

    /// Calls the broker `to`, which may be this one. Returns `None` if it rejects the call, or if
    /// it is another broker and does not respond within `limit`.
    pub(super) async fn call<R: Request>(
        &self,
        to: BrokerId,
        request: R,
        limit: Duration,
    ) -> Option<R::Response> {
        if to == self.id() {
            return self.router.call_local(request).await.ok();
        }
        self.router.call(to, request, limit).await.ok()?.ok()
    }
}

//! What a [`ClusterView`] needs from its own broker, without the runtime's type parameter.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_metadata::acl::{Authorizer, Decision, Identity, Operation, ResourceType};
use highwater_metadata::{MetadataState, StaticSettings, Topic, TopicSettings};
use highwater_protocol_peer::view::{ViewCall, ViewReply};
use highwater_protocol_peer::{Call, Reply};
use highwater_runtime::Runtime;
use highwater_types::{BrokerId, TopicId};

use super::{BoxFuture, ClusterView};
use crate::Server;
use crate::health::Report;

pub(super) trait LocalBroker {
    fn id(&self) -> BrokerId;

    fn mono(&self) -> Duration;

    fn wall_ms(&self) -> i64;

    fn state(&self) -> Arc<MetadataState>;

    /// Whether the broker has lost contact with the controller, so that its metadata may be stale.
    fn lease_expired(&self) -> bool;

    fn controller(&self) -> Option<BrokerId>;

    fn voters(&self) -> Vec<BrokerId>;

    fn health(&self) -> Report;

    fn statics(&self) -> &StaticSettings;

    fn topic_settings(&self, topic: &Topic) -> TopicSettings;

    /// The partition of `__consumer_offsets` that stores the group `id`, if that topic exists.
    fn group_partition(&self, id: &str) -> Option<(TopicId, u32)>;

    fn authorizer(&self) -> Authorizer;

    /// See [`highwater_broker::Security::enforce`].
    fn enforce(
        &self,
        who: &Identity,
        operation: Operation,
        resource: (ResourceType, &str),
        decision: Decision<'_>,
    ) -> bool;

    /// Calls the broker `to`, which may be this one. Returns `None` if it rejects the call, or if
    /// it is another broker and does not respond within `limit`.
    fn call(
        &self,
        to: BrokerId,
        call: ViewCall,
        limit: Duration,
    ) -> BoxFuture<'_, Option<ViewReply>>;
}

struct Local<R: Runtime> {
    server: Server<R>,
    /// Has its own connections, so heartbeats never queue behind a large reply.
    router: Rc<Router<R>>,
}

impl<R: Runtime> Server<R> {
    /// Creates a view of the cluster. Its connections to the other brokers are opened on first use
    /// and run on the calling thread's event loop.
    pub fn cluster_view(&self) -> ClusterView {
        let local = Box::new(Local {
            server: self.clone(),
            router: Router::new(Arc::clone(&self.broker)),
        });
        ClusterView { local }
    }
}

impl<R: Runtime> LocalBroker for Local<R> {
    fn id(&self) -> BrokerId {
        self.server.broker.metadata().broker()
    }

    fn mono(&self) -> Duration {
        self.server.broker.runtime().mono()
    }

    fn wall_ms(&self) -> i64 {
        self.server.broker.runtime().wall_ms()
    }

    fn state(&self) -> Arc<MetadataState> {
        self.server.broker.metadata().state()
    }

    fn lease_expired(&self) -> bool {
        self.server.broker.lease_expired()
    }

    fn controller(&self) -> Option<BrokerId> {
        self.server.broker.live_controller()
    }

    fn voters(&self) -> Vec<BrokerId> {
        let members = self.server.broker.metadata().quorum().status().members;
        let voters = members.iter().filter(|member| member.is_voter);
        voters.map(|member| member.id).collect()
    }

    fn health(&self) -> Report {
        self.server.health()
    }

    fn statics(&self) -> &StaticSettings {
        self.server.broker.metadata().statics()
    }

    fn topic_settings(&self, topic: &Topic) -> TopicSettings {
        // The catalog has them parsed, except for a topic that was just created.
        match self.server.broker.catalog().with_id(topic.id) {
            Some(entry) => entry.settings.clone(),
            None => self.server.broker.metadata().topic_settings(topic),
        }
    }

    fn group_partition(&self, id: &str) -> Option<(TopicId, u32)> {
        self.server.kafka.group_partition(id)
    }

    fn authorizer(&self) -> Authorizer {
        self.server.security.authorizer()
    }

    fn enforce(
        &self,
        who: &Identity,
        operation: Operation,
        resource: (ResourceType, &str),
        decision: Decision<'_>,
    ) -> bool {
        (self.server.security).enforce(who, operation, resource, decision)
    }

    fn call(
        &self,
        to: BrokerId,
        call: ViewCall,
        limit: Duration,
    ) -> BoxFuture<'_, Option<ViewReply>> {
        if to == self.id() {
            return Arc::clone(&self.server.reporter).report(call);
        }
        let response = self.router.call(to, Call::View(call), limit);
        Box::pin(async move {
            match response.await {
                Ok(Reply::View(reply)) => Some(reply),
                _ => None,
            }
        })
    }
}

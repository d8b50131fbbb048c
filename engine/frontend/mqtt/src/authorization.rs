//! Applies the ACLs to MQTT clients. The rules are in [`highwater_metadata::acl`].
//!
//! A message is checked when it is written to the client, whichever way it was read. So a change of
//! the ACLs also applies to queued messages, and a stored session has nothing to update.

use std::cell::{Ref, RefCell};
use std::sync::Arc;

use highwater_broker::Security;
use highwater_metadata::MetadataState;
use highwater_metadata::acl::{Authorizer, Decision, Identity, Operation, ResourceType};
use highwater_metadata::state::RETAINED_TOPIC;
use highwater_protocol_mqtt::topic;
use highwater_types::{SessionUser, TopicId, plant};

use crate::session::Session;
use crate::{Hub, MqttFrontend, shared_subscription};

/// The ACLs and topics of one version of the metadata.
pub(crate) struct AclSnapshot {
    version: u64,
    state: Arc<MetadataState>,
    authorizer: Authorizer,
}

/// A core's snapshot, so that checking a message takes no lock.
#[derive(Default)]
pub(crate) struct AclCache(RefCell<Option<AclSnapshot>>);

/// A decision, and the resource that it is about.
type Checked<'a> = ((ResourceType, &'a str), Decision<'a>);

impl AclSnapshot {
    pub(crate) fn new(frontend: &MqttFrontend) -> Self {
        let metadata = frontend.broker.metadata();
        let (version, state) = (metadata.version(), metadata.state());
        let allows_unprotected = frontend.security.settings().allows_unprotected;
        Self {
            version,
            authorizer: Authorizer::new(Arc::clone(&state), allows_unprotected),
            state,
        }
    }

    /// Decides on a subscription to the valid `filter`. A shared one also needs its group.
    pub(crate) fn subscribe<'a>(
        &'a self,
        (who, client_id): (&Identity, &str),
        mut filter: &'a str,
    ) -> Checked<'a> {
        if topic::is_shared(filter) {
            let (kind, group) = (ResourceType::Group, shared_subscription::group_name(filter));
            let decision = self.authorizer.authorize(who, Operation::Read, kind, group);
            if !decision.is_allowed() {
                return ((kind, group), decision);
            }
            filter = shared_subscription::topic_filter(filter);
        }
        let decision = self.authorizer.subscribe(who, client_id, filter);
        ((ResourceType::MqttTopic, filter), decision)
    }

    /// Decides on the delivery of a message with the topic `name`, which was read from `source`.
    pub(crate) fn deliver(
        &self,
        (who, client_id): (&Identity, &str),
        name: &str,
        source: TopicId,
    ) -> Decision<'_> {
        let topic = self.state.topic_by_id(source).map(|it| &*it.name);
        let topic = topic.filter(|it| *it != RETAINED_TOPIC);
        self.authorizer.deliver(who, client_id, name, topic)
    }
}

impl AclCache {
    fn current(&self, frontend: &MqttFrontend) -> Ref<'_, AclSnapshot> {
        let version = frontend.broker.metadata().version();
        if (self.0.borrow().as_ref()).is_none_or(|it| it.version != version) {
            self.0.replace(Some(AclSnapshot::new(frontend)));
        }
        Ref::map(self.0.borrow(), |it| it.as_ref().expect("it was just set"))
    }

    /// Drops the snapshot. While it exists, the next commit must copy the metadata.
    pub(crate) fn release(&self) {
        self.0.take();
    }
}

impl Hub {
    /// Whether a client may publish to the topic `name`. Logs a denial.
    #[inline]
    pub(crate) fn may_publish(&self, client: (&Identity, &str), name: &str) -> bool {
        client.0.is_exempt || {
            let acls = self.acls.current(&self.frontend);
            may_publish((&self.frontend.security, &acls.authorizer), client, name)
        }
    }

    /// Whether `session` may have a subscription to the valid `filter`. Logs a denial.
    pub(crate) fn may_subscribe(&self, session: &Session, filter: &str) -> bool {
        session.identity.is_exempt || {
            let acls = self.acls.current(&self.frontend);
            let (resource, decision) = acls.subscribe(session.client(), filter);
            let security = &self.frontend.security;
            security.enforce(&session.identity, Operation::Read, resource, decision)
        }
    }

    /// Whether `session` may get a message with the topic `name`, which was read from `source`.
    /// Logs only the first denial of a connection: a filter may match denied names for good.
    #[inline]
    pub(crate) fn may_receive(&self, session: &Session, name: &str, source: TopicId) -> bool {
        plant!(MqttDeliveryUnchecked => return true);
        if session.identity.is_exempt {
            return true;
        }
        let acls = self.acls.current(&self.frontend);
        let decision = acls.deliver(session.client(), name, source);
        if !decision.is_allowed() && !session.has_logged_denial.replace(true) {
            let (security, resource) = (&self.frontend.security, (ResourceType::MqttTopic, name));
            security.enforce(&session.identity, Operation::Read, resource, decision);
        }
        decision.is_allowed()
    }
}

/// Whether a client may publish a message or a will to the topic `name`. Logs a denial.
pub(crate) fn may_publish(
    (security, authorizer): (&Security, &Authorizer),
    (who, client_id): (&Identity, &str),
    name: &str,
) -> bool {
    let decision = authorizer.publish(who, client_id, name);
    security.enforce(
        who,
        Operation::Write,
        (ResourceType::MqttTopic, name),
        decision,
    )
}

/// The user to whom the sessions of `who` belong.
pub(crate) fn session_user(who: &Identity) -> SessionUser {
    match who.user() {
        Identity::ANONYMOUS => SessionUser::Anonymous,
        name => SessionUser::Named(name.to_owned()),
    }
}

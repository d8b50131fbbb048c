//! Applies the ACLs to MQTT clients. The rules are in [`highwater_metadata::acl`].
//!
//! A message is checked when it is written to the client, whichever way it was read. So a change of
//! the ACLs also applies to queued messages, and a stored session has nothing to update.

use std::cell::{Cell, Ref, RefCell};
use std::sync::Arc;

use highwater_broker::Security;
use highwater_metadata::MetadataState;
use highwater_metadata::acl::{Authorizer, Decision, Identity, Operation, ResourceType};
use highwater_metadata::state::RETAINED_TOPIC;
use highwater_protocol_mqtt::topic;
use highwater_types::{SessionKey, TopicId, plant};

use super::MqttContext;
use super::bridges::BRIDGE_ID_PREFIX;
use crate::filter::{group_name, is_replay, topic_filter};

/// The ACLs and topics of one version of the metadata.
pub(crate) struct AclSnapshot {
    version: u64,
    state: Arc<MetadataState>,
    authorizer: Authorizer,
}

/// Checks the clients of one core against its own snapshot, so that a message takes no lock.
pub(crate) struct AclCache {
    ctx: Arc<MqttContext>,
    snapshot: RefCell<Option<AclSnapshot>>,
}

/// A decision, and the resource that it is about.
type Checked<'a> = ((ResourceType, &'a str), Decision<'a>);

impl AclSnapshot {
    pub(crate) fn new(ctx: &MqttContext) -> Self {
        let metadata = ctx.broker.metadata();
        let (version, state) = (metadata.version(), metadata.state());
        let settings = ctx.security.settings();
        Self {
            version,
            authorizer: Authorizer::new(
                Arc::clone(&state),
                settings.allows_unprotected,
                settings.mqtt_acl_mode,
            ),
            state,
        }
    }

    /// Decides on a subscription to the valid `filter`. A shared one also needs its group.
    pub(crate) fn subscribe<'a>(
        &'a self,
        (who, client_id): (&Identity, &str),
        filter: &'a str,
    ) -> Checked<'a> {
        if topic::is_shared(filter) {
            let (kind, group) = (ResourceType::Group, group_name(filter));
            let decision = self.authorizer.share(who, group);
            if !decision.is_allowed() {
                return ((kind, group), decision);
            }
        }
        let names = topic_filter(filter);
        let decision = match self.authorizer.subscribe(who, client_id, names) {
            // It could read the whole log again and again, and no quota counts skipped messages.
            Decision::Partly(_) if is_replay(filter) => Decision::NotAllowed,
            decision => decision,
        };
        ((ResourceType::MqttTopic, names), decision)
    }

    /// Whether `who` may have other rights at another address.
    pub(crate) fn depends_on_host(&self, who: &Identity) -> bool {
        self.authorizer.depends_on_host(who)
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
    pub(crate) fn new(ctx: &Arc<MqttContext>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            snapshot: RefCell::default(),
        }
    }

    fn current(&self) -> Ref<'_, AclSnapshot> {
        let ctx = &self.ctx;
        let version = ctx.broker.metadata().version();
        if (self.snapshot.borrow().as_ref()).is_none_or(|it| it.version != version) {
            self.snapshot.replace(Some(AclSnapshot::new(ctx)));
        }
        Ref::map(self.snapshot.borrow(), |it| {
            it.as_ref().expect("it was just set")
        })
    }

    /// Drops the snapshot. While it exists, the next commit must copy the metadata.
    pub(crate) fn release(&self) {
        self.snapshot.take();
    }

    /// Whether `who` may connect with `client_id`, as it is in the CONNECT. Logs a denial.
    pub(crate) fn may_connect(&self, who: &Identity, client_id: &str) -> bool {
        plant!("mqtt-client-id-unchecked" => return true);
        who.is_exempt || {
            let (acls, resource) = (self.current(), (ResourceType::MqttClientId, client_id));
            let decision = acls.authorizer.connect(who, client_id);
            self.ctx
                .security
                .enforce(who, Operation::Write, resource, decision)
        }
    }

    /// Whether a client may publish to the topic `name`. Logs a denial.
    #[inline]
    pub(crate) fn may_publish(&self, client: (&Identity, &str), name: &str) -> bool {
        client.0.is_exempt || {
            let acls = self.current();
            may_publish((&self.ctx.security, &acls.authorizer), client, name)
        }
    }

    /// Whether a client may have a subscription to the valid `filter`. Logs a denial.
    pub(crate) fn may_subscribe(&self, client: (&Identity, &str), filter: &str) -> bool {
        client.0.is_exempt || {
            let acls = self.current();
            let (resource, decision) = acls.subscribe(client, filter);
            let security = &self.ctx.security;
            security.enforce(client.0, Operation::Read, resource, decision)
        }
    }

    /// Whether a client may get a message with the topic `name`, which was read from `source`.
    /// Logs only the first denial of a connection: a filter may match denied names for good.
    #[inline]
    pub(crate) fn may_receive(
        &self,
        (client, has_logged): ((&Identity, &str), &Cell<bool>),
        name: &str,
        source: TopicId,
    ) -> bool {
        plant!("mqtt-delivery-unchecked" => return true);
        if client.0.is_exempt {
            return true;
        }
        let acls = self.current();
        let decision = acls.deliver(client, name, source);
        if !decision.is_allowed() && !has_logged.replace(true) {
            let (security, resource) = (&self.ctx.security, (ResourceType::MqttTopic, name));
            security.enforce(client.0, Operation::Read, resource, decision);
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

/// The time before which `who` gets no past messages, which were those of a deleted user with its name.
pub(crate) fn history_start_ms(security: &Security, who: &Identity) -> Option<i64> {
    security
        .users()
        .recreated_ms(who.user())
        .filter(|_| !who.is_exempt)
}

/// The key of the session that `user` has with `client_id`.
pub(crate) fn session_key(client_id: Arc<str>, user: &str) -> SessionKey {
    // A bridge keeps its session when its local.user changes. No client can have its client id.
    let has_user = !client_id.starts_with(BRIDGE_ID_PREFIX);
    plant!("mqtt-session-owner-ignored" => let has_user = false);
    SessionKey::new(client_id, if has_user { user } else { Identity::ANONYMOUS })
}

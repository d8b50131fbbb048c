//! The metadata that a member's request carries to the group coordinator.

use std::sync::Arc;

use highwater_broker::Broker;
use highwater_coordinator::groups::{GroupSettings, Metadata, MetadataHandle, ShareSettings};
use highwater_metadata::MetadataState;
use highwater_metadata::acl::{Authorizer, Identity, Operation, ResourceType};
use highwater_metadata::settings::BrokerSettings;
use highwater_types::TopicId;

use crate::authorization::Access;

struct Snapshot {
    version: u64,
    state: Arc<MetadataState>,
    settings: Arc<BrokerSettings>,
    /// `None` if ACLs do not apply to the client.
    client: Option<(Identity, Authorizer)>,
}

/// The current metadata, for the client that has `access`. Do not hold it across an await: a
/// concurrent metadata commit would have to copy the state.
pub(crate) fn metadata_handle(broker: &Broker, access: Access<'_>) -> MetadataHandle {
    // Read first: a version that is newer than the state would hide a change from the group.
    let version = broker.metadata().version();
    let client = || (access.identity.clone(), access.security.authorizer());
    Arc::new(Snapshot {
        version,
        state: broker.metadata().state(),
        settings: broker.settings(),
        client: (!access.is_exempt()).then(client),
    })
}

impl Metadata for Snapshot {
    fn version(&self) -> u64 {
        self.version
    }

    fn topic(&self, name: &str) -> Option<(TopicId, u32)> {
        let topic = self.state.topic(name)?;
        let count = u32::try_from(topic.partitions.len()).expect("the limits keep it small");
        Some((topic.id, count))
    }

    fn for_each_topic(&self, visit: &mut dyn FnMut(&str)) {
        self.state.topics().for_each(|topic| visit(&topic.name));
    }

    fn may_describe(&self, name: &str) -> bool {
        self.client.as_ref().is_none_or(|(who, authorizer)| {
            let decision =
                authorizer.authorize(who, Operation::Describe, ResourceType::Topic, name);
            decision.is_allowed()
        })
    }

    fn share_settings(&self, group: &str) -> ShareSettings {
        let overrides = self.state.group_configs(group);
        let settings = self.settings.share_groups.of_group(overrides);
        ShareSettings {
            session_timeout_ms: settings.session_timeout_ms,
            heartbeat_interval_ms: settings.heartbeat_interval_ms,
            assignment_interval_ms: settings.assignment_interval_ms,
        }
    }

    fn group_settings(&self, group: &str) -> GroupSettings {
        let overrides = self.state.group_configs(group);
        let settings = self.settings.consumer_groups.of_group(overrides);
        GroupSettings {
            session_timeout_ms: Some(settings.session_timeout_ms),
            heartbeat_interval_ms: Some(settings.heartbeat_interval_ms),
        }
    }
}

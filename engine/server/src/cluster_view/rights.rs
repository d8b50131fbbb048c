//! What the ACLs let one user see.

use highwater_metadata::acl::{Authorizer, CLUSTER_NAME, Identity, Operation, ResourceType};
use highwater_metadata::{MetadataState, Topic};

use crate::peer::GroupReport;

/// The rights of one user by one snapshot of the ACLs. As in Kafka's listings, nothing is logged
/// about what is omitted.
pub(super) struct Rights<'a> {
    pub who: &'a Identity,
    pub authorizer: Authorizer,
}

impl Rights<'_> {
    pub fn describes_cluster(&self) -> bool {
        self.allows(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME)
    }

    pub fn describes_group(&self, id: &str) -> bool {
        self.allows(Operation::Describe, ResourceType::Group, id)
    }

    pub fn describes_group_configs(&self, id: &str) -> bool {
        self.allows(Operation::DescribeConfigs, ResourceType::Group, id)
    }

    pub fn on_topic(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceType::Topic, name)
    }

    /// The topics that the user may describe, ordered by name.
    pub fn visible_topics<'a>(&self, state: &'a MetadataState) -> Vec<&'a Topic> {
        let topics = state.topics().map(|topic| &**topic);
        let visible = topics.filter(|topic| self.on_topic(Operation::Describe, &topic.name));
        visible.collect()
    }

    /// Removes the offsets that OffsetFetch would not return. Returns whether the user may describe
    /// the group.
    pub fn restrict(&self, state: &MetadataState, group: &mut GroupReport) -> bool {
        if !self.describes_group(&group.id) {
            return false;
        }
        group.offsets.retain(|(id, _)| {
            let topic = state.topic_by_id(*id);
            topic.is_some_and(|topic| self.on_topic(Operation::Describe, &topic.name))
        });
        true
    }

    pub fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let decision = self.authorizer.authorize(self.who, operation, kind, name);
        decision.is_allowed()
    }
}

//! Selects ACLs to describe or delete. Kafka: `AclBindingFilter`.

use super::{Acl, Operation, PatternType, Permission, ResourceType};

/// How a filter compares its resource name with that of an ACL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// The names are equal.
    #[default]
    Any,
    /// The ACL applies to the resource of that name.
    Match,
    /// The names are equal, and the ACL has this pattern type.
    Only(PatternType),
}

/// A condition on ACLs. `None` matches every value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// `None` does not match [`ResourceType::OWN`], on which Kafka's clients would fail.
    pub resource_type: Option<ResourceType>,
    /// The resource name.
    pub name: Option<String>,
    /// How `name` is compared.
    pub pattern: PatternFilter,
    /// The principal.
    pub principal: Option<String>,
    /// The host.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<Operation>,
    /// The permission.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Whether `acl` is selected.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        let is_kafka = !ResourceType::OWN.contains(&acl.resource_type);
        let has_name = |name: &String| match self.pattern {
            PatternFilter::Match if is_kafka => acl.matches_name(name),
            _ => acl.name == *name,
        };
        self.resource_type
            .map_or(is_kafka, |resource_type| resource_type == acl.resource_type)
            && !matches!(self.pattern, PatternFilter::Only(it) if it != acl.pattern)
            && self.name.as_ref().is_none_or(has_name)
            && self
                .principal
                .as_ref()
                .is_none_or(|principal| *principal == acl.principal)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && self
                .operation
                .is_none_or(|operation| operation == acl.operation)
            && self
                .permission
                .is_none_or(|permission| permission == acl.permission)
    }
}

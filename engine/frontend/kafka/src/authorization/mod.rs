//! What a client may do. Kafka: `AuthHelper`.
//!
//! [`denial`] checks the right in an API's definition before a request is forwarded or handled. Where a
//! request names several resources that are decided one by one, the handler asks [`Access`].
//! A forwarded request passes both again on the broker that executes it.

mod allowed;

use highwater_broker::{Broker, Security};
use highwater_metadata::acl::{CLUSTER_NAME, Identity, Operation, ResourceType};
use highwater_metadata::state::BudgetAccess;
use highwater_protocol_kafka::message::Request;

use crate::api;
use crate::context::Context;
use crate::dispatch::{Reply, encoded};
use crate::error_code::ResponseError;
use crate::handlers::produce;
use crate::handlers::topics::ApiError;
pub(crate) use allowed::AllowedCache;

/// The authorized-operations field if the client did not request it.
pub(crate) const OPERATIONS_OMITTED: i32 = i32::MIN;

/// Returns the response to `request` if the client lacks a right that the whole request needs.
pub(crate) fn denial(broker: &Broker, context: &Context<'_>, request: &Request) -> Option<Reply> {
    if context.access.is_exempt() {
        return None;
    }
    let error = api::of(request).authorize(context).err()?;
    if let Request::Produce(body) = request {
        // With acks=0 there is no response.
        return Some(produce::reject_all(broker, context, body, (error, DENIED)));
    }
    let response = api::of(request).failed(explained(error), context.version());
    Some(encoded(broker, context.header, &*response))
}

/// The rights of one client, by the current ACLs.
#[derive(Clone, Copy)]
pub(crate) struct Access<'a> {
    pub(crate) identity: &'a Identity,
    pub(crate) security: &'a Security,
    pub(crate) allowed: &'a AllowedCache,
}

impl Access<'_> {
    /// Whether the client may do everything.
    pub(crate) fn is_exempt(self) -> bool {
        self.identity.is_exempt
    }

    pub(crate) fn topic(self, operation: Operation, name: &str) -> Result<(), ResponseError> {
        self.check(operation, ResourceType::Topic, name)
    }

    pub(crate) fn group(self, operation: Operation, id: &str) -> Result<(), ResponseError> {
        self.check(operation, ResourceType::Group, id)
    }

    pub(crate) fn transaction(self, operation: Operation, id: &str) -> Result<(), ResponseError> {
        self.check(operation, ResourceType::TransactionalId, id)
    }

    pub(crate) fn cluster(self, operation: Operation) -> Result<(), ResponseError> {
        self.check(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Decides without logging a denial: for listings, and for a right that is an alternative.
    pub(crate) fn allows(self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        self.is_exempt() || {
            let authorizer = self.security.authorizer();
            let decision = authorizer.authorize(self.identity, operation, kind, name);
            decision.is_allowed()
        }
    }

    /// [`Access::allows`] for the cluster.
    pub(crate) fn allows_on_cluster(self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the client may add partitions to the retention budget.
    pub(crate) fn budget(self) -> BudgetAccess {
        if self.allows_on_cluster(Operation::AlterConfigs) {
            BudgetAccess::Allowed
        } else {
            BudgetAccess::Denied
        }
    }

    /// False if the client may publish to no MQTT topic.
    pub(crate) fn could_publish(self) -> bool {
        self.is_exempt() || self.security.authorizer().could_publish(self.identity)
    }

    /// Whether a listing may show the resource.
    pub(crate) fn sees(self, kind: ResourceType, name: &str) -> bool {
        self.allows(Operation::Describe, kind, name)
    }

    /// Checks `operation` on a topic, unless it is allowed on the whole cluster.
    pub(crate) fn cluster_or_topic(
        self,
        operation: Operation,
        name: &str,
    ) -> Result<(), ResponseError> {
        if self.allows_on_cluster(operation) {
            Ok(())
        } else {
            self.topic(operation, name)
        }
    }

    /// The allowed operations on a topic. Bit `n` stands for the code `n`. Source: KIP-430.
    pub(crate) fn topic_operations(self, name: &str) -> i32 {
        use Operation::*;
        let all = [
            Read,
            Write,
            Create,
            Delete,
            Alter,
            Describe,
            DescribeConfigs,
            AlterConfigs,
        ];
        self.operations(&all, ResourceType::Topic, name)
    }

    /// As [`Access::topic_operations`], for a group.
    pub(crate) fn group_operations(self, id: &str) -> i32 {
        use Operation::*;
        let all = [Read, Delete, Describe, DescribeConfigs, AlterConfigs];
        self.operations(&all, ResourceType::Group, id)
    }

    /// As [`Access::topic_operations`], for the cluster; none if the client may not describe it.
    pub(crate) fn cluster_operations(self) -> i32 {
        use Operation::*;
        let all = [
            Create,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
        ];
        if self.allows_on_cluster(Describe) {
            self.operations(&all, ResourceType::Cluster, CLUSTER_NAME)
        } else {
            0
        }
    }

    fn operations(self, all: &[Operation], kind: ResourceType, name: &str) -> i32 {
        let allowed = all.iter().filter(|it| self.allows(**it, kind, name));
        allowed.map(|it| 1 << *it as i32).sum()
    }

    /// Decides, and logs a denial.
    #[inline]
    fn check(
        self,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Result<(), ResponseError> {
        if self.is_exempt() {
            return Ok(());
        }
        let (who, version, action) = (
            self.identity,
            self.security.version(),
            (operation, kind, name),
        );
        if self.allowed.contains(version, who, action) {
            return Ok(());
        }
        let authorizer = self.security.authorizer();
        let decision = authorizer.authorize(who, operation, kind, name);
        if self
            .security
            .enforce(who, operation, (kind, name), decision)
        {
            self.allowed.insert(version, who, action);
            return Ok(());
        }
        match kind {
            ResourceType::Topic => Err(ResponseError::TopicAuthorizationFailed),
            ResourceType::Group => Err(ResponseError::GroupAuthorizationFailed),
            ResourceType::TransactionalId => Err(ResponseError::TransactionalIdAuthorizationFailed),
            _ => Err(ResponseError::ClusterAuthorizationFailed),
        }
    }
}

/// The message for any denial.
pub(crate) const DENIED: &str = "Authorization failed; the broker's log names the missing right.";

/// Adds the message to the error of a denial.
pub(crate) fn explained(error: ResponseError) -> ApiError {
    (error, DENIED.to_owned())
}

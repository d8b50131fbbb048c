//! Authorizes the partitions of a Fetch request.

use std::sync::Arc;

use highwater_broker::{Broker, Catalog};
use highwater_metadata::acl::Operation;
use highwater_protocol_kafka::message::messages::FetchRequest;

use crate::authorization::Access;
use crate::error_code::ResponseError;
use crate::fetch_session::{FetchParams, Key};

/// Whether the client claims to be a replica.
pub(super) fn is_follower(request: &FetchRequest) -> bool {
    request.replica_id.0 >= 0 || request.replica_state.replica_id.0 >= 0
}

/// Whether the partitions of `request` need [`ReadAccess::check`].
pub(super) fn is_checked(access: Access<'_>, request: &FetchRequest) -> bool {
    !(access.is_exempt()
        || is_follower(request) && access.allows_on_cluster(Operation::ClusterAction))
}

/// Whether the client may read at least one of the `asked` partitions.
pub(super) fn may_read_any(
    broker: &Broker,
    access: Access<'_>,
    asked: &[(Key, FetchParams)],
) -> bool {
    access.is_exempt() || {
        let mut reader = ReadAccess::new(broker, access);
        asked
            .iter()
            .any(|(key, _)| reader.check(key, false).is_ok())
    }
}

/// Decides once for consecutive partitions of one topic.
pub(super) struct ReadAccess<'a> {
    access: Access<'a>,
    catalog: Arc<Catalog>,
    last: Option<(Arc<str>, Result<(), ResponseError>)>,
}

impl<'a> ReadAccess<'a> {
    pub(super) fn new(broker: &Broker, access: Access<'a>) -> Self {
        Self {
            access,
            catalog: broker.catalog(),
            last: None,
        }
    }

    /// Checks READ on the topic of `key`. `is_follower` is a client that claims to be a replica
    /// without CLUSTER_ACTION.
    pub(super) fn check(&mut self, key: &Key, is_follower: bool) -> Result<(), ResponseError> {
        if is_follower {
            return Err(ResponseError::TopicAuthorizationFailed);
        }
        let name = match &key.name {
            None => {
                &self
                    .catalog
                    .with_id(key.id)
                    .ok_or(ResponseError::UnknownTopicId)?
                    .name
            }
            Some(name) => name,
        };
        match &self.last {
            Some((last, result)) if last == name => *result,
            _ => {
                let result = self.access.topic(Operation::Read, name);
                self.last = Some((Arc::clone(name), result));
                result
            }
        }
    }
}

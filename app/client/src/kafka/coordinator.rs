//! Finds the coordinator of a group or of a transactional id, and sends requests to it.

use highwater_kafka_client::broker_address;
use highwater_protocol_kafka::message::protocol::{Request, StrBytes};
use kafka_protocol::messages::FindCoordinatorRequest;

use super::{Client, ClientError, Right};

/// Later versions batch several keys.
pub(super) const FIND_COORDINATOR_MAX: i16 = 3;

/// The key of a FindCoordinator request.
#[derive(Clone, Copy, Debug)]
pub(super) enum CoordinatorKey<'a> {
    /// A group id.
    Group(&'a str),
    /// A transactional id.
    Transaction(&'a str),
}

/// A group coordinator or a transaction coordinator.
pub(super) struct Coordinator {
    /// What the broker coordinates, as described in error messages.
    pub(super) subject: String,
    pub(super) broker: i32,
    pub(super) addr: String,
}

impl Client {
    pub(super) fn coordinator(
        &mut self,
        key: CoordinatorKey<'_>,
    ) -> Result<Coordinator, ClientError> {
        let right = match key {
            CoordinatorKey::Group(name) => Right::Group("describe", name),
            CoordinatorKey::Transaction(id) => Right::Transaction("describe", id),
        };
        let (key_type, key, subject) = match key {
            CoordinatorKey::Group(name) => (0, name, format!("group {name:?}")),
            CoordinatorKey::Transaction(id) => (1, id, format!("transactional id {id:?}")),
        };
        let request = FindCoordinatorRequest::default()
            .with_key_type(key_type)
            .with_key(StrBytes::from_string(key.to_owned()));
        let response = self.call(&request, FIND_COORDINATOR_MAX)?;
        let message = response.error_message.map(|text| text.to_string());
        let what = format!("find the coordinator of {subject}");
        self.check(right, what, response.error_code, message)?;
        Ok(Coordinator {
            subject,
            broker: *response.node_id,
            addr: broker_address(&response.host, response.port),
        })
    }

    /// Sends `request` to `coordinator`. In a multi-broker cluster, a connection failure becomes
    /// [`ClientError::CoordinatorUnreachable`].
    pub(super) fn call_coordinator<Q: Request + 'static>(
        &mut self,
        coordinator: &Coordinator,
        request: &Q,
        version_max: i16,
    ) -> Result<Q::Response, ClientError> {
        let response = self.call_at(&coordinator.addr, request, version_max);
        let Err(ClientError::Connect { addr, why }) = response else {
            return response;
        };
        // With a single broker, no other coordinator can take over.
        let has_others = self
            .cluster()
            .is_ok_and(|cluster| cluster.brokers.len() > 1);
        if !has_others {
            return Err(ClientError::Connect { addr, why });
        }
        Err(ClientError::CoordinatorUnreachable {
            subject: coordinator.subject.clone(),
            broker: coordinator.broker,
            addr,
            why,
        })
    }
}

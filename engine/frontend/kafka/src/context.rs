//! The request context passed to handlers: the client's address and the request header.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{Broker, QuotaClient, StateQuota};
use highwater_protocol_kafka::message::RequestHeader;
use highwater_runtime::Runtime;
use highwater_types::{LinkDefinition, Principal};

use crate::KafkaFrontend;
use crate::authorization::Access;
use crate::client::{Client, ClientSoftware};
use crate::connection_memory::ConnectionMemory;
use crate::error_code::ResponseError;
use crate::metrics::CoreCounters;
use crate::share::ConnectionSessions;
use crate::throttles::Throttles;
use crate::unsupported::{Feature, UnsupportedLog};

/// The connection and the header of one request.
pub(crate) struct Context<'a> {
    /// The client's address.
    pub(crate) peer: SocketAddr,
    /// The name of the listener that the client is connected to.
    pub(crate) listener: &'a Arc<str>,
    /// Who the client is, and what it may do.
    pub(crate) access: Access<'a>,
    /// See [`crate::client::Caller::login_end`].
    pub(crate) login_end: Option<Duration>,
    /// The request's header.
    pub(crate) header: &'a RequestHeader,
    /// The client library; unknown for a request that another node forwarded.
    pub(crate) software: &'a ClientSoftware,
    /// The quota state of the client's connection.
    pub(crate) throttles: &'a Throttles,
    /// The memory of the client's connection.
    pub(crate) memory: &'a ConnectionMemory,
    /// The share sessions that the client's connection has opened.
    pub(crate) share_sessions: &'a ConnectionSessions,
    /// The counters of the connection's core.
    pub(crate) counters: &'a CoreCounters,
    /// The front end's log of missing features.
    pub(crate) unsupported: &'a UnsupportedLog,
}

impl Context<'_> {
    /// The request's version.
    pub(crate) fn version(&self) -> i16 {
        self.header.version
    }

    /// The client id; empty when the client sends none.
    pub(crate) fn client_id(&self) -> &str {
        self.header.client_id.as_deref().unwrap_or_default()
    }

    /// Whether the client says that it is a link.
    #[inline]
    pub(crate) fn is_link(&self) -> bool {
        LinkDefinition::is_client_id(self.client_id())
    }

    /// Whether the client is a link whose user may publish some MQTT messages, and `topic` stores such. The
    /// right to write is then decided for each record.
    pub(crate) fn pushes_messages_to(&self, broker: &Broker, topic: &str) -> bool {
        self.is_link() && self.access.could_publish() && {
            let state = broker.metadata().state();
            (state.topic(topic)).is_some_and(|it| state.mapping().is_target(it.id, topic))
        }
    }

    /// Who is charged for the resources of the request.
    pub(crate) fn principal(&self) -> &Principal {
        self.access.identity.owner()
    }

    /// The names by which quotas apply to the request.
    pub(crate) fn quota_client(&self) -> QuotaClient<'_> {
        QuotaClient {
            user: self.access.identity.user(),
            client_id: self.client_id(),
        }
    }

    /// The quota for the state that the request stores.
    pub(crate) fn state_quota<'a>(&'a self, frontend: &'a KafkaFrontend) -> StateQuota<'a> {
        StateQuota::new(&frontend.quotas, self.quota_client())
    }

    /// Returns a retriable error if [`Throttles::await_state_quota`] has timed out for the request.
    pub(crate) fn check_state_quota(&self, frontend: &KafkaFrontend) -> Result<(), ResponseError> {
        if self.throttles.is_over_state_quota.get() && !frontend.quotas.is_empty() {
            return Err(ResponseError::CoordinatorLoadInProgress);
        }
        Ok(())
    }

    /// The client's host as Kafka shows it in group descriptions.
    pub(crate) fn client_host(&self) -> String {
        format!("/{}", self.peer.ip())
    }

    /// The sender of the request, for log events.
    pub(crate) fn client(&self) -> Client<'_> {
        Client {
            address: self.peer,
            id: self.client_id(),
            software: self.software,
        }
    }

    /// Logs that the request, or a part of it, is rejected because `feature` is missing.
    pub(crate) fn log_unsupported(
        &self,
        runtime: &Runtime,
        feature: Feature,
        why: impl fmt::Display,
    ) {
        let message = format_args!("rejected {:?}: {why}", self.header.key);
        self.unsupported
            .log(runtime, self.client(), feature, message);
    }
}

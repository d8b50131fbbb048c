//! The request context passed to handlers: the client's address and the request header.

use std::net::SocketAddr;

use highwater_protocol_kafka::message::RequestHeader;

/// The connection and the header of one request.
#[derive(Debug)]
pub(crate) struct Context<'a> {
    /// The client's address.
    pub(crate) peer: SocketAddr,
    /// The request's header.
    pub(crate) header: &'a RequestHeader,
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

    /// The client's host as Kafka shows it in group descriptions.
    pub(crate) fn client_host(&self) -> String {
        format!("/{}", self.peer.ip())
    }
}

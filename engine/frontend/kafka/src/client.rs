//! Who sends the requests of a connection, and how log events identify that client.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_metadata::acl::Identity;
use highwater_protocol_kafka::message::RequestHeader;
use highwater_protocol_kafka::message::messages::ApiVersionsRequest;

use crate::authorization::AllowedCache;
use crate::connection_memory::ConnectionMemory;
use crate::handlers::versions::is_valid_software_name;
use crate::metrics::CoreCounters;
use crate::share::ConnectionSessions;
use crate::throttles::Throttles;

/// Maximum length in bytes of a logged client id, software name or software version.
const NAME_BYTES_MAX: usize = 128;
/// Maximum length in bytes of a client id in the registry of connections.
const LISTED_ID_BYTES_MAX: usize = 256;

/// The client of a connection, or of a forwarded request.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) peer: SocketAddr,
    /// The name of the listener that the client is connected to.
    pub(crate) listener: Arc<str>,
    pub(crate) identity: Identity,
    pub(crate) allowed: AllowedCache,
    /// The monotonic time from which only a new login is accepted; `None` for never.
    pub(crate) login_end: Option<Duration>,
    /// Unknown for a forwarded request.
    pub(crate) software: ClientSoftware,
    pub(crate) throttles: Rc<Throttles>,
    pub(crate) memory: ConnectionMemory,
    pub(crate) share_sessions: ConnectionSessions,
    pub(crate) counters: Arc<CoreCounters>,
}

/// The sender of a request, for log events.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client<'a> {
    pub(crate) address: SocketAddr,
    /// Arbitrary text; empty if the client sent none.
    pub(crate) id: &'a str,
    pub(crate) software: &'a ClientSoftware,
}

impl<'a> Client<'a> {
    /// The client id, truncated for logging.
    pub(crate) fn short_id(&self) -> &'a str {
        truncated(self.id, NAME_BYTES_MAX)
    }
}

/// The client library of a connection, as reported in ApiVersions v3 and later. Source: KIP-511.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientSoftware(Option<Box<str>>);

impl ClientSoftware {
    /// Remembers the name and version in `request`, if they are present and valid.
    pub(crate) fn update(&mut self, request: &ApiVersionsRequest) {
        let name: &str = &request.client_software_name;
        let version: &str = &request.client_software_version;
        if is_valid_software_name(name) && is_valid_software_name(version) {
            let [name, version] = [name, version].map(|text| truncated(text, NAME_BYTES_MAX));
            self.0 = Some(format!("{name}/{version}").into());
        }
    }

    /// Returns `name/version`, or `unknown`.
    pub(crate) fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or("unknown")
    }
}

/// Returns the longest prefix of `text` that has at most `bytes_max` bytes.
pub(crate) fn truncated(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

/// The client id of the request `frame`, as `highwater client` shows it.
pub(crate) fn listed_client_id(frame: &Bytes) -> Arc<str> {
    let id = RequestHeader::peek_client_id(frame).unwrap_or_default();
    truncated(&id, LISTED_ID_BYTES_MAX).into()
}

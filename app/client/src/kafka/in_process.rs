//! A client inside a broker's process, which passes its requests to a function instead of a socket.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_kafka::message::protocol::{Decodable, HeaderVersion, Request};
use highwater_protocol_peer::{Request as AdminRequest, Response as AdminResponse};
use kafka_protocol::messages::ResponseHeader;

use super::connection::encode_request;
use super::{Client, ClientError};
use crate::login::Login;

/// The address for the requests that any broker can handle.
pub(super) const LOCAL_ADDRESS: &str = "this broker";

/// How long a request is retried. The reason must reach a browser before that times out.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// The size of a length prefix.
const LEN_BYTES: usize = 4;

/// The transport of [`Client::in_process`].
pub(super) struct InProcess {
    pub(super) user: String,
    exchange: Box<dyn Fn(&str, Bytes) -> Option<Bytes> + Send + Sync>,
}

impl Client {
    /// Creates a client for the administrative requests of `user`. It cannot produce or join a group.
    ///
    /// `exchange` takes a broker's address and a request without its length prefix. It returns the
    /// response with its length prefix, or `None` if there is none.
    pub fn in_process(
        user: String,
        exchange: impl Fn(&str, Bytes) -> Option<Bytes> + Send + Sync + 'static,
    ) -> Self {
        let exchange = Box::new(exchange);
        Self {
            bootstrap: Vec::new(),
            login: Login::default(),
            in_process: Some(Arc::new(InProcess { user, exchange })),
            discovered: Vec::new(),
            connections: BTreeMap::new(),
            has_reported_throttle: false,
        }
    }
}

impl InProcess {
    /// The broker is of the same release, so no version is negotiated.
    pub(super) fn call<Q: Request + 'static>(
        &self,
        addr: &str,
        request: &Q,
        version_max: i16,
    ) -> Result<Q::Response, ClientError> {
        let version = version_max.min(Q::VERSIONS.max);
        let frame = encode_request(request, version, 0).map_err(|why| malformed(addr, why))?;
        let mut body = self.send(addr, &frame, Q::Response::header_version(version))?;
        Q::Response::decode(&mut body, version).map_err(|why| malformed(addr, why))
    }

    pub(super) fn call_admin<R: AdminRequest>(
        &self,
        addr: &str,
        request: &R,
    ) -> Result<AdminResponse<R>, ClientError> {
        let frame = highwater_protocol_admin::encode_request(request, 0).concat();
        let body = self.send(addr, &frame.into(), 0)?;
        highwater_protocol_admin::decode_response::<R>(body).map_err(|why| malformed(addr, why))
    }

    /// Returns the body of the response.
    fn send(&self, addr: &str, frame: &Bytes, header_version: i16) -> Result<Bytes, ClientError> {
        let response = (self.exchange)(addr, frame.slice(LEN_BYTES..));
        let response =
            response
                .filter(|it| it.len() >= LEN_BYTES)
                .ok_or_else(|| ClientError::Connect {
                    addr: addr.to_owned(),
                    why: "no response".to_owned(),
                })?;
        let mut body = response.slice(LEN_BYTES..);
        ResponseHeader::decode(&mut body, header_version).map_err(|why| malformed(addr, why))?;
        Ok(body)
    }
}

fn malformed(addr: &str, why: impl Display) -> ClientError {
    ClientError::Malformed {
        addr: addr.to_owned(),
        why: why.to_string(),
    }
}

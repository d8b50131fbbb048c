//! Handles the Kafka and admin requests with which the HTTP API administers the cluster.
//!
//! Their client has no Kafka connection. Its listener name is `http:NAME`, which no Kafka listener
//! can have. On that listener the address of every broker is `broker-ID:0`, so the requests do not
//! depend on how, or whether, Kafka listeners are advertised.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_broker::access::{RESPONSE_TIMEOUT, Router};
use highwater_metadata::acl::Identity;
use highwater_metadata::settings::{Interface, Protocol};
use highwater_runtime::task::LocalBoxFuture;
use highwater_types::BrokerId;

use super::controller::forward_call;
use super::produce::await_reply;
use crate::KafkaFrontend;
use crate::dispatch::{Reply, dispatch};
use crate::metrics::CoreCounters;

const LISTENER_PREFIX: &str = "http:";

impl KafkaFrontend {
    /// Handles `frame`, a request without its length prefix, as if `who` had sent it to `address`.
    /// An address that is not from an earlier response stands for this broker.
    ///
    /// Returns the response with its length prefix, or `None` if the outcome is unknown.
    pub fn handle_for_http<'a>(
        self: &'a Arc<Self>,
        router: &'a Router,
        who: &'a Identity,
        address: &'a str,
        frame: Bytes,
    ) -> LocalBoxFuture<'a, Option<Bytes>> {
        Box::pin(async move {
            let name = who.interface.as_ref().map_or("", |it| &it.listener);
            let listener = format!("{LISTENER_PREFIX}{name}");
            let call = forward_call(SocketAddr::new(who.host, 0), &listener, who, frame);
            let mut caller = self.forwarded_caller(&call)?;
            match broker_at(address).filter(|id| *id != self.broker.metadata().broker()) {
                Some(id) => {
                    let response = router.call(id, call, RESPONSE_TIMEOUT).await.ok()?.ok()?;
                    (!response.is_empty()).then_some(response)
                }
                None => {
                    let reply = dispatch(self, &mut caller, call.frame).await;
                    whole_frame(reply, &caller.counters).await
                }
            }
        })
    }
}

/// Like [`await_reply`], and also collects a streamed Fetch response.
async fn whole_frame(mut reply: Reply, counters: &CoreCounters) -> Option<Bytes> {
    while let Reply::Later(later) = reply {
        reply = later.await;
    }
    let Reply::Streamed(mut stream, _) = reply else {
        return await_reply(reply).await;
    };
    let mut parts = Vec::new();
    while let Some(window) = stream.next(counters).await {
        parts.extend(window);
    }
    Some(super::controller::joined(&parts))
}

/// Whether `listener` stands for an HTTP listener.
pub(crate) fn is_http(listener: &str) -> bool {
    listener.starts_with(LISTENER_PREFIX)
}

/// The host and port at which a client of `listener` reaches the broker `id`.
pub(crate) fn endpoint(broker: &Broker, id: BrokerId, listener: &str) -> Option<(String, u16)> {
    if is_http(listener) {
        return Some((format!("broker-{}", id.0), 0));
    }
    broker.endpoint(id, listener)
}

/// The interface that the audit log names for a client of `listener`.
pub(super) fn interface(listener: &str) -> Interface {
    let (protocol, name) = match listener.strip_prefix(LISTENER_PREFIX) {
        Some(name) => (Protocol::Http, name),
        None => (Protocol::Kafka, listener),
    };
    Interface {
        protocol,
        listener: name.into(),
    }
}

fn broker_at(address: &str) -> Option<BrokerId> {
    let id = address.strip_prefix("broker-")?.strip_suffix(":0")?;
    id.parse().ok().map(BrokerId)
}

//! The entry point for the administrative requests of the HTTP API.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::access::Router;
use highwater_frontend_kafka::KafkaFrontend;
use highwater_metadata::acl::Identity;
use highwater_protocol_admin::{decode_response, encode_request};
use highwater_protocol_peer::{PEER_LEN_BYTES, Request, Response};
use highwater_types::BrokerId;

use crate::Server;

/// Passes requests to the Kafka front end. It belongs to the thread that created it.
pub struct AdminRequests {
    kafka: Arc<KafkaFrontend>,
    router: Rc<Router>,
}

impl AdminRequests {
    /// Connections to the other brokers are opened on first use.
    pub fn new(server: &Server) -> Self {
        Self {
            kafka: Arc::clone(&server.kafka),
            router: Router::new(Arc::clone(&server.broker)),
        }
    }

    /// Sends `request` to the broker `to` in the name of `who`. Returns `None` if the outcome is unknown.
    pub async fn call<R: Request>(
        &self,
        who: &Identity,
        to: BrokerId,
        request: &R,
    ) -> Option<Response<R>> {
        let frame = Bytes::from(encode_request(request, 0).concat()).slice(PEER_LEN_BYTES..);
        let response = self
            .handle(who, &format!("broker-{}:0", to.0), frame)
            .await?;
        // The length and the correlation id come first.
        decode_response::<R>(response.slice(response.len().min(PEER_LEN_BYTES + 4)..)).ok()
    }

    /// See [`KafkaFrontend::handle_for_http`].
    pub async fn handle(&self, who: &Identity, address: &str, frame: Bytes) -> Option<Bytes> {
        self.kafka
            .handle_for_http(&self.router, who, address, frame)
            .await
    }
}

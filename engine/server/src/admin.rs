//! The entry point for the administrative requests of the HTTP API.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::access::Router;
use highwater_frontend_kafka::KafkaFrontend;
use highwater_metadata::acl::Identity;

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

    /// See [`KafkaFrontend::handle_for_http`].
    pub async fn handle(&self, who: &Identity, address: &str, frame: Bytes) -> Option<Bytes> {
        self.kafka
            .handle_for_http(&self.router, who, address, frame)
            .await
    }
}

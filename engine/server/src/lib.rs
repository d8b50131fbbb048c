//! A complete broker: the protocol-neutral core with its front ends.
//!
//! The production process and the simulator both run a [`Server`]. This is the only engine crate
//! that knows every front end, so a new client protocol is added here.

use std::sync::Arc;

use highwater_broker::{Broker, BrokerConfig, Frontend, StartError, StartReport};
use highwater_frontend_kafka::KafkaFrontend;
use highwater_runtime::{DiskError, Listener, Runtime};

/// A running broker. Clones share it and may be sent to other cores.
///
/// The core holds its front ends weakly: keep a clone for as long as the broker runs.
#[derive(Clone)]
pub struct Server<R: Runtime> {
    broker: Arc<Broker<R>>,
    kafka: Arc<KafkaFrontend<R>>,
}

impl<R: Runtime> Server<R> {
    /// Opens and recovers the data directory of `runtime`, and joins the cluster. No client is
    /// served yet: bind a listener, then call [`Server::serve`] on every core.
    ///
    /// # Errors
    /// [`StartError`]; the operator must act. The data directory has lost nothing.
    pub async fn start(
        runtime: R,
        config: BrokerConfig,
    ) -> Result<(Self, StartReport), StartError> {
        let startup = Broker::open(runtime, config).await?;
        let broker = Arc::clone(startup.broker());
        let kafka = KafkaFrontend::new(Arc::clone(&broker));
        let report = startup.run(&[kafka.clone() as Arc<dyn Frontend>]).await;
        Ok((Self { broker, kafka }, report))
    }

    /// The protocol-neutral core.
    pub fn broker(&self) -> &Arc<Broker<R>> {
        &self.broker
    }

    /// Serves Kafka clients from `listener` until the broker stops. `runtime` must belong to the
    /// calling core.
    pub async fn serve<L: Listener>(self, runtime: R, listener: L) {
        self.kafka.serve(runtime, listener).await;
    }

    /// Shuts down cleanly: see [`Broker::stop`].
    ///
    /// # Errors
    /// The clean-shutdown marker was not written. Nothing acknowledged is lost; the next startup
    /// runs log recovery.
    pub async fn stop(&self) -> Result<(), DiskError> {
        self.broker.stop().await
    }
}

//! A complete broker: the protocol-neutral core with its front ends.
//!
//! The production process and the simulator both run a [`Server`]. This is the only engine crate
//! that knows every front end, so a new client protocol is added here.

#![forbid(unsafe_code)]

pub mod admin;
pub mod browser;
pub mod cluster_view;
mod commands;
pub mod health;
mod history;
pub mod logins;
pub mod metrics;
pub mod peer;
mod user_requests;

pub use highwater_frontend_kafka::{RequestSpawner, RequestTask};
pub use highwater_frontend_mqtt::{BridgeDialer, Dialed};
pub use highwater_link::{Dialer, Links, TokenError};
pub use user_requests::RegistryHandler;

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use highwater_broker::{
    Broker, BrokerConfig, ClientQuotas, Frontend, Security, ServeSwitched, StartError, StartReport,
};
use highwater_frontend_kafka::KafkaFrontend;
use highwater_frontend_mqtt::{Hub, MqttFrontend, MqttStats};
use highwater_metadata::settings::{self, Protocol};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::task::{Either, select_biased};
use highwater_runtime::{DiskError, Listener, Runtime};

use crate::cluster_view::Reporter;
use crate::history::History;
use crate::metrics::TopicAppends;
use crate::user_requests::UserHandlers;

/// A startup in progress. The entry points of [`Server`] return boxed futures, because an async body
/// is compiled in the crate that polls it.
pub type Starting<'a> = LocalBoxFuture<'a, Result<(Server, StartReport), StartError>>;

/// A running broker. Clones share it and may be sent to other cores.
///
/// The core holds its front ends weakly: keep a clone for as long as the broker runs.
#[derive(Clone)]
pub struct Server {
    broker: Arc<Broker>,
    security: Arc<Security>,
    quotas: Arc<ClientQuotas>,
    kafka: Arc<KafkaFrontend>,
    mqtt: Arc<MqttFrontend>,
    links: Arc<Links>,
    /// Kept alive here: the core refers to it weakly.
    _reporter: Arc<Reporter>,
    health: Arc<health::Monitor>,
    topic_appends: Arc<TopicAppends>,
    user_handlers: Arc<UserHandlers>,
}

impl Server {
    /// Opens and recovers the data directory of `runtime`, and joins the cluster. No client is
    /// served yet: bind the listeners, then call [`Server::serve`] on every core.
    ///
    /// # Errors
    /// [`StartError`]; the operator must act. The data directory has lost nothing.
    pub fn start(runtime: Runtime, config: BrokerConfig) -> Starting<'static> {
        Self::start_with_progress(runtime, config, &|| ())
    }

    /// Like [`Server::start`], and calls `on_registered` when the wait for the quorum is over and
    /// log recovery begins.
    pub fn start_with_progress(
        runtime: Runtime,
        config: BrokerConfig,
        on_registered: &dyn Fn(),
    ) -> Starting<'_> {
        Box::pin(Self::run_startup(runtime, config, on_registered))
    }

    async fn run_startup(
        runtime: Runtime,
        config: BrokerConfig,
        on_registered: &dyn Fn(),
    ) -> Result<(Self, StartReport), StartError> {
        let mut startup = Broker::open(runtime, config).await?;
        let broker = Arc::clone(startup.broker());
        let security = Security::new(&broker);
        let quotas = ClientQuotas::new(broker.runtime(), broker.metadata(), &broker.settings());
        let mqtt = MqttFrontend::new(
            Arc::clone(&broker),
            Arc::clone(&security),
            Arc::clone(&quotas),
        );
        let user_handlers = Arc::new(UserHandlers {
            history: History::new(&broker, &security, &quotas, &mqtt),
            registry: OnceLock::new(),
        });
        let kafka = KafkaFrontend::new(
            Arc::clone(&broker),
            Arc::clone(&security),
            Arc::clone(&quotas),
        );
        kafka.set_user_requests(user_handlers.clone());
        let links = Links::new(&broker);
        mqtt.set_link_connector(Box::new(commands::Connector(Arc::downgrade(&links))));
        let reporter = Reporter::new(&broker, &kafka, &mqtt);
        let health = health::Monitor::new(&broker, &security, &kafka, &mqtt, &links);
        reporter.add_handlers(startup.handlers());
        health.add_handlers(startup.handlers());
        links.add_handlers(startup.handlers());
        startup.schedule(&reporter, Reporter::tick);
        let frontends: [Arc<dyn Frontend>; 2] = [kafka.clone(), mqtt.clone()];
        let report = unless_rejected(&broker, startup.run(&frontends, on_registered)).await?;
        security.follow_authorizer_of_cluster();
        health.await_agreed_clock().await;
        mqtt.recover(report.was_clean).await;
        security.audit().start(&broker);
        security.start_rechecks();
        health.start();
        mqtt.activate_rules().await;
        Ok((
            Self {
                broker,
                security,
                quotas,
                kafka,
                mqtt,
                links,
                _reporter: reporter,
                health,
                topic_appends: Arc::default(),
                user_handlers,
            },
            report,
        ))
    }

    /// The protocol-neutral core.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// Logins and authorization.
    pub fn security(&self) -> &Arc<Security> {
        &self.security
    }

    /// The links to other clusters.
    pub fn links(&self) -> &Arc<Links> {
        &self.links
    }

    /// The MQTT front end's counters.
    pub fn mqtt_stats(&self) -> &MqttStats {
        self.mqtt.stats()
    }

    /// Sets how MQTT bridges connect. Call it before [`Server::serve`].
    pub fn set_bridge_dialer(&self, dialer: Arc<dyn BridgeDialer>) {
        self.mqtt.set_bridge_dialer(dialer);
    }

    /// Sets the names by which web pages may reach the WebSocket listeners. Call it before
    /// [`Server::serve`].
    pub fn set_host_names(&self, names: settings::HostNames) {
        self.mqtt.set_host_names(names);
    }

    /// Moves large Kafka requests to another thread. Call it before [`Server::serve`].
    pub fn set_request_spawner(&self, spawner: RequestSpawner) {
        self.kafka.set_request_spawner(spawner);
    }

    /// Serves the schema registry on the Kafka listeners. Call it before [`Server::serve`].
    pub fn set_registry(&self, handler: RegistryHandler) {
        self.user_handlers.registry.get_or_init(|| handler);
    }

    /// Serves the clients of `listeners` on the calling core until the broker stops.
    /// Call it once per core. Dropping the future only stops accepting.
    ///
    /// # Panics
    /// If one of them is an HTTP listener.
    pub fn serve(
        self,
        listeners: Vec<(Arc<settings::Listener>, Listener)>,
    ) -> LocalBoxFuture<'static, ()> {
        Box::pin(self.accept(listeners))
    }

    async fn accept(self, listeners: Vec<(Arc<settings::Listener>, Listener)>) {
        let runtime = self.broker.runtime();
        let hub = Hub::new(&self.mqtt);
        self.links.start();
        let site_hub = Rc::clone(&hub);
        let serve_site: ServeSwitched = Rc::new(move |site| Rc::clone(&site_hub).serve_site(site));
        let accept =
            |listener: (Arc<settings::Listener>, Listener)| -> LocalBoxFuture<'static, ()> {
                match listener.0.protocol {
                    Protocol::Kafka => {
                        self.kafka
                            .clone()
                            .serve(runtime.clone(), listener, Rc::clone(&serve_site))
                    }
                    Protocol::Mqtt => Rc::clone(&hub).serve(listener),
                    Protocol::MqttWebSocket => Rc::clone(&hub).serve_websocket(listener),
                    Protocol::Http => panic!("the engine does not serve HTTP"),
                }
            };
        let mut loops: Vec<_> = listeners.into_iter().map(accept).collect();
        poll_fn(|context| {
            loops.retain_mut(|it| it.as_mut().poll(context).is_pending());
            if loops.is_empty() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// See [`MqttFrontend::move_clients`]. Kafka clients are served meanwhile.
    pub fn move_mqtt_clients(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.mqtt.move_clients())
    }

    /// Disconnects the MQTT clients, publishes their wills, stops the links and flushes the audit log. The broker
    /// keeps running. Before
    /// stopping a whole cluster, drain every broker: a will needs the others to be committed.
    pub fn drain(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async {
            self.mqtt.drain().await;
            self.links.drain().await;
            self.security.audit().flush().await;
        })
    }

    /// Moves the MQTT clients, drains, then shuts down cleanly: see
    /// [`Broker::stop`].
    ///
    /// # Errors
    /// The clean-shutdown marker was not written. Nothing acknowledged is lost; the next startup
    /// runs log recovery.
    pub fn stop(&self) -> LocalBoxFuture<'_, Result<(), DiskError>> {
        Box::pin(async {
            self.move_mqtt_clients().await;
            self.drain().await;
            self.broker.stop().await
        })
    }
}

/// Awaits `task`, unless `broker` first learns that its cluster has no controller and was recovered
/// without it, or has a level that it does not support.
///
/// # Errors
/// [`StartError::Superseded`] or [`StartError::Level`]. End the process without a clean shutdown:
/// together with other old nodes, a superseded broker could acknowledge records that the recovered
/// cluster never gets.
pub async fn unless_rejected<T>(
    broker: &Broker,
    task: impl Future<Output = T>,
) -> Result<T, StartError> {
    let Some(peers) = broker.peers() else {
        return Ok(task.await);
    };
    let unsupported = broker.metadata().unsupported_level().wait();
    match select_biased(select_biased(peers.superseded(), unsupported), task).await {
        Either::First(Either::First(by)) => Err(StartError::Superseded(by)),
        Either::First(Either::Second(level)) => Err(StartError::Level(level)),
        Either::Second(output) => Ok(output),
    }
}

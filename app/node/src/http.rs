//! The threads that serve HTTP: one for the listeners and the probes, one for the API, and one for
//! scrapes. A fourth runs the schema registry, which the Kafka listeners serve too.
//!
//! The first runs from before log recovery until the end of shutdown. None serves Kafka or MQTT
//! clients, so a busy console delays no producer, and a stuck core does not silence the probes.

use std::rc::Rc;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use highwater_broker::Accepted;
use highwater_http::{Engine, Engines, HttpConfig, HttpServer, Lifecycle, Phase, Stream};
use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{Layers, Protocol};
use highwater_real_runtime::net::ByteStream;
use highwater_real_runtime::runtime::{EventLoop, RealRuntime};
use highwater_registry::Registry;
use highwater_runtime::{ListenerBackend, LogLimiter};
use highwater_server::Server;
use highwater_server::admin::AdminRequests;
use highwater_server::logins::Logins;
use highwater_types::BrokerId;
use tokio::sync::oneshot;

use crate::certificates::Certificates;
use crate::listeners::{Bound, ListenerPlan, Socket};
use crate::metrics::ProcessMetrics;
use crate::{NodeError, start_error};

/// From this number up to `http.max.connections`, the HTTP connections are an eighth of the client
/// connections, which fits into the reserve of file descriptors.
const CONNECTIONS_MIN: u64 = 16;

/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Builds the parts of `server` that handlers call. Runs in the event loop that calls them.
fn engine(
    server: &Server,
    runtime: RealRuntime,
    certificates: Certificates,
    logins: Arc<Logins>,
    registry: Registry,
) -> Engine {
    Engine {
        cluster: server.cluster_view(),
        metrics: Box::new(ProcessMetrics::new(server, runtime, certificates)),
        logins,
        browser: server.browser(),
        admin: AdminRequests::new(server),
        registry,
        limit_monitor: server.broker().limit_monitor().clone(),
    }
}

/// The HTTP listeners of one broker. Dropping it closes them and joins the threads.
#[derive(Default)]
pub(crate) struct Http {
    pub lifecycle: Lifecycle,
    engines: Engines,
    certificates: Certificates,
    threads: Vec<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Http {
    /// Binds the HTTP listeners of `plan`, adds them to `bound`, and serves the probes.
    ///
    /// # Errors
    /// If a listener cannot be bound, or the thread cannot be started.
    pub(crate) async fn start(
        plan: &ListenerPlan,
        settings: &StaticSettings,
        runtime: &RealRuntime,
        bound: &mut Bound,
    ) -> Result<Self, NodeError> {
        let mut http = Self::default();
        if !plan.has_http() {
            return Ok(http);
        }
        http.certificates = plan.certificates.clone();
        let (config, handshake_limit) = config(plan, settings, runtime, bound);
        let (plan, runtime) = (plan.clone(), runtime.clone());
        let (lifecycle, engines) = (http.lifecycle.clone(), http.engines.clone());
        let (sender, result) = oneshot::channel();
        // A socket belongs to the event loop that binds it.
        let listen = async move || {
            let bound = plan.bind(true).await.map(|(sockets, bound)| {
                let server = Rc::new(HttpServer::new(config, lifecycle, engines));
                for socket in sockets {
                    let task = accept(socket, Rc::clone(&server), runtime.clone(), handshake_limit);
                    runtime.spawn("accept-http", task);
                }
                bound
            });
            let _ = sender.send(bound);
        };
        http.spawn("highwater-http", listen)?;
        bound.extend(result.await.expect("the thread runs until it is stopped")?);
        Ok(http)
    }

    /// Serves the registry, the API and the metrics of `server`, and answers the probes from its state.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub(crate) async fn serve(
        &mut self,
        server: &Server,
        runtime: &RealRuntime,
    ) -> Result<(), NodeError> {
        let has_listeners = !self.threads.is_empty();
        let (own, (sender, started)) = (server.clone(), oneshot::channel());
        self.spawn("highwater-schemas", async move || {
            drop(sender.send(Registry::start(&own)))
        })?;
        let registry = started.await.expect("the thread runs until it is stopped");
        if !has_listeners {
            return Ok(());
        }
        let Engines { api, scrapes } = self.engines.clone();
        let logins = server.logins();
        for (name, handle) in [("highwater-api", api), ("highwater-scrape", scrapes)] {
            let (own, certificates) = (server.clone(), self.certificates.clone());
            let (logins, runtime, registry) =
                (Arc::clone(&logins), runtime.clone(), registry.clone());
            let (sender, attached) = oneshot::channel();
            self.spawn(name, async move || {
                handle.attach(engine(&own, runtime, certificates, logins, registry));
                let _ = sender.send(());
            })?;
            attached.await.expect("the thread runs until it is stopped");
        }
        self.lifecycle
            .enter(Phase::Serving(Arc::new(server.clone())));
        Ok(())
    }

    /// Starts a thread that runs `setup`, and then the tasks that it has spawned.
    fn spawn(
        &mut self,
        name: &str,
        setup: impl AsyncFnOnce() + Send + 'static,
    ) -> Result<(), NodeError> {
        let event_loop =
            EventLoop::new().map_err(|error| start_error::event_loop_failed(&error))?;
        let (stop, stopped) = oneshot::channel();
        let main = move || {
            event_loop.run(async {
                setup().await;
                let _ = stopped.await;
            });
        };
        let thread = thread::Builder::new().name(name.to_owned()).spawn(main);
        let thread = thread.map_err(|error| start_error::spawn_failed(&error))?;
        self.threads.push((stop, thread));
        Ok(())
    }
}

impl Drop for Http {
    /// Joins the threads: none may use the data directory after its broker has stopped.
    fn drop(&mut self) {
        self.lifecycle.enter(Phase::Stopping);
        while let Some((stop, thread)) = self.threads.pop() {
            drop(stop);
            // A panic on that thread would have aborted the process.
            let _ = thread.join();
        }
    }
}

/// The configuration of the listeners, and the time limit of a TLS handshake.
fn config(
    plan: &ListenerPlan,
    settings: &StaticSettings,
    runtime: &RealRuntime,
    bound: &Bound,
) -> (HttpConfig, Duration) {
    let broker = Layers::of_statics(settings).broker_settings();
    let clients_max = runtime.limits().map_or(u64::MAX, |it| it.connections_max);
    let config = HttpConfig {
        broker: BrokerId(broker.node_id),
        settings: settings.http_settings(),
        host_names: plan.host_names.clone(),
        has_logins: plan.has_logins(),
        mqtt_port: bound
            .of(Protocol::Mqtt)
            .next()
            .map(|bound| bound.address.port()),
        connections_max: (clients_max / 8)
            .clamp(CONNECTIONS_MIN, broker.memory.http_connections as u64)
            as usize,
    };
    let handshake_limit = Duration::from_millis(broker.authentication_timeout_ms);
    (config, handshake_limit)
}

async fn accept(
    (listener, mut socket): Socket,
    server: Rc<HttpServer>,
    runtime: RealRuntime,
    handshake_limit: Duration,
) {
    let log = Rc::new(LogLimiter::default());
    loop {
        let Ok((mut reader, writer, peer)) = socket.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let (from, runtime, log) = ((peer, Arc::clone(&listener)), runtime.clone(), log.clone());
        server.serve(
            peer.ip(),
            Box::pin(async move {
                let client =
                    Accepted::establish(&runtime, handshake_limit, &mut reader, from, &log);
                let client = client.await?;
                let stream: Box<dyn Stream> = Box::new(ByteStream::new(reader, writer));
                Some((stream, client))
            }),
        );
        // Lets a displaced connection close, and a probe finish before a burst displaces it.
        tokio::task::yield_now().await;
    }
}

//! The lifecycle of one broker in this process, from startup to clean shutdown.

use std::future::{Future, poll_fn};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{Broker, BrokerConfig, ClusterConfig, OfflinePartition};
use highwater_http::Phase;
use highwater_metadata::StaticSettings;
use highwater_metadata::settings::Layers;
use highwater_real_runtime::RealDisk;
use highwater_real_runtime::net::RealListener;
use highwater_real_runtime::runtime::RealRuntime;
use highwater_runtime::ListenerBackend;
use highwater_server::{Server, unless_rejected};
use highwater_types::BrokerId;

use crate::dialer::HostDialer;
use crate::http::Http;
use crate::link_tokens::LinkTokens;
use crate::listeners::{ListenerPlan, Socket};
use crate::members::Members;
use crate::secured::Protection;
use crate::{NodeError, NodeInfo, ReloadTrigger, retention_settings, serve, start_error};

/// How long a new node waits to become a voter. A non-voter also serves clients, but the quorum
/// tolerates fewer failures.
const VOTE_LIMIT: Duration = Duration::from_secs(10);

/// The maximum interval between two polls of the cluster metadata.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The configuration that a broker is started with.
#[derive(Clone)]
pub(crate) struct InstancePlan {
    pub settings: StaticSettings,
    pub listeners: ListenerPlan,
    /// `None` for a single-node broker.
    pub cluster: Option<(Members, ClusterConfig)>,
    /// The number of brokers in this process.
    pub broker_count: u8,
    pub reload: ReloadTrigger,
}

impl InstancePlan {
    /// Locks the data directory `dir`, and creates the broker's runtime on it.
    pub(crate) fn open_runtime(&self, dir: &Path) -> Result<RealRuntime, NodeError> {
        let disk = RealDisk::open_with_levels(dir, self.settings.supported_levels())
            .map_err(|error| start_error::directory_failed(&error))?;
        let net = self.listeners.certificates.inter_broker_net();
        let settings = Layers::of_statics(&self.settings).broker_settings();
        let id = BrokerId(settings.node_id);
        RealRuntime::for_node(
            disk,
            net,
            Some(id),
            self.broker_count,
            settings.memory.threads,
        )
        .map_err(|error| start_error::random_failed(&error))
    }
}

/// A broker that runs in the event loop that started it, and on threads of its own. Dropping it
/// stops the broker as a crash would.
pub struct Instance {
    server: Server,
    cores: serve::Cores,
    http: Http,
}

impl Instance {
    /// Starts a broker on this core; `dir` is its data directory as displayed in messages. A
    /// cluster member waits for a majority of the nodes. Dropping the future or the node stops the
    /// broker as a crash would.
    ///
    /// # Errors
    /// A failure that explains what the operator must do.
    pub(crate) async fn start(
        plan: &InstancePlan,
        runtime: &RealRuntime,
        dir: &str,
    ) -> Result<(Self, NodeInfo), NodeError> {
        retention_settings::check(runtime.disk(), &plan.settings, dir)?;
        let protection = Protection::of(&plan.settings, &plan.listeners);
        protection.check(runtime.disk(), &plan.settings, dir)?;
        // Bind before recovery, so that a port in use is reported before the directory is modified.
        let (mut listeners, mut bound) = plan.listeners.bind(false).await?;
        let mut http = Http::start(&plan.listeners, &plan.settings, runtime, &mut bound).await?;
        let lifecycle = http.lifecycle.clone();
        if plan.cluster.is_some() {
            lifecycle.enter(Phase::Joining);
        }
        // A node that waits for the others may be waiting for a corrected certificate.
        plan.listeners.certificates.watch(runtime, &plan.reload);
        let memory = Layers::of_statics(&plan.settings).memory_settings();
        let config = BrokerConfig {
            settings: plan.settings.clone(),
            endpoints: bound.endpoints(),
            cluster: plan.cluster.as_ref().map(|(_, config)| config.clone()),
            tail_bytes: memory
                .budget
                .size_max(highwater_types::MemoryKind::TailCache),
        };
        let on_registered = || lifecycle.enter(Phase::Recovering);
        let starting = Server::start_with_progress(runtime.handle(), config, &on_registered);
        let started = match plan.cluster {
            // A single-node broker starts in milliseconds, so clients that connect during startup
            // just wait.
            None => starting.await,
            Some(_) => rejecting_connections(&mut listeners, starting).await,
        };
        let (server, report) = started.map_err(|error| start_error::startup_failed(&error, dir))?;
        retention_settings::store(runtime, &plan.settings).await;
        protection.store(runtime).await;
        let files_dir = server.broker().settings().mqtt_bridge_files_dir.clone();
        let token_files = server.broker().settings().link_token_files.clone();
        let tokens = Arc::new(LinkTokens::new(token_files));
        let dialer = Arc::new(HostDialer { files_dir, tokens });
        server.set_bridge_dialer(dialer.clone());
        server.links().set_dialer(dialer);
        server.set_host_names(plan.listeners.host_names.clone());
        server.set_tls_probe(plan.listeners.certificates.probe());
        for OfflinePartition { name, reason } in &report.offline {
            highwater_runtime::error!(
                runtime,
                topic = %name.topic,
                partition = name.partition,
                "partition {name} is offline: {reason}"
            );
        }
        if let Some(jwks) = &plan.listeners.jwks {
            jwks.start(runtime, &plan.settings, server.security(), &plan.reload)
                .await;
        }
        if let Some(endpoint) = &plan.listeners.login_hook {
            crate::login_hook::start(endpoint, runtime, server.security());
        }
        let revocations = server.broker().connections().revocations();
        revocations.finish_loading(plan.listeners.certificates.revocation_check());
        let cores = serve::Cores::start(
            &server,
            runtime,
            listeners,
            (memory.threads, plan.cluster.is_none()),
            &lifecycle,
        )?;
        lifecycle.watch_event_loop("main".to_owned());
        runtime.longest_polls().watch("main".to_owned());
        http.serve(&server, runtime).await?;
        if let Some((_, cluster)) = &plan.cluster {
            let broker = server.broker();
            unless_rejected(broker, await_unfenced(broker))
                .await
                .map_err(|error| start_error::rejected(&error))?;
            // In a two-node cluster only one node is a voter; a non-voter also serves clients. The
            // configured node list may be stale if the cluster has shrunk.
            let nodes = if report.is_new {
                cluster.nodes.len()
            } else {
                broker.metadata().quorum().status().members.len()
            };
            if nodes > 2 {
                let _ = tokio::time::timeout(VOTE_LIMIT, await_voter(broker)).await;
            }
        }
        let members = plan.cluster.as_ref().map(|(members, _)| members);
        let info = NodeInfo::new(server.broker(), members, bound, report);
        Ok((
            Self {
                server,
                cores,
                http,
            },
            info,
        ))
    }

    /// Serves clients until `stop` completes.
    ///
    /// # Errors
    /// The cluster was recovered without this node. Drop the instance.
    pub async fn run_until<T>(&self, stop: impl Future<Output = T>) -> Result<T, NodeError> {
        let stopped = unless_rejected(self.server.broker(), stop).await;
        stopped.map_err(|error| start_error::rejected(&error))
    }

    /// Begins the shutdown: see [`Server::drain`].
    pub(crate) async fn drain(&self) {
        self.http.lifecycle.enter(Phase::Stopping);
        self.server.drain().await;
    }

    /// Shuts down cleanly: hands over leadership, fsyncs all data and stops the threads.
    ///
    /// # Errors
    /// If the clean shutdown marker could not be written.
    pub async fn stop(self) -> Result<(), NodeError> {
        self.http.lifecycle.enter(Phase::Stopping);
        // This can take seconds, in which Kafka clients must still reach their leaders.
        self.server.move_mqtt_clients().await;
        self.cores.stop_accepting();
        let stopped = self.server.stop().await;
        self.cores.end();
        stopped.map_err(|error| {
            NodeError::failed(format!(
                "cannot mark the data directory as cleanly shut down: {error}. No acknowledged \
                 data is lost; the next startup recovers the logs."
            ))
        })
    }
}

/// Awaits `start` while closing every incoming connection. Clients then try another broker
/// immediately, instead of hanging for as long as the quorum has no majority.
async fn rejecting_connections<T>(listeners: &mut [Socket], start: impl Future<Output = T>) -> T {
    let mut rejecting: Vec<_> = listeners
        .iter_mut()
        .map(|(_, listener)| Box::pin(reject_connections(listener)))
        .collect();
    let mut start = pin!(start);
    poll_fn(|cx| {
        for listener in &mut rejecting {
            // This future never completes.
            let _ = listener.as_mut().poll(cx);
        }
        start.as_mut().poll(cx)
    })
    .await
}

async fn reject_connections(listener: &mut RealListener) -> std::convert::Infallible {
    loop {
        if listener.accept().await.is_err() {
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }
}

/// Waits until the broker is registered and unfenced, from when on clients are directed to it.
async fn await_unfenced(broker: &Broker) {
    let metadata = broker.metadata();
    let is_fenced = || {
        let state = metadata.state();
        let me = state.broker(metadata.broker());
        me.is_none_or(|me| me.fenced)
    };
    while is_fenced() {
        let _ = tokio::time::timeout(POLL_INTERVAL, metadata.next_event()).await;
    }
}

/// Waits until the broker is a voter, from when on the quorum tolerates the loss of another node.
async fn await_voter(broker: &Broker) {
    let metadata = broker.metadata();
    let votes = || {
        let members = metadata.quorum().status().members;
        let me = members.iter().find(|member| member.id == metadata.broker());
        me.is_some_and(|me| me.is_voter)
    };
    while !votes() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

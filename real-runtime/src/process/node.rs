//! One broker of this process: from its settings to a clean stop.

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use highwater_broker::{Broker, BrokerConfig, ClusterConfig, StartReport};
use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{BrokerSettings, Layers};
use highwater_runtime::{Listener, Net, Runtime};
use highwater_server::Server;

use super::{ProcessError, limits, serve, start_error};
use crate::net::RealListener;
use crate::runtime::RealRuntime;

/// How long a new node waits until it is a voter. A broker without a vote serves clients as well,
/// but the cluster may lose its majority sooner.
const VOTE_LIMIT: Duration = Duration::from_secs(10);

/// The longest pause between two looks at the cluster's metadata.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

/// The pause after a connection that could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What a broker is started with.
#[derive(Clone)]
pub(super) struct Plan {
    pub settings: StaticSettings,
    /// `None` for a lone broker.
    pub cluster: Option<ClusterConfig>,
    /// Cores that serve its clients.
    pub cores: usize,
    /// Bytes of producers' batches kept in memory for readers at the tail.
    pub tail_bytes: usize,
}

/// A broker that serves.
pub(super) struct Node {
    pub server: Server<RealRuntime>,
    pub report: StartReport,
    /// Where it serves clients.
    pub bound: Vec<SocketAddr>,
    /// Where clients are told to connect.
    pub advertised: (String, u16),
    cores: serve::Cores,
}

impl Node {
    /// Starts a broker on this core; `folder` is its data folder as messages show it. A member of a
    /// cluster waits for a majority of the others. Dropping the future, or the node, ends the
    /// broker as a crash does.
    ///
    /// # Errors
    /// What an operator must do.
    pub(super) async fn start(
        plan: &Plan,
        runtime: &RealRuntime,
        folder: &str,
    ) -> Result<Self, ProcessError> {
        let settings = Layers::of_statics(&plan.settings).broker_settings();
        // Bound before recovery, so that a busy port is reported before the folder is touched.
        let mut listeners = Vec::new();
        for address in &settings.listeners {
            let listening = runtime.net().listen(&address.addr()).await;
            listeners.push(listening.map_err(|error| start_error::no_port(address, &error))?);
        }
        let advertised = advertised(&settings, &listeners);
        let config = BrokerConfig {
            settings: plan.settings.clone(),
            advertised: advertised.clone(),
            cluster: plan.cluster.clone(),
            tail_bytes: plan.tail_bytes,
        };
        let starting = Server::start(runtime.clone(), config);
        let started = match plan.cluster {
            // A lone broker starts in milliseconds: clients that connect meanwhile are answered
            // then.
            None => starting.await,
            Some(_) => turning_away(&mut listeners, starting).await,
        };
        let (server, report) = started.map_err(|error| start_error::no_start(&error, folder))?;
        let bound = listeners.iter().map(Listener::local_addr).collect();
        let cores = serve::Cores::start(
            &server,
            runtime,
            listeners,
            (plan.cores, plan.cluster.is_none()),
        )?;
        if let Some(cluster) = &plan.cluster {
            let broker = server.broker();
            let_in(broker).await;
            // In a cluster of two only one node votes. A node without a vote serves clients as
            // well. The list may be older than the cluster, which has shrunk.
            let nodes = match report.is_new {
                true => cluster.nodes.len(),
                false => broker.metadata().quorum().status().members.len(),
            };
            if nodes > 2 {
                let _ = tokio::time::timeout(VOTE_LIMIT, votes(broker)).await;
            }
        }
        Ok(Self {
            server,
            report,
            bound,
            advertised,
            cores,
        })
    }

    /// Gives its leaderships away, makes everything durable and ends.
    ///
    /// # Errors
    /// When the folder could not be marked clean.
    pub(super) async fn stop(self) -> Result<(), ProcessError> {
        self.cores.accept_no_more();
        let stopped = self.server.stop().await;
        self.cores.end();
        stopped.map_err(|error| {
            ProcessError::failed(format!(
                "the folder could not be marked clean: {error}. Nothing acknowledged is lost; \
                 the next start recovers the logs."
            ))
        })
    }
}

/// Where clients are told to connect: `advertised.listeners`, or else where the broker listens. A
/// client cannot use an address that stands for every interface, so it gets this machine's name.
fn advertised(settings: &BrokerSettings, listeners: &[RealListener]) -> (String, u16) {
    let set = settings.advertised_listeners.first();
    let bound = listeners.first().map(Listener::local_addr);
    let port = bound.map_or(0, |bound| bound.port());
    let address = set.or(settings.listeners.first());
    let host = address
        .map(|address| address.host.clone())
        .unwrap_or_default();
    let host = match host.as_str() {
        "" | "0.0.0.0" | "::" => limits::host_name(),
        _ => host,
    };
    let port = match set.map_or(0, |set| set.port) {
        0 => port,
        set => set,
    };
    (host, port)
}

/// Waits for `start` and closes every connection that comes meanwhile. Its client then asks another
/// broker at once, instead of waiting for as long as a majority is missing.
async fn turning_away<T>(listeners: &mut [RealListener], start: impl Future<Output = T>) -> T {
    let doors = listeners.iter_mut();
    let mut doors: Vec<_> = doors.map(|door| Box::pin(turn_away(door))).collect();
    let mut start = pin!(start);
    poll_fn(|cx| {
        for door in &mut doors {
            // It never ends.
            let _ = door.as_mut().poll(cx);
        }
        start.as_mut().poll(cx)
    })
    .await
}

async fn turn_away(listener: &mut RealListener) -> std::convert::Infallible {
    loop {
        if listener.accept().await.is_err() {
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }
}

/// Waits until the broker is registered and no longer fenced: from then on clients are sent to it.
async fn let_in(broker: &Broker<RealRuntime>) {
    let metadata = broker.metadata();
    let is_fenced = || {
        let state = metadata.state();
        let me = state.broker(metadata.broker());
        me.is_none_or(|me| me.fenced)
    };
    while is_fenced() {
        let _ = tokio::time::timeout(LOOK_PAUSE, metadata.news()).await;
    }
}

/// Waits until the broker is a voter: from then on the cluster can lose another node.
async fn votes(broker: &Broker<RealRuntime>) {
    let metadata = broker.metadata();
    let votes = || {
        let members = metadata.quorum().status().members;
        let me = members.iter().find(|member| member.id == metadata.broker());
        me.is_some_and(|me| me.is_voter)
    };
    while !votes() {
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

//! One running broker on a simulated machine.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use highwater_broker::{Broker, StartError, StartReport};
use highwater_metadata::acl::Identity;
use highwater_metadata::settings::Protocol;
use highwater_runtime::task::oneshot;
use highwater_server::Server;
use highwater_sim_runtime::TestRuntime;

use crate::NodeConfig;
use crate::node_config::client_listeners;

/// A broker that serves its listeners. It dereferences to the engine's [`Broker`], for inspection.
///
/// Dropping it does not stop the broker: call [`Broker::stop`], or kill its machine.
#[derive(Clone)]
pub struct TestBroker {
    machine: TestRuntime,
    server: Server,
    report: Arc<StartReport>,
    addresses: Vec<(Protocol, SocketAddr)>,
}

impl TestBroker {
    /// Starts a broker on `machine`, with whatever its disk holds. The broker binds its client
    /// ports once startup is complete, which in a cluster takes a quorum.
    ///
    /// # Panics
    /// If startup fails, or a port is in use.
    pub async fn start(machine: &TestRuntime, config: NodeConfig) -> Self {
        let started = Self::try_start(machine, config).await;
        started.expect("the broker starts")
    }

    /// Like [`TestBroker::start`], for a startup that may fail.
    ///
    /// # Errors
    /// [`StartError`]. Kill the machine's process before the next attempt.
    pub async fn try_start(machine: &TestRuntime, config: NodeConfig) -> Result<Self, StartError> {
        let listeners = client_listeners(&config.broker.settings);
        let (server, report) = Server::start(machine.handle(), config.broker).await?;
        let (mut addresses, mut cores) = (Vec::new(), BTreeMap::<usize, Vec<_>>::new());
        for listener in listeners {
            let address = format!("0.0.0.0:{}", listener.address.port);
            let socket = machine.net().listen(&address).await;
            let socket = (config.wrap_listener)(socket.expect("the port is free"));
            addresses.push((listener.protocol, socket.local_addr()));
            let core = cores.entry((config.core_of)(&listener)).or_default();
            core.push((Arc::new(listener), socket));
        }
        for listeners in cores.into_values() {
            machine.spawn("serve", server.clone().serve(listeners));
        }
        Ok(Self {
            machine: machine.clone(),
            server,
            report: Arc::new(report),
            addresses,
        })
    }

    /// Runs [`TestBroker::start`] in a task of `machine`. The receiver yields the broker once it is
    /// serving, and must not be dropped before then.
    pub fn spawn(machine: &TestRuntime, config: NodeConfig) -> oneshot::Receiver<Self> {
        let (sender, started) = oneshot::channel();
        let on = machine.clone();
        machine.spawn("start", async move {
            let broker = Self::start(&on, config).await;
            assert!(sender.send(broker).is_ok(), "the test waits for the broker");
        });
        started
    }

    /// The broker's machine, to inject faults and read its log.
    pub fn machine(&self) -> &TestRuntime {
        &self.machine
    }

    /// The server, for health checks, metrics and the console's views.
    pub fn server(&self) -> &Server {
        &self.server
    }

    /// The findings of startup and recovery.
    pub fn report(&self) -> &Arc<StartReport> {
        &self.report
    }

    /// The address of the first Kafka listener.
    pub fn kafka_address(&self) -> String {
        self.address(Protocol::Kafka)
    }

    /// The address of the first MQTT listener.
    ///
    /// # Panics
    /// If the broker has none.
    pub fn mqtt_address(&self) -> String {
        self.address(Protocol::Mqtt)
    }

    /// The identity of `user`, connected from the loopback address.
    pub fn identity(&self, user: &str) -> Identity {
        self.server.security().identity(user, [127, 0, 0, 1].into())
    }

    fn address(&self, protocol: Protocol) -> String {
        let found = self.addresses.iter().find(|(one, _)| *one == protocol);
        let (_, address) =
            found.unwrap_or_else(|| panic!("no {protocol:?} listener is configured"));
        address.to_string()
    }
}

impl std::ops::Deref for TestBroker {
    type Target = Arc<Broker>;

    fn deref(&self) -> &Self::Target {
        self.server.broker()
    }
}

//! An MQTT client, which opens one connection after the other until the run ends.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_mqtt::{ReasonCode, Version};
use highwater_sim_runtime::{SimRng, stream};
use highwater_testbed::ClientError;
use highwater_types::ClusterLevel;
use rand_chacha::rand_core::Rng;

use super::connection::ClientConnection;
use super::publisher::Publisher;
use super::subscriber::Subscriber;
use crate::client::limits::mqtt_demands;
use crate::client::mqtt::MqttSocket;
use crate::cluster::process::MQTT_PORT;
use crate::exec;
use crate::plan::{one_of, up_to};
use crate::run::{Phase, Run};
use crate::workloads::mqtt::MqttPlan;
use crate::workloads::mqtt::history::{Connection, Session};
use crate::workloads::mqtt::plan::MqttClientPlan;

/// One client.
pub(super) struct MqttClient {
    run: Rc<Run>,
    name: String,
    plan: MqttClientPlan,
    rng: SimRng,
    state: ClientState,
    vanishes_at: Duration,
}

/// What a client keeps from one connection to the next. Source: MQTT 5, 4.1.
#[derive(Default)]
pub(super) struct ClientState {
    /// The session that the next connection tries to resume.
    pub session: Option<usize>,
    /// Whether the client has discarded a session that the broker may still have.
    pub needs_clean_start: bool,
    pub publisher: Publisher,
    pub subscriber: Subscriber,
}

/// What the parts of a connection share.
pub(super) struct Context<'a> {
    pub run: &'a Run,
    /// The client's name in the trace and in [`Run::busy`].
    pub name: &'a str,
    pub rng: &'a mut SimRng,
    pub socket: MqttSocket,
    /// The connection's index in the history.
    pub connection: usize,
    /// When the client leaves for good; `Duration::MAX` for never.
    pub vanishes_at: Duration,
}

impl MqttClient {
    /// Starts a client. It is busy until it has completed its work on a connection after the
    /// faults, and keeps that connection open until the run ends.
    pub fn spawn(run: &Rc<Run>, name: String, mut plan: MqttClientPlan) {
        run.busy.borrow_mut().insert(name.clone());
        let mut rng = stream(run.plan.seed, &name);
        if plan.session.is_some() {
            // The options of a session's subscriptions depend on the version.
            plan.version = plan.version.or(Some(draw_version(&mut rng)));
        }
        let client = Self {
            run: Rc::clone(run),
            rng,
            state: ClientState::default(),
            vanishes_at: plan
                .vanishes_after
                .map_or(Duration::MAX, |after| exec::now() + after),
            name,
            plan,
        };
        exec::spawn(client.run());
    }

    async fn run(mut self) {
        while self.reconnects() {
            if exec::now() >= self.vanishes_at && self.run.phase.get() == Phase::Faults {
                self.run.marks.add("workload.mqtt-vanished");
                self.run.log(&self.name, "never connects again".to_owned());
                break;
            }
            if let Err(error) = self.connect().await {
                self.run.log_error(&self.name, &error);
            }
            let pause_max = match self.run.phase.get() {
                Phase::Faults => self.plan.reconnect_max,
                Phase::Drain | Phase::Done => Duration::from_millis(200),
            };
            exec::sleep(up_to(&mut self.rng, pause_max)).await;
        }
        self.run.busy.borrow_mut().remove(&self.name);
    }

    fn reconnects(&self) -> bool {
        let clients = self
            .run
            .plan
            .get::<MqttPlan>()
            .into_iter()
            .flat_map(|mqtt| &mqtt.clients);
        let same_id = clients.filter(|other| other.client_id == self.plan.client_id);
        match self.run.phase.get() {
            Phase::Faults => true,
            // Clients that share an id would take over from each other forever.
            Phase::Drain => same_id.count() < 2 && self.run.busy.borrow().contains(&self.name),
            Phase::Done => false,
        }
    }

    /// Connects to a random hub and runs the connection until it ends.
    async fn connect(&mut self) -> Result<(), ClientError> {
        let (run, rng) = (&*self.run, &mut self.rng);
        let target = self.plan.node.filter(|_| run.phase.get() == Phase::Faults);
        let any = 1 + (rng.next_u64() % u64::from(run.plan.brokers)) as u8;
        let node = target.and_then(|target| run.cluster.resolve(target));
        let node = node.unwrap_or(any);
        let hubs = run.plan.get::<MqttPlan>().map_or(1, |mqtt| mqtt.hubs);
        let port = MQTT_PORT + (rng.next_u64() % u64::from(hubs)) as u16;
        let version = draw_version(rng);
        let version = self.plan.version.unwrap_or(version);
        let socket = MqttSocket::open(run, node, port, version).await?;
        // Read after the connect, because the broker may restart during it.
        let incarnation = run.cluster.node(node).disk().incarnation();
        let connection = {
            let mut history = run.history.borrow_mut();
            let connections = &mut history.mqtt_mut().connections;
            connections.push(Connection {
                client_id: self.plan.client_id.clone(),
                version,
                node,
                incarnation,
                opened: exec::now(),
                clean_start: true,
                expiry: Duration::ZERO,
                disconnect_expiry: None,
                accepted: None,
                session: None,
                log_ends: BTreeMap::new(),
                may_have_missed_peer: true,
                has_fence_epochs: (run.cluster.nodes().iter()).all(|node| {
                    let level = node.broker().map(|broker| broker.level());
                    level.is_none_or(|level| level >= ClusterLevel::FENCED_CONNECTIONS)
                }) && (run.cluster.latest_metadata())
                    .is_some_and(|state| state.level() >= ClusterLevel::FENCED_CONNECTIONS),
                served: Duration::ZERO,
                end: None,
                may_be_rolled_back: false,
                will: None,
                will_delay: Duration::ZERO,
                sent_disconnect: false,
            });
            connections.len() - 1
        };
        let cx = Context {
            run,
            name: &self.name,
            rng,
            socket,
            connection,
            vanishes_at: self.vanishes_at,
        };
        cx.log(format!(
            "connects to 10.0.0.{node}:{port} as {}, {version:?}",
            self.plan.client_id
        ));
        ClientConnection::new(&self.plan, &mut self.state, cx)
            .run()
            .await;
        Ok(())
    }
}

impl Context<'_> {
    /// Adds a line about the connection to the trace.
    pub fn log(&self, what: String) {
        let connection = self.connection;
        let what = format!("connection {connection} {what}");
        self.run.log(self.name, what);
    }

    /// Calls `change` with the connection's history.
    pub fn with_connection<T>(&self, change: impl FnOnce(&mut Connection) -> T) -> T {
        change(&mut self.run.history.borrow_mut().mqtt_mut().connections[self.connection])
    }

    /// Calls `change` with the history of the connection's session, which exists after CONNACK.
    pub fn with_session<T>(&self, change: impl FnOnce(&mut Session) -> T) -> T {
        let mut history = self.run.history.borrow_mut();
        let history = history.mqtt_mut();
        let session = history.connections[self.connection].session;
        change(&mut history.sessions[session.expect("the connection was accepted")])
    }

    /// Whether a limit justifies that the broker has rejected something with `reason`.
    pub fn accept_rejection(&self, reason: ReasonCode) -> bool {
        let since = self.with_connection(|it| it.last_served());
        self.run
            .accept_rejection(since, &mqtt_demands(&self.socket, reason))
    }

    /// Draws a duration of at most `max`.
    pub fn pause(&mut self, max: Duration) -> Duration {
        up_to(self.rng, max)
    }
}

fn draw_version(rng: &mut SimRng) -> Version {
    one_of(rng, &[Version::V311, Version::V5, Version::V5])
}

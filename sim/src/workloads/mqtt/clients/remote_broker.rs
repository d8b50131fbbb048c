//! The broker at the other end of the bridge. It runs on the clients' machine, has outages of its
//! own, and keeps the bridge's session across them, but no retained message.

mod connection;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_admin::SkipRejected;
use highwater_protocol_mqtt::Version;
use highwater_runtime::NetBackend;
use highwater_runtime::task::select_biased;
use highwater_sim_runtime::stream;
use highwater_testbed::MqttConnection;

use self::connection::RemoteConnection;
use crate::client::admin::BROKER;
use crate::client::configurer::Configurer;
use crate::client::private_api;
use crate::cluster::CLIENTS;
use crate::cluster::process::MQTT_PORT;
use crate::exec;
use crate::plan::{one_of, pick_ms, up_to};
use crate::run::{Phase, Run};
use crate::workloads::mqtt::bridge_plan::BridgePlan;

const NAME: &str = "mqtt-remote";
const ADMIN_NAME: &str = "mqtt-bridge-admin";
const SKIPPER_NAME: &str = "mqtt-bridge-skipper";
/// By this time after a rejection, the bridge has noticed the end of that connection.
const CALM: Duration = Duration::from_secs(6);

/// What the connections of the remote broker share.
struct RemoteBroker {
    run: Rc<Run>,
    plan: BridgePlan,
    /// The number of the connection that has the session. The others must close.
    owner: Cell<Option<u64>>,
    /// Whether the session has its subscription.
    is_subscribed: Cell<bool>,
    /// The positions in `BridgeHistory::inbound` of the messages without a PUBACK, in order.
    unacked: RefCell<VecDeque<usize>>,
    /// When it last rejected a message of the bridge.
    over_quota_at: Cell<Option<Duration>>,
    /// Whether the operator skips rejected messages. The remote broker rejects none from then on.
    wants_skip: Cell<bool>,
}

/// Starts the remote broker, and the admin client that adds and edits the bridge. The broker is busy until the
/// bridge has acknowledged a message that was sent after the faults.
pub(super) fn start(run: &Rc<Run>, plan: BridgePlan) {
    let broker = Rc::new(RemoteBroker {
        run: Rc::clone(run),
        plan,
        owner: Cell::new(None),
        is_subscribed: Cell::new(false),
        unacked: RefCell::default(),
        over_quota_at: Cell::new(None),
        wants_skip: Cell::new(false),
    });
    run.busy.borrow_mut().insert(NAME.to_owned());
    run.spawn(ADMIN_NAME.to_owned(), add_bridge(Rc::clone(run), plan));
    exec::spawn(skip_rejected(Rc::clone(&broker)));
    exec::spawn(broker.run());
}

fn address() -> String {
    format!("10.0.0.{CLIENTS}:{MQTT_PORT}")
}

async fn add_bridge(run: Rc<Run>, plan: BridgePlan) {
    exec::sleep(plan.starts_after).await;
    let mut client = Configurer::new(Rc::clone(&run), ADMIN_NAME);
    while run.marks.count("workload.bridge-added") == 0 && run.phase.get() != Phase::Done {
        if let Err(error) = client
            .set_bridges(plan.definition(&address(), BridgePlan::OPTIONS[0]))
            .await
        {
            run.log_error(ADMIN_NAME, &error);
        }
        exec::sleep(Duration::from_millis(200)).await;
    }
    let rng = &mut stream(run.plan.seed, ADMIN_NAME);
    while let Some(pause_max) = plan.edit_pause_max {
        exec::sleep(up_to(rng, pause_max)).await;
        if run.reassignments_stopped.get() || run.phase.get() != Phase::Faults {
            return;
        }
        let definition = plan.definition(&address(), one_of(rng, &BridgePlan::OPTIONS));
        let setting = ("mqtt.bridges", Some(definition));
        if let Err(error) = client
            .alter((BROKER, ""), setting, "workload.bridge-edited")
            .await
        {
            run.log_error(ADMIN_NAME, &error);
        }
    }
}

/// Skips the oldest inbound message for as long as a limit may reject it, as an operator must.
async fn skip_rejected(broker: Rc<RemoteBroker>) {
    let run = &broker.run;
    while run.phase.get() != Phase::Done {
        exec::sleep(Duration::from_millis(500)).await;
        let may_be_rejected = broker.unacked.borrow().iter().any(|position| {
            let history = run.history.borrow();
            let attempts = history.mqtt().bridge.inbound[*position].iter();
            let mut attempts = attempts.map(|index| &history.mqtt().messages[*index]);
            attempts.any(|message| connection::may_be_rejected(run, message))
        });
        // A skip would also drop the outbound messages that the remote broker has rejected.
        let is_calm = (broker.over_quota_at.get()).is_none_or(|at| at + CALM < exec::now());
        broker.wants_skip.update(|wants| wants || may_be_rejected);
        if may_be_rejected && is_calm {
            for node in run.cluster.nodes().iter().filter(|node| node.is_ready()) {
                let skip = SkipRejected("cloud".to_owned());
                if let Some(Ok(Some(what))) = private_api::call(run, node.number(), &skip).await {
                    run.log(SKIPPER_NAME, format!("skips: {what}"));
                    run.marks.add("workload.bridge-skipped");
                }
            }
        }
    }
}

impl RemoteBroker {
    async fn run(self: Rc<Self>) {
        let (run, mut count) = (&self.run, 0);
        let rng = &mut stream(run.plan.seed, NAME);
        loop {
            let uptime = pick_ms(rng, 1_000, 15_000);
            let outage = async {
                exec::sleep(uptime).await;
                if !self.has_faults() {
                    std::future::pending::<()>().await;
                }
            };
            select_biased(outage, self.listen(&mut count)).await;
            self.owner.set(None);
            run.log(NAME, "goes down".to_owned());
            run.marks.add("workload.bridge-remote-down");
            exec::sleep(up_to(rng, self.plan.outage_max)).await;
        }
    }

    /// Accepts connections, and numbers them with `count`.
    async fn listen(self: &Rc<Self>, count: &mut u64) {
        let (run, address) = (&self.run, address());
        let version = if self.plan.is_v5 {
            Version::V5
        } else {
            Version::V311
        };
        let mut listener = run.net.listen(&address).await.expect("the port is free");
        while let Ok((reader, writer, peer)) = listener.accept().await {
            *count += 1;
            run.log(NAME, format!("connection {count} is from {peer}"));
            run.history
                .borrow_mut()
                .mqtt_mut()
                .bridge
                .started
                .get_or_insert(exec::now());
            let socket = MqttConnection::new(&run.connector, (reader, writer), version);
            exec::spawn(RemoteConnection::new(Rc::clone(self), socket, *count).run());
        }
    }

    fn has_faults(&self) -> bool {
        self.run.phase.get() == Phase::Faults
    }
}

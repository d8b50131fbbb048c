//! The broker at the other end of the bridge. It runs on the clients' machine, has outages of its
//! own, and keeps the bridge's session across them.

mod connection;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_mqtt::Version;
use highwater_runtime::NetBackend;
use highwater_runtime::task::select_biased;
use highwater_sim_runtime::stream;
use highwater_testbed::MqttConnection;

use super::client::pause;
use crate::plan::{BridgePlan, pick_ms};
use crate::process::MQTT_PORT;
use crate::workload::reconfigurer::Reconfigurer;
use crate::workload::{Phase, Workload};
use crate::world::CLIENTS;
use crate::{exec, mqtt};
use connection::RemoteConnection;

const NAME: &str = "mqtt-remote";
const ADMIN_NAME: &str = "mqtt-bridge-admin";

/// What the connections of the remote broker share.
struct RemoteBroker {
    workload: Rc<Workload>,
    plan: BridgePlan,
    /// The number of the connection that has the session. The others must close.
    owner: Cell<Option<u64>>,
    /// Whether the session has its subscription.
    is_subscribed: Cell<bool>,
    /// The positions in `BridgeHistory::inbound` of the messages without a PUBACK, in order.
    unacked: RefCell<VecDeque<usize>>,
}

/// Starts the remote broker, and the admin client that adds the bridge. The broker is busy until the
/// bridge has acknowledged a message that was sent after the faults.
pub(super) fn start(workload: &Rc<Workload>, plan: BridgePlan) {
    let broker = Rc::new(RemoteBroker {
        workload: Rc::clone(workload),
        plan,
        owner: Cell::new(None),
        is_subscribed: Cell::new(false),
        unacked: RefCell::default(),
    });
    workload.busy.borrow_mut().insert(NAME.to_owned());
    workload.spawn(ADMIN_NAME.to_owned(), add_bridge(Rc::clone(workload), plan));
    exec::spawn(broker.run());
}

fn address() -> String {
    format!("10.0.0.{CLIENTS}:{MQTT_PORT}")
}

async fn add_bridge(workload: Rc<Workload>, plan: BridgePlan) {
    exec::sleep(plan.starts_after).await;
    mqtt::watch::observe(&workload);
    workload.history.borrow_mut().mqtt.bridge.defined = exec::now();
    let mut client = Reconfigurer::new(Rc::clone(&workload), ADMIN_NAME);
    while workload.marks.count("workload.bridge-added") == 0 && workload.phase.get() != Phase::Done
    {
        if let Err(error) = client.set_bridges(plan.definition(&address())).await {
            workload.log_error(ADMIN_NAME, &error);
        }
        exec::sleep(Duration::from_millis(200)).await;
    }
}

impl RemoteBroker {
    async fn run(self: Rc<Self>) {
        let (workload, mut count) = (&self.workload, 0);
        let rng = &mut stream(workload.plan.seed, NAME);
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
            workload.log(NAME, "goes down".to_owned());
            workload.marks.add("workload.bridge-remote-down");
            exec::sleep(pause(rng, self.plan.outage_max)).await;
        }
    }

    /// Accepts connections, and numbers them with `count`.
    async fn listen(self: &Rc<Self>, count: &mut u64) {
        let (workload, address) = (&self.workload, address());
        let version = if self.plan.is_v5 {
            Version::V5
        } else {
            Version::V311
        };
        let mut listener = workload
            .net
            .listen(&address)
            .await
            .expect("the port is free");
        while let Ok((reader, writer, peer)) = listener.accept().await {
            *count += 1;
            workload.log(NAME, format!("connection {count} is from {peer}"));
            workload
                .history
                .borrow_mut()
                .mqtt
                .bridge
                .started
                .get_or_insert(exec::now());
            let socket = MqttConnection::new(&workload.connector, (reader, writer), version);
            exec::spawn(RemoteConnection::new(Rc::clone(self), socket, *count).run());
        }
    }

    fn has_faults(&self) -> bool {
        self.workload.phase.get() == Phase::Faults
    }
}

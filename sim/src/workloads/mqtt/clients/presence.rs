//! An operator who turns presence on and off, and subscribers that track who is online. They run if
//! the plan sets `mqtt.presence.enable` to `false`.

use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_mqtt::{Packet, ReasonCode};
use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;

use super::FINISH_LIMIT;
use crate::client::admin::BROKER;
use crate::client::configurer::Configurer;
use crate::client::mqtt::MqttSocket;
use crate::client::retry::retry;
use crate::exec;
use crate::history::Failure;
use crate::plan::{pick, up_to};
use crate::run::{Phase, Run};
use crate::workloads::mqtt::check::presence_records::{self, OnlineClients};

const NAME: &str = "mqtt-presence";
const SETTING: &str = "mqtt.presence.enable";
const PAUSE: Duration = Duration::from_millis(500);

pub(super) fn start(run: &Rc<Run>) {
    if run.plan.settings.contains_key(SETTING) && !run.plan.enables(SETTING) {
        run.history.borrow_mut().mqtt_mut().presence.is_toggled = true;
        run.spawn(NAME.to_owned(), toggle(Rc::clone(run)));
        spawn_subscriber(run, "watcher1");
        spawn_subscriber(run, "watcher2");
    }
}

/// Turns presence on, and waits until the records and all subscribers agree with the connections.
///
/// # Errors
/// As [`presence_records::check`].
pub(super) async fn finish(run: &Rc<Run>) -> Result<(), Failure> {
    let is_toggled = run.history.borrow().mqtt().presence.is_toggled;
    if is_toggled {
        spawn_subscriber(run, "watcher-last");
        // One client for all attempts: a new one would begin with the same broker, which may be gone.
        let mut admin = Configurer::new(Rc::clone(run), NAME);
        retry(run, FINISH_LIMIT, async || {
            let result = presence_records::check(run.history.borrow().mqtt());
            if result.is_err() {
                // Repeated, because a request that has timed out can still turn it off.
                set(run, &mut admin, true).await;
                exec::sleep(PAUSE).await;
            }
            // A view can be wrong until presence is on.
            result.map_err(|failure| Failure {
                liveness: true,
                ..failure
            })
        })
        .await?;
    }
    run.history.borrow_mut().mqtt_mut().presence.views.clear();
    Ok(())
}

async fn toggle(run: Rc<Run>) {
    let rng = &mut stream(run.plan.seed, NAME);
    while run.phase.get() == Phase::Faults {
        exec::sleep(up_to(rng, Duration::from_secs(3))).await;
        let mut admin = Configurer::new(Rc::clone(&run), NAME);
        set(&run, &mut admin, pick(rng, 0, 3) > 0).await;
    }
}

async fn set(run: &Run, admin: &mut Configurer, is_on: bool) {
    let setting = (SETTING, Some(is_on.to_string()));
    if let Err(error) = admin
        .alter((BROKER, ""), setting, "workload.presence-altered")
        .await
    {
        run.log_error(NAME, &error);
    }
}

fn spawn_subscriber(run: &Rc<Run>, name: &'static str) {
    (run.history.borrow_mut().mqtt_mut().presence.views)
        .insert(name.to_owned(), OnlineClients::default());
    let run = Rc::clone(run);
    exec::spawn(async move {
        let rng = &mut stream(run.plan.seed, name);
        while update(&run, name, |it| *it = OnlineClients::default()) {
            let node = pick(rng, 1, run.plan.brokers.into()) as u8;
            if let Err(error) = subscribe(&run, name, node).await {
                run.log_error(name, &error);
            }
            exec::sleep(PAUSE).await;
        }
    });
}

/// Changes the view of the subscriber `name`. Returns whether that keeps running.
fn update(run: &Run, name: &str, change: impl FnOnce(&mut OnlineClients)) -> bool {
    let mut history = run.history.borrow_mut();
    let view = history.mqtt_mut().presence.views.get_mut(name);
    view.map(change).is_some() && run.phase.get() != Phase::Done
}

/// Follows the messages of one connection.
async fn subscribe(run: &Run, name: &str, node: u8) -> Result<(), ClientError> {
    let mut socket = MqttSocket::open_subscriber(run, node, name, "$presence/#").await?;
    loop {
        let frame = socket.receive().await?;
        let continues = match frame.decode()? {
            Packet::Publish(it) => update(run, name, |view| view.receive(it.payload)),
            Packet::ConnAck(it) => it.reason == ReasonCode::SUCCESS,
            Packet::SubAck(it) => it.reasons == [0],
            _ => update(run, name, |_| ()),
        };
        if !continues {
            return Ok(());
        }
    }
}

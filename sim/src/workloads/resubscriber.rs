//! An MQTT client with a stored session that replaces, removes and renews one subscription.
//!
//! Each round changes the subscription while messages are under way, may move to another broker, and
//! publishes again. It ends with a marker: a message for a second subscription, which never changes.
//! All names share one partition, so whatever has not arrived before the marker was skipped.

mod client;
mod model;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};
use serde::{Deserialize, Serialize};

use self::client::Resubscriber;
use self::model::Model;
use super::limits::LimitsPlan;
use super::mqtt::MqttPlan;
use crate::client::retry::retry_requests;
use crate::cluster::SESSIONS_TOPIC;
use crate::keys::{Fields, Table, yes};
use crate::plan::{Plan, Profile, Setup, WorkloadPlan};
use crate::run::{Checked, Run, Workload};

/// The kind of the client, and its client id.
const NAME: &str = "resubscriber";

const TOPIC: &str = "resubscriptions";

const SET_UP_LIMIT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ResubscriberPlan {
    /// Whether the client uses MQTT 5. With 3.1.1, only the QoS of a subscription can change.
    #[serde(default = "yes")]
    v5: bool,
}

impl WorkloadPlan for ResubscriberPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        // The model allows for no limit that rejects or deletes its messages, or ends its session.
        let is_suitable = Profile::of(plan.seed) == Profile::Busy
            && plan.get::<MqttPlan>().is_none()
            && plan.get::<LimitsPlan>().is_none()
            && !plan.settings.contains_key("producer.id.expiration.ms");
        (is_suitable && chance(rng, 250)).then(|| Self {
            v5: chance(rng, 850),
        })
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        Ok(file.clients(NAME)?.pop())
    }

    fn write(&self) -> Vec<Table> {
        vec![Table::client(NAME).with(self)]
    }

    fn configure(&self, _: &Plan, setup: &mut Setup) {
        setup.hubs = setup.hubs.max(1);
        setup.further_clients += 1;
        setup.mapping_rules.push(format!("$again/# -> {TOPIC}"));
        setup.add_topic(TOPIC, 1, Vec::new());
        let coordinator = setup.coordinators.entry("session-coordinator");
        coordinator.or_insert((SESSIONS_TOPIC, NAME.to_owned()));
    }
}

impl Workload for ResubscriberPlan {
    fn coverage() -> &'static [&'static str] {
        &[
            "workload.mqtt-resubscribed",
            "workload.mqtt-subscribed-after-unsubscribe",
        ]
    }

    fn set_up<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(async move {
            let mut client = Resubscriber::new(run, *self);
            let property = "MQTT progress: a new client can subscribe and publish without faults";
            retry_requests(run, SET_UP_LIMIT, property, NAME, async || {
                client.set_up().await
            })
            .await
        })
    }

    fn start(&self, run: &Rc<Run>) {
        run.spawn(NAME.to_owned(), Resubscriber::new(run, *self).run());
    }
}

fn model_of(run: &Run) -> std::cell::RefMut<'_, Model> {
    run.state::<RefCell<Model>>().borrow_mut()
}

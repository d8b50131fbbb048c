//! An admin client that changes settings, MQTT mapping rules and partition counts under load.
//!
//! None of its changes may affect what the other clients check.

use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::settings::{Update, broker_key};
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use rand_chacha::rand_core::Rng;

use crate::client::admin::{BROKER, TOPIC};
use crate::client::configurer::Configurer;
use crate::exec;
use crate::history::{CONSUMER_GROUP_TOPIC, topic_name};
use crate::keys::{Fields, Table};
use crate::plan::{BROKER_SETTINGS, Draw, Plan, TOPIC_SETTINGS, WorkloadPlan, one_of, settings_of};
use crate::run::{Phase, Run, Workload};
use crate::workloads::groups::ConsumerGroupPlan;
use crate::workloads::repeater;
use crate::workloads::repeater::RepeaterPlan;

const NAME: &str = "reconfigurer";

/// Makes random changes until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let mut client = Reconfigurer {
        admin: Configurer::new(Rc::clone(&run), NAME),
        rng: stream(run.plan.seed, NAME),
        run,
    };
    while client.run.phase.get() == Phase::Faults {
        let result = match client.rng.next_u64() % 6 {
            0 => client.add_partition().await,
            1 => client.alter_mapping().await,
            2 | 3 => client.alter_broker().await,
            _ => client.alter_topic().await,
        };
        if let Err(error) = result {
            client.run.log_error(NAME, &error);
        }
        exec::sleep(Duration::from_millis(50 + client.rng.next_u64() % 700)).await;
    }
}

struct Reconfigurer {
    run: Rc<Run>,
    admin: Configurer,
    rng: SimRng,
}

impl Reconfigurer {
    async fn alter_broker(&mut self) -> Result<(), ClientError> {
        let is_dynamic = |name| broker_key(name).is_ok_and(|key| key.update == Update::Dynamic);
        let settings = settings_of(BROKER_SETTINGS).filter_map(|(name, draw)| match draw {
            // The MQTT workload changes it, because its checks depend on it.
            _ if name == "mqtt.presence.enable" => None,
            Draw::OneOf(values) if is_dynamic(name) => Some((name, values)),
            _ => None,
        });
        let setting = self.draw_setting(&Vec::from_iter(settings));
        // The empty name stands for all brokers.
        let node = 1 + self.rng.next_u64() % u64::from(self.run.plan.brokers);
        let name = chance(&mut self.rng, 500).then(|| node.to_string());
        self.admin
            .alter(
                (BROKER, &name.unwrap_or_default()),
                setting,
                "workload.broker-altered",
            )
            .await
    }

    async fn alter_topic(&mut self) -> Result<(), ClientError> {
        let planned = self.run.plan.all_topics().map(|(it, _)| topic_name(it));
        let topic = self
            .draw_topic(planned.collect())
            .expect("a plan has a topic");
        let settings = settings_of(TOPIC_SETTINGS).filter_map(|(name, draw)| match draw {
            Draw::OneOf(values) => Some((name, values)),
            Draw::ForRepeater(values) if repeater::TOPICS.contains(&&*topic) => {
                Some((name, values))
            }
            _ => None,
        });
        let (name, value) = self.draw_setting(&Vec::from_iter(settings));
        if name == "segment.bytes" && value.is_none() {
            // The broker's default may be smaller than the batches of this topic's producers.
            return Ok(());
        }
        self.admin
            .alter((TOPIC, &topic), (name, value), "workload.topic-altered")
            .await
    }

    async fn alter_mapping(&mut self) -> Result<(), ClientError> {
        let plan = &self.run.plan;
        if plan.get::<RepeaterPlan>().is_none() {
            return Ok(());
        }
        let rules = self.run.setup.mapping_rules.join(", ");
        let rules = rules.replace(repeater::RULES[0], one_of(&mut self.rng, &repeater::RULES));
        self.admin.set_rules(rules).await
    }

    async fn add_partition(&mut self) -> Result<(), ClientError> {
        let group = ConsumerGroupPlan::of(&self.run.plan).into_iter();
        let topic = self.draw_topic(group.map(|_| topic_name(CONSUMER_GROUP_TOPIC)).collect());
        match topic {
            Some(name) => self.admin.add_partition_to(&name).await,
            None => Ok(()),
        }
    }

    /// Draws one of `topics` and of the repeater's.
    fn draw_topic(&mut self, mut topics: Vec<String>) -> Option<String> {
        if self.run.plan.get::<RepeaterPlan>().is_some() {
            topics.extend(repeater::TOPICS.map(str::to_owned));
        }
        let at = (self.rng.next_u64() as usize).checked_rem(topics.len())?;
        Some(topics.swap_remove(at))
    }

    /// Draws a key and its new value; `None` removes the override.
    fn draw_setting(&mut self, all: &[(&'static str, &[&str])]) -> (&'static str, Option<String>) {
        let (key, values) = one_of(&mut self.rng, all);
        let value = one_of(&mut self.rng, values).to_owned();
        (key, chance(&mut self.rng, 800).then_some(value))
    }
}

#[derive(Clone, Debug)]
pub(super) struct ReconfigurerPlan;

impl WorkloadPlan for ReconfigurerPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        let is_drawn = chance(rng, 200);
        // Mapping rules and partition counts change only under the repeater's load.
        if is_drawn && chance(rng, 500) {
            plan.workloads.insert(RepeaterPlan);
        }
        is_drawn.then_some(Self)
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        Ok(file.has_client("reconfigurer")?.then_some(Self))
    }

    fn write(&self) -> Vec<Table> {
        vec![Table::client("reconfigurer")]
    }
}

impl Workload for ReconfigurerPlan {
    fn start(&self, run: &Rc<Run>) {
        run.spawn("reconfigurer".to_owned(), self::run(Rc::clone(run)));
    }
}

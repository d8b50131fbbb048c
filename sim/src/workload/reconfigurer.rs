//! An admin client that changes settings, MQTT mapping rules and partition counts under load.
//!
//! None of its changes may affect what the other clients check.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::settings::{Update, broker_key};
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use highwater_types::BrokerId;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::CreatePartitionsRequest;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use rand_chacha::rand_core::RngCore;

use super::route::Router;
use super::{Phase, Workload, is_retriable, wire};
use crate::exec;
use crate::history::{CONSUMER_GROUP_TOPIC, Failure, topic_name};
use crate::log::clients::repeater;
use crate::log::clients::rules::{BROKER, TOPIC, alter_resource};
use crate::mqtt::clients::one_of;
use crate::plan::{BROKER_SETTINGS, Draw, TOPIC_SETTINGS, settings_of};

const NAME: &str = "reconfigurer";

/// About 20 rolls a second during the wait for a full ISR.
const MANY_SEGMENTS: usize = 600;

const INVALID_PARTITIONS: i16 = 37;
const INVALID_REPLICATION_FACTOR: i16 = 38;

/// How many partitions the client adds in a run, at most.
const ADDED_PARTITIONS_MAX: usize = 3;

/// A replication throttle of at most this many bytes per second may be below the rate at which the
/// clients write.
const LOW_THROTTLE: u64 = 200_000;

pub(crate) struct Reconfigurer {
    workload: Rc<Workload>,
    route: Router,
    rng: SimRng,
    added_partition_count: usize,
}

/// Makes random changes until the faults end.
pub(crate) async fn run(workload: Rc<Workload>) {
    let mut client = Reconfigurer::new(workload, NAME);
    while client.workload.phase.get() == Phase::Faults {
        let result = match client.rng.next_u64() % 6 {
            0 => client.add_partition().await,
            1 => client.alter_mapping().await,
            2 | 3 => client.alter_broker().await,
            _ => client.alter_topic().await,
        };
        if let Err(error) = result {
            client.workload.log_error(NAME, &error);
        }
        exec::sleep(Duration::from_millis(50 + client.rng.next_u64() % 700)).await;
    }
}

/// Raises the replication throttles with which a follower may never catch up, as an operator must.
/// Returns whether there were any.
pub(crate) async fn raise_low_throttles(workload: &Rc<Workload>) -> bool {
    let mut low = Vec::new();
    for (node, broker) in workload.cluster.brokers() {
        let quotas = &broker.settings().quotas;
        let rates = [
            ("leader.replication.throttled.rate", quotas.leader_rate),
            ("follower.replication.throttled.rate", quotas.follower_rate),
        ];
        let rates = rates
            .into_iter()
            .filter(|(_, rate)| rate.is_some_and(|it| it <= LOW_THROTTLE));
        low.extend(rates.map(|(key, _)| (node.number().to_string(), key)));
    }
    let mut route = Router::new(workload, NAME);
    for (node, key) in &low {
        let rate = Some((100 * LOW_THROTTLE).to_string());
        // If this fails, the caller's next wait for the ISR does.
        let _ = alter_resource(&mut route, (BROKER, node), key, rate).await;
    }
    !low.is_empty()
}

/// Raises `segment.bytes` to its minimum outside the simulator, for the topics that roll so often that
/// a follower, which copies one segment per fetch, may never catch up. Returns whether there were any.
pub(crate) async fn raise_small_segments(workload: &Rc<Workload>) -> bool {
    let mut topics = BTreeSet::new();
    for (_, broker) in workload.cluster.brokers() {
        for partition in broker.catalog().partitions() {
            if partition.with_log(|log| log.segments().count()) > MANY_SEGMENTS {
                topics.insert(partition.name().topic.to_string());
            }
        }
    }
    let mut route = Router::new(workload, NAME);
    for topic in &topics {
        let bytes = Some((1 << 20).to_string());
        // If this fails, the caller's next wait for the ISR does.
        let _ = alter_resource(&mut route, (TOPIC, topic), "segment.bytes", bytes).await;
    }
    !topics.is_empty()
}

impl Reconfigurer {
    pub(crate) fn new(workload: Rc<Workload>, name: &'static str) -> Self {
        Self {
            route: Router::new(&workload, name),
            rng: stream(workload.plan.seed, name),
            workload,
            added_partition_count: 0,
        }
    }

    async fn alter_broker(&mut self) -> Result<(), ClientError> {
        let is_dynamic = |name| broker_key(name).is_ok_and(|key| key.update == Update::Dynamic);
        let settings = settings_of(BROKER_SETTINGS).filter_map(|(name, draw)| match draw {
            Draw::OneOf(values) if is_dynamic(name) => Some((name, values)),
            _ => None,
        });
        let setting = self.draw_setting(&Vec::from_iter(settings));
        // The empty name stands for all brokers.
        let node = 1 + self.rng.next_u64() % u64::from(self.workload.plan.brokers);
        let name = chance(&mut self.rng, 500).then(|| node.to_string());
        self.alter(
            (BROKER, &name.unwrap_or_default()),
            setting,
            "workload.broker-altered",
        )
        .await
    }

    async fn alter_topic(&mut self) -> Result<(), ClientError> {
        let planned = self
            .workload
            .plan
            .all_topics()
            .map(|(it, _)| topic_name(it));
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
        self.alter((TOPIC, &topic), (name, value), "workload.topic-altered")
            .await
    }

    async fn alter_mapping(&mut self) -> Result<(), ClientError> {
        let plan = &self.workload.plan;
        if !plan.has_repeater() {
            return Ok(());
        }
        let rules = crate::process::mapping_rules(plan, one_of(&mut self.rng, &repeater::RULES));
        self.set_rules(rules).await
    }

    pub(crate) async fn set_rules(&mut self, rules: String) -> Result<(), ClientError> {
        self.alter(
            (BROKER, ""),
            ("mqtt.mapping.rules", Some(rules)),
            "workload.mapping-altered",
        )
        .await
    }

    pub(crate) async fn set_drained(
        &mut self,
        node: u8,
        is_drained: bool,
    ) -> Result<(), ClientError> {
        self.alter(
            (BROKER, &node.to_string()),
            ("broker.drained", is_drained.then(|| "true".to_owned())),
            "workload.drain-altered",
        )
        .await
    }

    pub(crate) async fn set_bridges(&mut self, bridges: String) -> Result<(), ClientError> {
        self.alter(
            (BROKER, ""),
            ("mqtt.bridges", Some(bridges)),
            "workload.bridge-added",
        )
        .await
    }

    async fn add_partition(&mut self) -> Result<(), ClientError> {
        let group = self.workload.plan.clients.consumer_group.iter();
        let topic = self.draw_topic(group.map(|_| topic_name(CONSUMER_GROUP_TOPIC)).collect());
        match topic {
            Some(name) => self.add_partition_to(&name).await,
            None => Ok(()),
        }
    }

    pub(crate) async fn add_partition_to(&mut self, name: &str) -> Result<(), ClientError> {
        if self.added_partition_count >= ADDED_PARTITIONS_MAX {
            return Ok(());
        }
        let count = super::direct::partition_count(&self.workload, name) + 1;
        let topic = CreatePartitionsTopic::default()
            .with_name(wire::topic(name))
            .with_count(count)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(2_000);
        let response = self.route.call_any(3, &request).await?;
        let code = wire::only("CreatePartitions", &response.results)?.error_code;
        self.added_partition_count += usize::from(code == 0);
        // An earlier request took effect late, or too few brokers are up.
        if ![INVALID_PARTITIONS, INVALID_REPLICATION_FACTOR].contains(&code) {
            self.check(
                &format!("{name} to {count} partitions"),
                code,
                "workload.partition-added",
            );
        }
        Ok(())
    }

    /// Draws one of `topics` and of the repeater's.
    fn draw_topic(&mut self, mut topics: Vec<String>) -> Option<String> {
        if self.workload.plan.has_repeater() {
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

    async fn alter(
        &mut self,
        resource: (i8, &str),
        (key, value): (&'static str, Option<String>),
        event: &'static str,
    ) -> Result<(), ClientError> {
        let what = format!("{key} of {:?} to {value:?}", resource.1);
        let was_removed = self.is_removed_broker(resource);
        let code = alter_resource(&mut self.route, resource, key, value).await?;
        if code != ResponseError::InvalidRequest.code()
            || !(was_removed || self.is_removed_broker(resource))
        {
            self.check(&what, code, event);
        }
        Ok(())
    }

    /// Whether the resource is a decommissioned broker, which has no settings.
    fn is_removed_broker(&self, (kind, name): (i8, &str)) -> bool {
        let state = self.workload.cluster.latest_metadata().unwrap_or_default();
        kind == BROKER
            && self.workload.plan.decommissions()
            && name
                .parse()
                .is_ok_and(|id| state.broker(BrokerId(id)).is_none())
    }

    fn check(&self, what: &str, code: i16, event: &'static str) {
        let what = format!("change of {what}: error {code}");
        self.route.log(what.clone());
        if code == 0 {
            self.workload.marks.add(event);
        } else if !is_retriable(code) {
            let property = "error codes: a valid change gets only retriable errors";
            self.workload.fail(Failure::safety(property, what));
        }
    }
}

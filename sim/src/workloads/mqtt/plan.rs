//! The MQTT part of a plan.

use std::time::Duration;

use highwater_protocol_mqtt::{QoS, Version};
use highwater_sim_runtime::{SimRng, chance, stream};
use serde::{Deserialize, Serialize};

use super::bridge_plan::BridgePlan;
use super::history::KEEP_ALIVE;
use super::session_plan::{SessionPlan, SharedSubscriptionPlan};
use crate::cluster::SESSIONS_TOPIC;
use crate::history::MAPPED_TOPIC_NAME;
use crate::keys::{Fields, Percent, Seconds, Table, Via, Within, key_names, key_type, ms, number};
use crate::plan::cluster::{draw_message, draw_target};
use crate::plan::{Action, Plan, Profile, Setup, Target, TopicPlan, WorkloadPlan, pick, pick_ms};

/// The share of the busy seeds that have MQTT clients, in permille.
const MQTT_PERMILLE: u32 = 300;

/// The setting that makes a broker announce a Server Keep Alive.
pub(super) const KEEP_ALIVE_LIMIT: &str = "mqtt.max.keep.alive.seconds";

/// The setting that keeps QoS 0 messages for offline sessions.
pub(super) const QUEUE_QOS0: &str = "mqtt.queue.qos0.messages";

/// The settings of a drain.
pub(super) const DRAIN_RATE: &str = "mqtt.drain.clients.per.second";
pub(crate) const WILL_GRACE: &str = "mqtt.drain.will.grace.seconds";

/// The client id that several clients use.
pub(super) const CONTESTED_ID: &str = "shared";

/// The kinds of peer messages that carry MQTT traffic.
const MESSAGE_KINDS: [&str; 10] = [
    "append",
    "append",
    "committed",
    "committed",
    "read",
    "chunk",
    "mqtt",
    "offsets",
    "claimed",
    "retained",
];

pub(super) const COORDINATOR: &str = "session-coordinator";

key_names!(
    VersionKey,
    Version,
    [("3.1.1", Version::V311), ("5", Version::V5)]
);
key_type!(QosKey, u8, QoS, |it| it.level(), |it| QoS::from_level(it)
    .ok_or_else(|| "expected 0, 1 or 2".to_owned()));

/// The MQTT clients of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MqttPlan {
    /// Number of hubs on each broker. A real broker has one per core.
    #[serde(default = "number::<2, _>", with = "Within::<1, 8>")]
    pub hubs: u16,
    /// The expiry interval of the messages that have one, in seconds.
    #[serde(default = "number::<1_000_000, _>")]
    pub message_expiry_s: u32,
    /// Maximum pause between changes of the mapping rules and partition counts, if there are any.
    #[serde(rename = "routing_changes")]
    pub routing_pause_max: Option<Duration>,
    /// Maximum length of an operator's drains and of the pauses between them, if there are any.
    #[serde(rename = "drains")]
    pub drain_time_max: Option<Duration>,
    /// The clients.
    #[serde(skip)]
    pub clients: Vec<MqttClientPlan>,
    /// The bridge to a simulated remote broker, if there is one.
    pub bridge: Option<BridgePlan>,
}

impl MqttPlan {
    /// A message expiry interval that is longer than any clock step.
    pub const LONG_MESSAGE_EXPIRY_S: u32 = 1_000_000;

    /// Adds clients that start replays.
    fn add_replays(&mut self, rng: &mut SimRng) {
        for number in 0..pick(rng, 1, 2) {
            let client = MqttClientPlan::draw(1, rng);
            self.clients.push(MqttClientPlan {
                client_id: format!("replayer{number}"),
                version: Some(Version::V5),
                session: chance(rng, 700).then_some(SessionPlan {
                    expiry: None,
                    discard_permille: 50,
                }),
                subscribe: client.subscribe.map(|it| SubscribePlan {
                    to_all: false,
                    replays: true,
                    ..it
                }),
                ..client
            });
        }
    }
}

/// The configuration of an MQTT client, which has one connection at a time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MqttClientPlan {
    /// The client id. Clients with the same id take over each other's connections.
    #[serde(default)]
    pub client_id: String,
    /// The protocol version; `None` draws one for each connection, or once if the client has a
    /// stored session.
    #[serde(with = "Via::<Option<VersionKey>>")]
    pub version: Option<Version>,
    /// The broker to connect to while faults are injected; `None` draws one for each connection.
    pub node: Option<Target>,
    /// Maximum time after which the client ends a connection; `None` to keep it open.
    #[serde(rename = "lifetime")]
    pub lifetime_max: Option<Duration>,
    /// Maximum pause before a reconnect.
    #[serde(rename = "reconnect", default = "ms::<200>")]
    pub reconnect_max: Duration,
    /// How long after its start the client ends its connection and never returns, unless the faults
    /// have ended by then.
    #[serde(rename = "vanishes")]
    pub vanishes_after: Option<Duration>,
    /// Whether each connection has a will.
    #[serde(rename = "will", default)]
    pub has_will: bool,
    /// The will delay interval of MQTT 5, in whole seconds.
    #[serde(rename = "will_delay_s", default, with = "Via::<Seconds>")]
    pub will_delay: Duration,
    /// How the client uses a stored session, if it has one. No other client may then have its id.
    pub session: Option<SessionPlan>,
    /// How the client publishes, if it does.
    pub publish: Option<PublishPlan>,
    /// How the client subscribes, if it does.
    pub subscribe: Option<SubscribePlan>,
}

/// How an MQTT client publishes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct PublishPlan {
    /// The QoS; `None` draws one for each message.
    #[serde(with = "Via::<Option<QosKey>>")]
    pub qos: Option<QoS>,
    /// Maximum number of messages in a burst, and of unacknowledged messages.
    #[serde(default = "number::<3, _>", with = "Within::<1, 65_535>")]
    pub window: u64,
    /// Maximum pause between bursts.
    #[serde(rename = "pause", default = "ms::<100>")]
    pub pause_max: Duration,
    /// Maximum padding of a payload in bytes, after its unique prefix.
    #[serde(rename = "bytes", default = "number::<100, _>")]
    pub payload_max: u64,
    /// The share of retained messages, in permille.
    #[serde(
        rename = "retain",
        default = "number::<100, _>",
        with = "Via::<Percent>"
    )]
    pub retain_permille: u32,
}

/// How an MQTT client subscribes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SubscribePlan {
    /// Whether each session has a single filter: that of `share`, or else `#` at QoS 2. Otherwise
    /// it subscribes to and unsubscribes from random filters at random times.
    #[serde(rename = "all", default)]
    pub to_all: bool,
    /// Whether most subscriptions are replays. It needs MQTT 5, and excludes `share`.
    #[serde(default)]
    pub replays: bool,
    /// The shared subscription group that each session joins.
    #[serde(rename = "group")]
    pub share: Option<SharedSubscriptionPlan>,
    /// The receive maximum, which only MQTT 5 has.
    #[serde(default = "number::<65_535, _>", with = "Within::<1, 65_535>")]
    pub receive_max: u16,
    /// Maximum pause after each read from the connection while faults are injected.
    #[serde(rename = "pause", default)]
    pub read_pause_max: Duration,
}

impl MqttClientPlan {
    fn validate(&self, others: &[Self]) -> Result<(), String> {
        let id = &self.client_id;
        if others
            .iter()
            .any(|it| it.client_id == *id && it.session.or(self.session).is_some())
        {
            return Err(format!(
                "{id:?} has a session, so no other client may use that id"
            ));
        }
        if self.subscribe.is_some_and(|it| {
            it.replays && (self.version != Some(Version::V5) || it.share.is_some())
        }) {
            return Err("replays need version = \"5\", and no group".to_owned());
        }
        Ok(())
    }

    /// Draws the client `number`. Even numbers always publish, odd numbers always subscribe.
    pub(crate) fn draw(number: u64, rng: &mut SimRng) -> Self {
        let does_both = chance(rng, 400);
        let publish = PublishPlan {
            qos: QoS::from_level(pick(rng, 0, 2) as u8).filter(|_| chance(rng, 300)),
            window: [1, 2, 5, 20][pick(rng, 0, 3) as usize],
            pause_max: pick_ms(rng, 100, 1_500),
            payload_max: [0, 30, 300, 2_000][pick(rng, 0, 3) as usize],
            retain_permille: [0, 50, 300][pick(rng, 0, 2) as usize],
        };
        let subscribe = SubscribePlan {
            to_all: chance(rng, 250),
            replays: false,
            share: None,
            receive_max: [1, 2, 10, u16::MAX][pick(rng, 0, 3) as usize],
            read_pause_max: if chance(rng, 300) {
                pick_ms(rng, 20, 1_000)
            } else {
                Duration::ZERO
            },
        };
        Self {
            client_id: format!("device{number}"),
            version: None,
            node: None,
            lifetime_max: chance(rng, 600).then(|| pick_ms(rng, 500, 10_000)),
            reconnect_max: pick_ms(rng, 200, 3_000),
            vanishes_after: None,
            has_will: chance(rng, 500),
            will_delay: Duration::ZERO,
            session: None,
            publish: (does_both || number % 2 == 0).then_some(publish),
            subscribe: (does_both || number % 2 == 1).then_some(subscribe),
        }
    }
}

impl WorkloadPlan for MqttPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        let profile = Profile::of(plan.seed);
        let permille = if profile == Profile::Busy {
            MQTT_PERMILLE
        } else {
            800
        };
        if !chance(rng, permille) {
            return None;
        }
        let mut topic = TopicPlan::draw(rng);
        if chance(rng, 400) {
            topic.partitions = 1;
        }
        if plan.brokers > 1 {
            topic.replicate(plan.brokers, rng);
        }
        let count = pick(rng, 2, 5);
        let client = |number| MqttClientPlan::draw(number, rng);
        let mut clients: Vec<_> = (0..count).map(client).collect();
        if chance(rng, 500) {
            for number in 0..pick(rng, 2, 3) {
                let client_id = CONTESTED_ID.to_owned();
                let client = MqttClientPlan::draw(number, rng);
                clients.push(MqttClientPlan {
                    client_id,
                    ..client
                });
            }
        }
        if plan.brokers > 1 {
            plan.settings
                .insert(WILL_GRACE, pick(rng, 0, 3).to_string());
            plan.settings
                .insert(DRAIN_RATE, pick(rng, 5, 100).to_string());
        }
        plan.mqtt_topic = Some(topic);
        let mut mqtt = Self {
            drain_time_max: (plan.brokers > 1 && chance(rng, 200))
                .then(|| pick_ms(rng, 500, 5_000)),
            routing_pause_max: chance(rng, 400).then(|| pick_ms(rng, 500, 5_000)),
            hubs: pick(rng, 1, 3) as u16,
            bridge: BridgePlan::draw(plan.seed),
            message_expiry_s: MqttPlan::LONG_MESSAGE_EXPIRY_S,
            clients,
        };
        if plan.brokers > 1 && chance(rng, 250) {
            for _ in 0..pick(rng, 1, 4) {
                let target = draw_target(plan, rng);
                let action = Action::Messages(draw_message(&MESSAGE_KINDS, target, rng));
                let at = pick_ms(rng, 200, 10_000);
                plan.add_step(at, action);
            }
        }
        mqtt.add_sessions(plan, rng);
        mqtt.add_expiry(rng);
        if chance(rng, 350) {
            mqtt.add_replays(rng);
        }
        if chance(rng, 200) {
            plan.settings
                .insert(KEEP_ALIVE_LIMIT, KEEP_ALIVE.as_secs().to_string());
        }
        if chance(&mut stream(plan.seed, "plan.mqtt-queue-qos0"), 150) {
            plan.settings.insert(QUEUE_QOS0, "true".to_owned());
        }
        if mqtt.routing_pause_max.is_none() && chance(rng, 150) {
            super::budget::add(plan, rng);
        }
        super::unread::add(plan);
        Some(mqtt)
    }

    fn parse(file: &Fields<'_>, plan: &mut Plan) -> Result<Option<Self>, String> {
        let mut mqtt: Self = file.table_or_empty("mqtt")?.parse()?;
        for mut client in file.clients::<MqttClientPlan>("mqtt")? {
            if client.client_id.is_empty() {
                client.client_id = format!("device{}", mqtt.clients.len());
            }
            client.validate(&mqtt.clients)?;
            mqtt.clients.push(client);
        }
        if mqtt.clients.is_empty() {
            if file.has("mqtt") || plan.mqtt_topic.is_some() {
                return Err("the MQTT settings need a client of kind \"mqtt\"".to_owned());
            }
            return Ok(None);
        }
        if plan.mqtt_topic.is_none() {
            if plan.topics.len() > 1 {
                return Err("with t1, add a [[topic]] named mqtt.messages".to_owned());
            }
            plan.mqtt_topic = plan.topics.pop();
        }
        for target in mqtt.clients.iter().filter_map(|it| it.node) {
            if target != Target::Coordinator(COORDINATOR) {
                plan.check_target(target)?;
            }
        }
        Ok(Some(mqtt))
    }

    fn write(&self) -> Vec<Table> {
        let nested = ["bridge", "session", "publish", "subscribe"];
        let mut tables = vec![Table::new("[mqtt]").with_tables(self, &nested)];
        tables.extend(
            self.clients
                .iter()
                .map(|it| Table::client("mqtt").with_tables(it, &nested)),
        );
        tables
    }

    fn configure(&self, plan: &Plan, setup: &mut Setup) {
        setup.hubs = self.hubs;
        setup.coordinators.insert(
            COORDINATOR,
            (SESSIONS_TOPIC, self.clients[0].client_id.clone()),
        );
        if self.routing_pause_max.is_some() {
            let mut settings = vec![("retention.ms", "-1".to_owned())];
            settings.extend(plan.tiering_setting());
            setup.add_topic(MAPPED_TOPIC_NAME, 1, settings);
        }
    }

    fn broker_settings(&self, _: &Plan) -> Vec<(&'static str, String)> {
        vec![("mqtt.shared.by.name.groups", "by-*".to_owned())]
    }

    fn on_removed(&self, plan: &mut Plan) {
        let topic = plan.mqtt_topic.take().filter(|_| plan.topics.is_empty());
        plan.topics.extend(topic);
    }
}

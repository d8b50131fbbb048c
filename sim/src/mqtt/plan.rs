//! The MQTT part of a plan. It is drawn last and from random streams of its own, so it changes
//! none of the other draws.

use std::time::Duration;

use highwater_protocol_mqtt::{QoS, Version};
use highwater_sim_runtime::{SimRng, chance, stream};

use crate::mqtt::bridge_plan::BridgePlan;
use crate::mqtt::history::KEEP_ALIVE;
use crate::plan::cluster::{draw_message, draw_target};
use crate::plan::{
    Action, Plan, SessionPlan, SharedSubscriptionPlan, Step, Target, TopicPlan, pick, pick_ms,
};

/// The share of seeds that have MQTT clients, in permille.
const MQTT_PERMILLE: u32 = 300;

/// The setting that makes a broker announce a Server Keep Alive.
pub(super) const KEEP_ALIVE_LIMIT: &str = "mqtt.max.keep.alive.seconds";

/// The settings of a drain.
pub(super) const DRAIN_RATE: &str = "mqtt.drain.clients.per.second";
pub(super) const WILL_GRACE: &str = "mqtt.drain.will.grace.seconds";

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

/// The MQTT clients of a run, and the topic that stores their messages.
#[derive(Clone, Debug)]
pub struct MqttPlan {
    /// `mqtt.messages`. The Kafka clients use it like any other topic.
    pub topic: TopicPlan,
    /// Number of hubs on each broker. A real broker has one per core.
    pub hubs: u16,
    /// The expiry interval of the messages that have one, in seconds.
    pub message_expiry_s: u32,
    /// Maximum pause between changes of the mapping rules and partition counts, if there are any.
    pub routing_pause_max: Option<Duration>,
    /// Maximum length of an operator's drains and of the pauses between them, if there are any.
    pub drain_time_max: Option<Duration>,
    /// The clients.
    pub clients: Vec<MqttClientPlan>,
    /// The bridge to a simulated remote broker, if there is one.
    pub bridge: Option<BridgePlan>,
}

impl MqttPlan {
    /// A message expiry interval that is longer than any clock step.
    pub const LONG_MESSAGE_EXPIRY_S: u32 = 1_000_000;
}

/// The configuration of an MQTT client, which has one connection at a time.
#[derive(Clone, Debug)]
pub struct MqttClientPlan {
    /// The client id. Clients with the same id take over each other's connections.
    pub client_id: String,
    /// The protocol version; `None` draws one for each connection, or once if the client has a
    /// stored session.
    pub version: Option<Version>,
    /// The broker to connect to while faults are injected; `None` draws one for each connection.
    pub node: Option<Target>,
    /// Maximum time after which the client ends a connection; `None` to keep it open.
    pub lifetime_max: Option<Duration>,
    /// Maximum pause before a reconnect.
    pub reconnect_max: Duration,
    /// How long after its start the client ends its connection and never returns, unless the faults
    /// have ended by then.
    pub vanishes_after: Option<Duration>,
    /// Whether each connection has a will.
    pub has_will: bool,
    /// The will delay interval of MQTT 5, in whole seconds.
    pub will_delay: Duration,
    /// How the client uses a stored session, if it has one. No other client may then have its id.
    pub session: Option<SessionPlan>,
    /// How the client publishes, if it does.
    pub publish: Option<PublishPlan>,
    /// How the client subscribes, if it does.
    pub subscribe: Option<SubscribePlan>,
}

/// How an MQTT client publishes.
#[derive(Clone, Copy, Debug)]
pub struct PublishPlan {
    /// The QoS; `None` draws one for each message.
    pub qos: Option<QoS>,
    /// Maximum number of messages in a burst, and of unacknowledged messages.
    pub window: u64,
    /// Maximum pause between bursts.
    pub pause_max: Duration,
    /// Maximum padding of a payload in bytes, after its unique prefix.
    pub payload_max: u64,
    /// The share of retained messages, in permille.
    pub retain_permille: u32,
}

/// How an MQTT client subscribes.
#[derive(Clone, Copy, Debug)]
pub struct SubscribePlan {
    /// Whether each session has a single filter: that of `share`, or else `#` at QoS 2. Otherwise
    /// it subscribes to and unsubscribes from random filters at random times.
    pub to_all: bool,
    /// Whether most subscriptions are replays. It needs MQTT 5, and excludes `share`.
    pub replays: bool,
    /// The shared subscription group that each session joins.
    pub share: Option<SharedSubscriptionPlan>,
    /// The receive maximum, which only MQTT 5 has.
    pub receive_max: u16,
    /// Maximum pause after each read from the connection while faults are injected.
    pub read_pause_max: Duration,
}

impl Plan {
    /// Adds MQTT clients to a share of the plans.
    pub(crate) fn add_mqtt(&mut self) {
        let rng = &mut stream(self.seed, "plan.mqtt");
        if !chance(rng, MQTT_PERMILLE) {
            return;
        }
        let mut topic = TopicPlan::draw(rng);
        if chance(rng, 400) {
            topic.partitions = 1;
        }
        if self.brokers > 1 {
            topic.replicate(self.brokers, rng);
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
        let routing = &mut stream(self.seed, "plan.mqtt.routing");
        let drains = &mut stream(self.seed, "plan.mqtt.drains");
        if self.brokers > 1 {
            self.settings
                .insert(WILL_GRACE, pick(drains, 0, 3).to_string());
            self.settings
                .insert(DRAIN_RATE, pick(drains, 5, 100).to_string());
        }
        self.mqtt = Some(MqttPlan {
            drain_time_max: (self.brokers > 1 && chance(drains, 200))
                .then(|| pick_ms(drains, 500, 5_000)),
            routing_pause_max: chance(routing, 400).then(|| pick_ms(routing, 500, 5_000)),
            topic,
            hubs: pick(rng, 1, 3) as u16,
            bridge: BridgePlan::draw(self.seed),
            message_expiry_s: MqttPlan::LONG_MESSAGE_EXPIRY_S,
            clients,
        });
        if self.brokers > 1 && chance(rng, 250) {
            for _ in 0..pick(rng, 1, 4) {
                let target = draw_target(self, rng);
                let action = Action::Messages(draw_message(&MESSAGE_KINDS, target, rng));
                let at = pick_ms(rng, 200, 10_000);
                self.steps.push(Step { at, action });
            }
            self.steps.sort_by_key(|step| step.at);
        }
    }

    /// Adds clients that start replays to a share of the plans with MQTT clients.
    pub(crate) fn add_mqtt_replays(&mut self) {
        let rng = &mut stream(self.seed, "plan.mqtt.replays");
        let Some(mqtt) = self.mqtt.as_mut().filter(|_| chance(rng, 350)) else {
            return;
        };
        for number in 0..pick(rng, 1, 2) {
            let client = MqttClientPlan::draw(1, rng);
            mqtt.clients.push(MqttClientPlan {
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

    /// In a share of the plans, makes the brokers impose the keep alive on the MQTT 5 clients. The
    /// tenants' clients need a longer one.
    pub(crate) fn add_server_keep_alive(&mut self) {
        let rng = &mut stream(self.seed, "plan.mqtt.keep-alive");
        if self.mqtt.is_some() && !self.has_mqtt_tenants() && chance(rng, 200) {
            self.settings
                .insert(KEEP_ALIVE_LIMIT, KEEP_ALIVE.as_secs().to_string());
        }
    }
}

impl MqttClientPlan {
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

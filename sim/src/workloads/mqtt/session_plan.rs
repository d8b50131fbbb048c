//! Adds stored sessions, will delays and shared subscriptions to the MQTT clients of a plan, and
//! faults that aim at them.

use std::time::Duration;

use highwater_protocol_mqtt::{QoS, Version};
use highwater_sim_runtime::{CrashPoint, SimRng, chance};
use serde::{Deserialize, Serialize};

use super::MqttPlan;
use super::plan::{CONTESTED_ID, MqttClientPlan, QosKey, SubscribePlan};
use crate::cluster::SESSIONS_TOPIC;
use crate::keys::{Percent, Seconds, Via, Within};
use crate::plan::cluster::draw_target;
use crate::plan::fault::{draw_fault, draw_tear};
use crate::plan::{Action, Direction, Fault, Peers, Plan, Qos2Step, Target, pick, pick_ms};

/// The share of the seeds with MQTT clients that have stored sessions, in permille.
const SESSIONS_PERMILLE: u32 = 600;

/// A session expiry in seconds that is longer than any clock step.
const LONG_EXPIRY_S: u64 = 1_000_000;

/// The group that is in `mqtt.shared.by.name.groups`.
pub const BY_NAME_GROUP: usize = 2;

/// How an MQTT client uses a stored session.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SessionPlan {
    /// The session expiry interval of MQTT 5, in whole seconds; `None` for no expiry.
    #[serde(rename = "expiry_s", with = "Via::<Option<Seconds>>")]
    pub expiry: Option<Duration>,
    /// The share of the connections that discard the session, in permille: with a clean start, or
    /// with an expiry of 0. As many change the expiry in their DISCONNECT.
    #[serde(rename = "discards", default, with = "Via::<Percent>")]
    pub discard_permille: u32,
}

/// A client's membership in a shared subscription group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SharedSubscriptionPlan {
    /// The group: 0, 1 or [`BY_NAME_GROUP`].
    #[serde(with = "Within::<0, 2>")]
    pub group: usize,
    /// The QoS of the subscription.
    #[serde(
        rename = "group_qos",
        default = "at_least_once",
        with = "Via::<QosKey>"
    )]
    pub qos: QoS,
}

impl MqttPlan {
    /// Gives clients stored sessions, in a share of the plans.
    pub(super) fn add_sessions(&mut self, plan: &mut Plan, rng: &mut SimRng) {
        if !chance(rng, SESSIONS_PERMILLE) {
            return;
        }
        for (number, client) in self.clients.iter_mut().enumerate() {
            client.will_delay = Duration::from_secs([0, 1, 3][pick(rng, 0, 2) as usize]);
            // The first two clients are a publisher and a subscriber.
            if client.client_id != CONTESTED_ID && (number < 2 || chance(rng, 500)) {
                client.store_session(rng);
            }
        }
        if chance(rng, 500) {
            let qos = QoS::from_level([0, 1, 1, 2, 2][pick(rng, 0, 4) as usize]);
            let qos = qos.expect("the levels are valid");
            let is_by_name = chance(rng, 400);
            let main_group = if is_by_name { BY_NAME_GROUP } else { 0 };
            for number in 0..pick(rng, 2, 3) {
                let group = if number == 2 && chance(rng, 300) {
                    1
                } else {
                    main_group
                };
                let member =
                    MqttClientPlan::draw_member(number, SharedSubscriptionPlan { group, qos }, rng);
                self.clients.push(member);
            }
        }
        for _ in 0..pick(rng, 0, 2) {
            add_fault(plan, rng);
        }
    }

    /// Lets messages expire and clients vanish, in a share of the plans that have MQTT clients.
    pub(super) fn add_expiry(&mut self, rng: &mut SimRng) {
        if chance(rng, 400) {
            self.message_expiry_s = pick(rng, 1, 5) as u32;
        }
        let vanish_permille = [0, 300, 700][pick(rng, 0, 2) as usize];
        // The first client publishes until the end.
        for client in &mut self.clients[1..] {
            if !chance(rng, vanish_permille) {
                continue;
            }
            client.vanishes_after = Some(pick_ms(rng, 1_000, 15_000));
            if let Some(session) = client.session.as_mut().filter(|_| chance(rng, 700)) {
                session.expiry = Some(Duration::from_secs(pick(rng, 1, 10)));
                client.version = Some(Version::V5);
            }
        }
    }
}

impl MqttClientPlan {
    fn store_session(&mut self, rng: &mut SimRng) {
        let expiry_s = [
            None,
            Some(LONG_EXPIRY_S),
            Some(LONG_EXPIRY_S),
            Some(1),
            Some(3),
        ];
        self.session = Some(SessionPlan {
            expiry: expiry_s[pick(rng, 0, 4) as usize].map(Duration::from_secs),
            discard_permille: [0, 0, 100, 300][pick(rng, 0, 3) as usize],
        });
        self.lifetime_max = chance(rng, 850).then(|| pick_ms(rng, 500, 5_000));
        self.reconnect_max = pick_ms(rng, 100, 6_000);
    }

    fn draw_member(number: u64, share: SharedSubscriptionPlan, rng: &mut SimRng) -> Self {
        let client = Self::draw(1, rng);
        let subscribe = client.subscribe.map(|subscribe| SubscribePlan {
            to_all: chance(rng, 600),
            share: Some(share),
            ..subscribe
        });
        let mut member = Self {
            client_id: format!("member{number}"),
            publish: None,
            subscribe,
            ..client
        };
        if chance(rng, 600) {
            member.store_session(rng);
        }
        member
    }
}

fn at_least_once() -> QoS {
    QoS::AtLeastOnce
}

fn add_fault(plan: &mut Plan, rng: &mut SimRng) {
    let at = pick_ms(rng, 1_000, 12_000);
    let (limit, down) = (Duration::from_secs(1), pick_ms(rng, 10, 2_000));
    let fault = if chance(rng, 700) {
        Fault::CrashInQos2 {
            step: Qos2Step::ALL[pick(rng, 0, Qos2Step::ALL.len() as u64 - 1) as usize],
            limit,
            down,
            tear: chance(rng, 500).then(|| draw_tear(rng)),
        }
    } else {
        let points = [
            ("sync", SESSIONS_TOPIC),
            ("sync", ".wal"),
            ("rename", SESSIONS_TOPIC),
        ];
        let (op, file) = points[pick(rng, 0, 2) as usize];
        Fault::PowerAt {
            trap: CrashPoint {
                op: op.to_owned(),
                file: file.to_owned(),
            },
            limit,
            down,
            tear: draw_tear(rng),
        }
    };
    let target = if chance(rng, 600) {
        Target::Coordinator(super::plan::COORDINATOR)
    } else {
        draw_target(plan, rng)
    };
    let machine = |fault| Action::Machine { target, fault };
    let action = match pick(rng, 0, 4) {
        _ if plan.brokers == 1 => machine(fault),
        0 => machine(draw_fault("pause", rng)),
        1 => Action::Isolate {
            target,
            from: Peers::Others,
            direction: Direction::Both,
            // Sometimes for so long that the broker's connections count as lost.
            lasts: pick_ms(rng, 1_000, 14_000),
        },
        _ => machine(fault),
    };
    plan.add_step(at, action);
}

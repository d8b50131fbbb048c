//! The part of a plan for login, ACLs and quotas.

use std::time::Duration;

use highwater_metadata::settings::Protocol;
use highwater_sim_runtime::{SimRng, chance, stream};
use serde::{Deserialize, Serialize};

use crate::keys::{Fields, Table, ms};
use crate::plan::{Plan, Setup, WorkloadPlan, one_of, pick_ms};

/// The share of seeds that run with authorization, in permille.
const SECURE_PERMILLE: u32 = 150;

/// The brokers enforce ACLs and have SASL listeners, and an admin client changes users, ACLs and
/// quotas. The clients of the other workloads are super users.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SecurePlan {
    /// Maximum pause between two requests of the admin client.
    #[serde(rename = "pause", default = "ms::<300>")]
    pub pause_max: Duration,
    /// The brokers' `connections.max.reauth.ms`, if set.
    #[serde(rename = "reauth")]
    pub reauthentication: Option<Duration>,
    /// Whether each tenant has a Kafka client.
    #[serde(default)]
    pub kafka: bool,
    /// Whether each tenant has an MQTT client.
    #[serde(default)]
    pub mqtt: bool,
    /// Whether the brokers have `mqtt.acl.mode=mosquitto` and `mqtt.drop.denied.publishes`.
    #[serde(default)]
    pub mosquitto: bool,
    /// Whether these clients only test a small `mqtt.max.retained.bytes`. The plan must have no other
    /// MQTT publishers.
    #[serde(default)]
    pub retained_limit: bool,
    /// Whether a client produces and fetches faster than its quotas allow.
    #[serde(default)]
    pub quota: bool,
    /// The brokers' `audit.topic.enable`.
    #[serde(rename = "audit", default)]
    pub audit_topic: bool,
    /// Whether `sasl.enabled.mechanisms` has only PLAIN.
    #[serde(default)]
    pub plain_only: bool,
    /// Whether the brokers have a login hook, through which devices log in.
    #[serde(default)]
    pub hook: bool,
    /// The brokers' `login.hook.allow.super.users`.
    #[serde(default)]
    pub hook_super_users: bool,
    /// What a greedy user exhausts.
    pub greedy: Option<Attack>,
    /// Whether the greedy user makes the brokers evict producers and transactional ids.
    #[serde(default)]
    pub eviction: bool,
}

/// The resource that a greedy user exhausts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Attack {
    /// The memory for unfinished requests.
    Requests,
    /// The memory for unread responses.
    Responses,
    /// The memory for group members.
    Members,
    /// The memory for committed offsets.
    Offsets,
    /// Stored MQTT sessions. Needs [`SecurePlan::mqtt`].
    Sessions,
}

impl Attack {
    /// All attacks; the last needs MQTT.
    pub const ALL: [Self; 5] = [
        Self::Requests,
        Self::Responses,
        Self::Members,
        Self::Offsets,
        Self::Sessions,
    ];

    /// How many connections the greedy user has at once.
    pub const CONNECTIONS: u16 = 16;

    /// The name in scenario files.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The setting of the limit, and a value whose headroom suffices for all other clients.
    pub fn limit(self) -> (&'static str, usize) {
        match self {
            Self::Requests => ("queued.max.request.bytes", 512 << 10),
            Self::Responses => ("testing.memory.kind.bytes", 64 << 10),
            Self::Members | Self::Offsets => ("testing.memory.state.bytes", 4 << 20),
            Self::Sessions => ("mqtt.max.sessions", 256),
        }
    }
}

impl WorkloadPlan for SecurePlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        if !chance(rng, SECURE_PERMILLE) {
            return None;
        }
        let mqtt = chance(rng, 600);
        let attacks = &Attack::ALL[..Attack::ALL.len() - usize::from(!mqtt)];
        for attack in attacks {
            plan.settings.remove(attack.limit().0);
        }
        if mqtt {
            // The tenants need a longer keep alive, and their topic would share the budget.
            plan.settings.remove("mqtt.max.keep.alive.seconds");
            plan.settings.remove("mqtt.retention.bytes");
        }
        let hook_rng = &mut stream(plan.seed, "plan.security.hook");
        let hook = chance(hook_rng, 400);
        let mut secure = Self {
            hook,
            hook_super_users: hook && chance(hook_rng, 300),
            pause_max: pick_ms(rng, 100, 1_000),
            reauthentication: chance(rng, 500).then(|| pick_ms(rng, 700, 3_000)),
            retained_limit: false,
            kafka: !mqtt || chance(rng, 600),
            mqtt,
            mosquitto: mqtt && plan.seed.is_multiple_of(3),
            quota: chance(rng, 400),
            audit_topic: chance(rng, 400),
            greedy: chance(rng, 500).then(|| one_of(rng, attacks)),
            plain_only: chance(rng, 100),
            eviction: false,
        };
        if secure.greedy.is_none() {
            secure.eviction = true;
            // What a kind of state keeps protects the producers of the other workloads.
            plan.settings.remove("knob.eviction.kept.divisor");
        }
        Some(secure)
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        file.table("secure")?.map(|it| it.parse()).transpose()
    }

    fn write(&self) -> Vec<Table> {
        vec![Table::new("[secure]").with(self)]
    }

    fn configure(&self, _: &Plan, setup: &mut Setup) {
        setup.has_replicated_defaults = true;
        setup.fills_state |= self.greedy.is_some() || self.retained_limit || self.eviction;
        setup.further_clients += 2
            * (usize::from(self.kafka) + usize::from(self.mqtt) + usize::from(self.quota))
            + usize::from(self.hook) * super::clients::HOOK_DEVICE_COUNT
            + usize::from(self.eviction) * super::clients::eviction::CONNECTIONS
            + self.greedy.map_or(0, |_| Attack::CONNECTIONS.into());
        setup.sasl_listeners.push(Protocol::Kafka);
        if self.mqtt {
            setup.hubs = setup.hubs.max(1);
            setup.sasl_listeners.push(Protocol::Mqtt);
            setup.mapping_rules.push(super::clients::mapping_rule());
        }
    }

    fn broker_settings(&self, _: &Plan) -> Vec<(&'static str, String)> {
        super::clients::broker_settings(*self)
    }
}

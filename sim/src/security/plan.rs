//! The part of a plan for login, ACLs and quotas. It is drawn from a random stream of its own, so it
//! changes none of the other draws.

use std::time::Duration;

use highwater_sim_runtime::{chance, stream};

use crate::mqtt::clients::one_of;
use crate::plan::{Plan, pick_ms};

/// The share of seeds that run with authorization, in permille.
const SECURE_PERMILLE: u32 = 150;

/// The brokers enforce ACLs and have SASL listeners, and an admin client changes users, ACLs and
/// quotas. The clients of the other workloads are super users.
#[derive(Clone, Copy, Debug)]
pub struct SecurePlan {
    /// Maximum pause between two requests of the admin client.
    pub pause_max: Duration,
    /// The brokers' `connections.max.reauth.ms`, if set.
    pub reauthentication: Option<Duration>,
    /// Whether each tenant has a Kafka client.
    pub kafka: bool,
    /// Whether each tenant has an MQTT client.
    pub mqtt: bool,
    /// Whether these clients only test a small `mqtt.max.retained.bytes`. The plan must have no other
    /// MQTT publishers.
    pub retained_limit: bool,
    /// Whether a client produces and fetches faster than its quotas allow.
    pub quota: bool,
    /// The brokers' `audit.topic.enable`.
    pub audit_topic: bool,
    /// What a greedy user exhausts.
    pub greedy: Option<Attack>,
}

/// The resource that a greedy user exhausts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    pub fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Responses => "responses",
            Self::Members => "members",
            Self::Offsets => "offsets",
            Self::Sessions => "sessions",
        }
    }

    /// The setting of the limit, and a value whose headroom suffices for all other clients.
    pub fn limit(self) -> (&'static str, usize) {
        match self {
            Self::Requests => ("queued.max.request.bytes", 512 << 10),
            Self::Responses => ("queued.max.response.bytes", 256 << 10),
            Self::Members => ("group.coordinator.max.bytes", 4 << 20),
            Self::Offsets => ("group.coordinator.offsets.max.bytes", 1 << 20),
            Self::Sessions => ("mqtt.max.sessions", 256),
        }
    }
}

impl SecurePlan {
    /// The number of clients that log in.
    pub fn client_count(&self) -> usize {
        2 * (usize::from(self.kafka) + usize::from(self.mqtt) + usize::from(self.quota))
            + self.greedy.map_or(0, |_| Attack::CONNECTIONS.into())
    }
}

impl Plan {
    /// Adds login, ACLs and quotas to a share of the plans.
    pub(crate) fn add_secure(&mut self) {
        let rng = &mut stream(self.seed, "plan.secure");
        if !chance(rng, SECURE_PERMILLE) {
            return;
        }
        let mqtt = chance(rng, 600);
        let attacks = &Attack::ALL[..Attack::ALL.len() - usize::from(!mqtt)];
        self.secure = Some(SecurePlan {
            pause_max: pick_ms(rng, 100, 1_000),
            reauthentication: chance(rng, 500).then(|| pick_ms(rng, 700, 3_000)),
            retained_limit: false,
            kafka: !mqtt || chance(rng, 600),
            mqtt,
            quota: chance(rng, 400),
            audit_topic: chance(rng, 400),
            greedy: chance(rng, 500).then(|| one_of(rng, attacks)),
        });
    }
}

//! The part of a plan for login, ACLs and quotas. It is drawn from a random stream of its own, so it
//! changes none of the other draws.

use std::time::Duration;

use highwater_sim_runtime::{chance, stream};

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
    /// Whether a client produces and fetches faster than its quotas allow.
    pub quota: bool,
    /// The brokers' `audit.topic.enable`.
    pub audit_topic: bool,
}

impl SecurePlan {
    /// The number of clients that log in.
    pub fn client_count(&self) -> usize {
        2 * (usize::from(self.kafka) + usize::from(self.mqtt) + usize::from(self.quota))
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
        self.secure = Some(SecurePlan {
            pause_max: pick_ms(rng, 100, 1_000),
            reauthentication: chance(rng, 500).then(|| pick_ms(rng, 700, 3_000)),
            kafka: !mqtt || chance(rng, 600),
            mqtt,
            quota: chance(rng, 400),
            audit_topic: chance(rng, 400),
        });
    }
}

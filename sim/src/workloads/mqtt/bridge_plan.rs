//! The bridge of a run: its draw, its table in a scenario file, and its definition.

use std::time::Duration;

use highwater_sim_runtime::{chance, stream};
use serde::{Deserialize, Serialize};

use crate::keys::{ms, yes};
use crate::plan::pick_ms;

/// A bridge that forwards all topics below its prefixes in both directions.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct BridgePlan {
    /// When an admin client adds the bridge, after the start of the clients.
    #[serde(rename = "starts", default)]
    pub starts_after: Duration,
    /// Whether it uses MQTT 5, and not 3.1.1.
    #[serde(rename = "v5", default = "yes")]
    pub is_v5: bool,
    /// Whether it has a `local.prefix`.
    #[serde(rename = "local_prefix", default)]
    pub has_local_prefix: bool,
    /// Whether it has a `remote.prefix`.
    #[serde(rename = "remote_prefix", default)]
    pub has_remote_prefix: bool,
    /// Maximum time for which the remote broker serves a connection while faults are injected.
    #[serde(rename = "lifetime", default = "ms::<4_000>")]
    pub lifetime_max: Duration,
    /// Maximum length of an outage of the remote broker.
    #[serde(rename = "outage", default = "ms::<1_000>")]
    pub outage_max: Duration,
    /// Maximum pause between two edits of the definition, if there are any.
    #[serde(rename = "edits")]
    pub edit_pause_max: Option<Duration>,
}

impl BridgePlan {
    /// The options that an edit chooses from. All match the same topics, so the whole backlog must be kept.
    pub(crate) const OPTIONS: [&str; 4] = [
        "both=#",
        "both=# max.inflight.messages=5",
        "in=# out=+/#",
        "in=# out=+ out=+/+/#",
    ];

    /// Draws a bridge for a share of the seeds.
    pub(super) fn draw(seed: u64) -> Option<Self> {
        let rng = &mut stream(seed, "plan.mqtt.bridge");
        chance(rng, 350).then(|| Self {
            starts_after: pick_ms(rng, 200, 4_000),
            is_v5: chance(rng, 700),
            has_local_prefix: chance(rng, 500),
            has_remote_prefix: chance(rng, 700),
            lifetime_max: pick_ms(rng, 2_000, 15_000),
            outage_max: pick_ms(rng, 200, 5_000),
            edit_pause_max: chance(rng, 500).then(|| pick_ms(rng, 1_500, 6_000)),
        })
    }

    /// The local and the remote prefix.
    pub(super) fn prefixes(self) -> (&'static str, &'static str) {
        (
            if self.has_local_prefix { "a/" } else { "" },
            if self.has_remote_prefix {
                "site/7/"
            } else {
                ""
            },
        )
    }

    /// The name at the remote broker of the local topic `name`, if the bridge covers it.
    pub(super) fn remote_name(self, name: &str) -> Option<String> {
        let (local, remote) = self.prefixes();
        let rest = name
            .strip_prefix(local)
            .filter(|_| !name.starts_with('$'))?;
        Some(format!("{remote}{rest}"))
    }

    /// The value of `mqtt.bridges`.
    pub(crate) fn definition(self, address: &str, options: &str) -> String {
        let (local, remote) = self.prefixes();
        let version = if self.is_v5 { "5" } else { "3.1.1" };
        let mut text = format!("cloud mqtt://{address} {options} version={version}");
        for (side, prefix) in [("local", local), ("remote", remote)] {
            if !prefix.is_empty() {
                text += &format!(" {side}.prefix={prefix}");
            }
        }
        text
    }
}

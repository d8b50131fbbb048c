//! The bridge of a run: its draw, its table in a scenario file, and its definition.

use std::time::Duration;

use highwater_sim_runtime::{chance, stream};

use crate::plan::pick_ms;
use crate::scenario::document::Table;
use crate::scenario::fields::Fields;

/// A bridge that forwards all topics below its prefixes in both directions.
#[derive(Clone, Copy, Debug)]
pub struct BridgePlan {
    /// When an admin client adds the bridge, after the start of the clients.
    pub starts_after: Duration,
    /// Whether it uses MQTT 5, and not 3.1.1.
    pub is_v5: bool,
    /// Whether it has a `local.prefix`.
    pub has_local_prefix: bool,
    /// Whether it has a `remote.prefix`.
    pub has_remote_prefix: bool,
    /// Maximum time for which the remote broker serves a connection while faults are injected.
    pub lifetime_max: Duration,
    /// Maximum length of an outage of the remote broker.
    pub outage_max: Duration,
}

impl BridgePlan {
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
        })
    }

    /// Reads the table `mqtt.bridge`.
    pub(super) fn parse(fields: Fields<'_>) -> Result<Self, String> {
        let plan = Self {
            starts_after: fields.time("starts")?.unwrap_or_default(),
            is_v5: fields.flag("v5")?.unwrap_or(true),
            has_local_prefix: fields.flag("local_prefix")?.unwrap_or(false),
            has_remote_prefix: fields.flag("remote_prefix")?.unwrap_or(false),
            lifetime_max: fields.time("lifetime")?.unwrap_or(Duration::from_secs(4)),
            outage_max: fields.time("outage")?.unwrap_or(Duration::from_secs(1)),
        };
        fields.done().map(|()| plan)
    }

    /// Adds the keys that [`BridgePlan::parse`] reads to the table `mqtt`, below `key`.
    pub(crate) fn write(mqtt: Table, key: &str, plan: Self) -> Table {
        mqtt.time(&format!("{key}.starts"), plan.starts_after)
            .plain(&format!("{key}.v5"), plan.is_v5)
            .plain(&format!("{key}.local_prefix"), plan.has_local_prefix)
            .plain(&format!("{key}.remote_prefix"), plan.has_remote_prefix)
            .time(&format!("{key}.lifetime"), plan.lifetime_max)
            .time(&format!("{key}.outage"), plan.outage_max)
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
    pub(crate) fn definition(self, address: &str) -> String {
        let (local, remote) = self.prefixes();
        let version = if self.is_v5 { "5" } else { "3.1.1" };
        let mut text = format!("cloud mqtt://{address} both=# version={version}");
        for (side, prefix) in [("local", local), ("remote", remote)] {
            if !prefix.is_empty() {
                text += &format!(" {side}.prefix={prefix}");
            }
        }
        text
    }
}

//! The releases that the brokers of a plan run.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, Tear, chance};
use highwater_types::{ClusterLevel, LevelRange};
use serde::{Deserialize, Serialize};

use super::fault::draw_tear;
use super::fault_keys::CrashKeys;
use super::{Action, Fault, Plan, Step, pick_ms};
use crate::keys::{Via, Within, ms};

/// The highest level of the old release, which is the product.
pub(crate) const OLD: ClusterLevel = ClusterLevel::LATEST;

/// The highest level of the new release, which only tests have.
pub(crate) const NEW: ClusterLevel = ClusterLevel::TESTING;

/// The levels of the offline tools, which are those of the new release.
pub(crate) const TOOL_LEVELS: LevelRange = LevelRange::up_to(NEW);

/// The broker setting that selects the release.
pub(crate) const LEVEL_MAX_KEY: &str = "testing.cluster.level.max";

pub(crate) const INITIAL_LEVEL_KEY: &str = "initial.cluster.level";

/// The parts of an upgrade that are not faults. By default, it starts with the old release everywhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpgradePlan {
    /// The brokers up to this number have the new release from the beginning.
    #[serde(with = "Within::<0, 9>")]
    pub new_brokers: u8,
    /// The maximum pause of an operator who tries a group setting of the new level.
    #[serde(rename = "labels")]
    pub label_pause_max: Option<Duration>,
}

/// How a broker is restarted with another release.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Restart {
    /// The downtime.
    #[serde(default = "ms::<100>")]
    pub down: Duration,
    /// Whether the process is killed instead of shut down cleanly.
    #[serde(default)]
    pub kill: bool,
    /// If set, the machine loses power instead, and this unsynced data survives.
    #[serde(with = "Via::<CrashKeys>")]
    pub tear: Option<Tear>,
    /// Whether the disk is replaced with an empty one instead.
    #[serde(default)]
    pub wipe: bool,
}

impl Restart {
    /// The fault that restarts the broker.
    pub fn fault(self) -> Fault {
        let down = self.down;
        match self.tear {
            _ if self.wipe => Fault::Wipe { down },
            Some(tear) => Fault::Power { down, tear },
            None if self.kill => Fault::Kill { down },
            None => Fault::Stop { down },
        }
    }

    pub(crate) fn draw(rng: &mut SimRng, wipe: bool) -> Self {
        Self {
            down: pick_ms(rng, 5, 400),
            kill: chance(rng, 400),
            tear: chance(rng, 200).then(|| draw_tear(rng)),
            wipe,
        }
    }
}

fn is_upgrade(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Upgrade(_) | Fault::RollBack(_) | Fault::Finalize { .. }
    )
}

pub(crate) fn is_upgrade_step(step: &Step) -> bool {
    matches!(&step.action, Action::Machine { fault, .. } if is_upgrade(fault))
}

impl Plan {
    /// Whether the run has any part of an upgrade.
    pub fn upgrades(&self) -> bool {
        self.upgrade != UpgradePlan::default() || self.steps.iter().any(is_upgrade_step)
    }

    /// The highest level of the release with which broker `node` first starts.
    pub(crate) fn first_release(&self, node: u8) -> ClusterLevel {
        if node <= self.upgrade.new_brokers {
            NEW
        } else {
            OLD
        }
    }

    /// The level at which the cluster must be created.
    pub(crate) fn initial_level(&self) -> ClusterLevel {
        let configured = self
            .settings
            .get(INITIAL_LEVEL_KEY)
            .and_then(|it| it.parse().ok());
        configured.map_or(self.first_release(self.brokers), ClusterLevel)
    }
}

//! The upgrade in a plan: its random generation, and the table `upgrade` of a scenario file.

use std::time::Duration;

use highwater_sim_runtime::{CrashPoint, SimRng, Tear, chance, stream};
use highwater_types::ClusterLevel;
use serde::{Deserialize, Serialize};

use super::{NEW, OLD};
use crate::plan::fault::{draw_fault, draw_tear};
use crate::plan::{Action, Fault, Plan, SequentialFault, Step, Target, pick, pick_ms};
use crate::scenario::document::Table;
use crate::scenario::fault_keys::{CrashKeys, Via, ms};
use crate::scenario::fields::Fields;

/// The share of seeds that have an upgrade, in permille.
const UPGRADE_PERMILLE: u32 = 200;
const INITIAL_LEVEL_KEY: &str = "initial.cluster.level";

/// The parts of an upgrade that are not faults. By default, it starts with the old release everywhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UpgradePlan {
    /// The brokers up to this number have the new release from the beginning.
    pub new_brokers: u8,
    /// The maximum pause of an operator who tries a group setting of the new level.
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

    fn draw(rng: &mut SimRng, wipe: bool) -> Self {
        Self {
            down: pick_ms(rng, 5, 400),
            kill: chance(rng, 400),
            tear: chance(rng, 200).then(|| draw_tear(rng)),
            wipe,
        }
    }
}

impl UpgradePlan {
    pub(crate) fn parse(fields: &Fields<'_>) -> Result<Self, String> {
        let plan = Self {
            new_brokers: fields.number_in("new_brokers", 0..=9)?.unwrap_or(0) as u8,
            label_pause_max: fields.time("labels")?,
        };
        fields.done().map(|()| plan)
    }

    pub(crate) fn write(self) -> Table {
        Table::new("[upgrade]")
            .plain("new_brokers", self.new_brokers)
            .optional("labels", self.label_pause_max, Table::time)
    }
}

/// Faults that follow each other closely, each with its broker.
type Stage = Vec<(u8, Fault)>;

impl Plan {
    /// Whether the run has any part of an upgrade.
    pub fn upgrades(&self) -> bool {
        self.upgrade != UpgradePlan::default()
            || self.steps.iter().any(is_upgrade_step)
            || self
                .sequential_faults
                .iter()
                .any(|it| is_upgrade(&it.fault))
    }

    /// The plan without its upgrade, if it has one.
    pub(crate) fn without_upgrade(&self) -> Option<Self> {
        let mut plan = self.upgrades().then(|| self.clone())?;
        plan.upgrade = UpgradePlan::default();
        plan.steps.retain(|it| !is_upgrade_step(it));
        plan.sequential_faults.retain(|it| !is_upgrade(&it.fault));
        Some(plan)
    }

    /// The highest level of the release with which broker `node` first starts.
    pub(crate) fn first_release(&self, node: u8) -> ClusterLevel {
        if node <= self.upgrade.new_brokers || !self.upgrades() {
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

    /// Adds an upgrade to a share of the plans, between and during their other faults.
    pub(crate) fn add_upgrade(&mut self) {
        let rng = &mut stream(self.seed, "plan.upgrade");
        if !chance(rng, UPGRADE_PERMILLE) {
            return;
        }
        let new_brokers = if chance(rng, 400) {
            self.any_broker(rng)
        } else {
            0
        };
        self.upgrade = UpgradePlan {
            new_brokers,
            label_pause_max: Some(pick_ms(rng, 200, 2_000)),
        };
        if new_brokers == self.brokers && chance(rng, 750) {
            self.settings.insert(INITIAL_LEVEL_KEY, OLD.to_string());
        }
        let stages = self.draw_stages(rng);
        let interval = self.safety / (stages.len() as u32 + 1);
        let mut index = 0;
        for (stage, nth) in stages.into_iter().zip(1..) {
            let mut pause = interval.mul_f64(pick(rng, 1, 50) as f64 / 100.0);
            let mut at = interval * nth - interval / 2;
            index = self
                .sequential_faults
                .len()
                .min(index + usize::from(chance(rng, 400)));
            for (node, fault) in stage {
                at += pause;
                if self.brokers == 1 {
                    self.sequential_faults.insert(
                        index,
                        SequentialFault {
                            after: pause,
                            fault,
                        },
                    );
                    index += 1;
                } else {
                    self.steps.push(Step {
                        at,
                        action: Action::Machine {
                            target: Target::Node(node),
                            fault,
                        },
                    });
                }
                pause = pick_ms(rng, 1, 60);
            }
        }
        self.steps.sort_by_key(|step| step.at);
    }

    fn draw_stages(&self, rng: &mut SimRng) -> Vec<Stage> {
        let upgrade = |rng: &mut _, node| (node, Fault::Upgrade(Restart::draw(rng, false)));
        let roll_back = |rng: &mut _, node, wipe| (node, Fault::RollBack(Restart::draw(rng, wipe)));
        let finalize = |rng: &mut _, lasts| (self.any_broker(rng), Fault::Finalize { lasts });
        let mut stages = Vec::new();
        for node in self.upgrade.new_brokers + 1..=self.brokers {
            let place = pick(rng, 0, stages.len() as u64) as usize;
            stages.insert(place, vec![upgrade(rng, node)]);
        }
        if chance(rng, 500) {
            // Premature, and often while a broker is down.
            let (place, lasts) = (
                pick(rng, 0, stages.len() as u64 / 2) as usize,
                pick_ms(rng, 10, 2_000),
            );
            stages.insert(place, vec![finalize(rng, lasts)]);
        }
        for _ in 0..pick(rng, 0, 2) {
            let node = self.any_broker(rng);
            let mut stage = vec![roll_back(rng, node, false)];
            if chance(rng, 700) {
                // Either the registration or the new level wins this race.
                let (place, lasts) = (pick(rng, 0, 1) as usize, pick_ms(rng, 10, 1_500));
                stage.insert(place, finalize(rng, lasts));
            }
            stages.extend([stage, vec![upgrade(rng, node)]]);
        }
        let node = self.any_broker(rng);
        let mut stage = vec![finalize(rng, self.safety / 2)];
        stage.extend(draw_level_write_fault(rng).map(|fault| (node, fault)));
        // Only a plan with storage faults has enough replicas to lose a disk.
        let wipe = !self.preserves_durable_data() && chance(rng, 700);
        let other = self.any_broker(rng);
        stages.extend([
            stage,
            vec![roll_back(rng, node, false)],
            vec![upgrade(rng, node)],
            vec![roll_back(rng, other, wipe)],
        ]);
        stages
    }

    fn any_broker(&self, rng: &mut SimRng) -> u8 {
        pick(rng, 1, self.brokers.into()) as u8
    }
}

/// Draws a fault that may make `highwater.meta` lag behind the quorum.
fn draw_level_write_fault(rng: &mut SimRng) -> Option<Fault> {
    let op = match pick(rng, 0, 5) {
        0 => "append",
        1 => "rename",
        2 => return Some(Fault::FailAppends { count: 3 }),
        3 => return Some(draw_fault("full", rng)),
        _ => return None,
    };
    Some(Fault::PowerAt {
        trap: CrashPoint {
            op: op.to_owned(),
            file: "highwater.meta".to_owned(),
        },
        limit: Duration::from_millis(500),
        down: pick_ms(rng, 5, 400),
        tear: draw_tear(rng),
    })
}

fn is_upgrade(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Upgrade(_) | Fault::RollBack(_) | Fault::Finalize { .. }
    )
}

fn is_upgrade_step(step: &Step) -> bool {
    matches!(&step.action, Action::Machine { fault, .. } if is_upgrade(fault))
}

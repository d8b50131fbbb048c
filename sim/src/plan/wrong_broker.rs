//! One broker whose clock, volume or settings file differs from the others'. No checker excuses a
//! deletion because of it. Source: `docs/users/guarantees.md`, "What deletes data".

use std::time::Duration;

use highwater_sim_runtime::{chance, stream};

use super::{Action, Fault, Plan, Target, TopicPlan, pick, pick_ms, rare};

/// The startup settings of [`Plan::wrong_settings`].
const WRONG_SETTINGS: [(&str, &str); 2] = [
    ("log.retention.ms", "1"),
    ("log.cleaner.delete.retention.ms", "0"),
];

impl Plan {
    /// Gives one broker of some clusters any of the three.
    pub(super) fn add_wrong_broker(&mut self) {
        let rng = &mut stream(self.seed, "plan.wrong-broker");
        if self.brokers < 3 || !chance(rng, 200) {
            return;
        }
        let node = pick(rng, 1, self.brokers.into()) as u8;
        if chance(rng, 500)
            && self
                .all_topics()
                .all(|(_, topic)| self.stays_replicated(topic))
        {
            self.wrong_settings = node;
        }
        let volume = Fault::SmallVolume {
            bytes: 1 << pick(rng, 13, 20),
        };
        for fault in [rare::step_clock(self, rng), volume] {
            let (at, target) = (pick_ms(rng, 1, 5_000), Target::Node(node));
            let at = if chance(rng, 500) { Duration::ZERO } else { at };
            if chance(rng, 500) {
                self.add_step(at, Action::Machine { target, fault });
            }
        }
        if let Fault::ClockStep { by_ms } = rare::step_clock(self, rng)
            && !self.steps_clocks()
            && self.first_rebuild_at().is_none()
            && chance(rng, 700)
        {
            self.clocks[usize::from(node) - 1].offset_ms = by_ms;
        }
    }

    /// Whether `topic` never has a single replica. That one would be a majority, so its broker's defaults
    /// and volume would apply.
    pub(crate) fn stays_replicated(&self, topic: &TopicPlan) -> bool {
        topic.replicas > 1 && self.first_rebuild_at().is_none()
    }

    /// When an operator first rebuilds the cluster from its survivors or from a backup. The cluster may
    /// then have one broker until the others join.
    pub(crate) fn first_rebuild_at(&self) -> Option<Duration> {
        self.steps
            .iter()
            .filter(|it| matches!(it.action, Action::Recover { .. } | Action::Restore { .. }))
            .map(|it| it.at)
            .min()
    }

    /// The mistakes in the settings file of `node`.
    pub(crate) fn wrong_settings_of(&self, node: u8) -> &'static [(&'static str, &'static str)] {
        if node == self.wrong_settings {
            &WRONG_SETTINGS
        } else {
            &[]
        }
    }

    /// Whether `topic` is created without `retention.ms`, so that the brokers' defaults apply.
    pub(crate) fn uses_default_retention(&self, topic: &TopicPlan) -> bool {
        self.wrong_settings > 0 && topic.retention_ms.is_none()
    }

    /// Whether the retention budget of one broker follows from a small volume.
    pub(crate) fn has_small_volume(&self) -> bool {
        let is_small = |action: &Action| {
            matches!(
                action,
                Action::Machine {
                    fault: Fault::SmallVolume { .. },
                    ..
                }
            )
        };
        self.steps.iter().any(|step| is_small(&step.action))
    }

    /// Whether the brokers can know the age of their timestamps. A step while all that have it are
    /// stopped, or just before, looks like time that has passed.
    pub(crate) fn knows_ages(&self) -> bool {
        let clock_of = |action: &Action| match action {
            Action::Machine {
                target,
                fault: Fault::ClockStep { .. },
            } => Some(*target),
            _ => None,
        };
        let steps = Vec::from_iter(
            self.steps
                .iter()
                .filter_map(|it| Some((it.at, clock_of(&it.action)?))),
        );
        let Some((last_at, last)) = steps.last() else {
            return true;
        };
        let is_one_node =
            matches!(last, Target::Node(_)) && steps.iter().all(|(_, target)| target == last);
        let mut others = self
            .steps
            .iter()
            .filter(|it| clock_of(&it.action).is_none());
        self.brokers >= 3 && is_one_node && self.first_rebuild_at().is_none()
            || others.all(|it| it.at > *last_at + Duration::from_secs(2))
    }
}

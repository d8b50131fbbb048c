//! Plans with two or three clusters.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};

use super::fault::draw_tear;
use super::{Action, Durability, Fault, Plan, Target, TopicPlan, pick_ms};
use crate::history::TopicPartition;

/// The partition that [`Plan::add_lossy_topic`] adds.
pub(crate) const LOSSY_PARTITION: TopicPartition = TopicPartition {
    topic: 1,
    partition: 0,
};

impl Plan {
    /// Generates `1 + other_count` clusters with their faults. `add_links` draws the links, and may change
    /// all clusters.
    pub(crate) fn draw_linked(
        seed: u64,
        other_count: u64,
        add_links: impl FnOnce(&mut Self),
    ) -> Self {
        let mut plan = Self::draw_one_of_several(seed);
        plan.add_knobs();
        let mut others = Vec::from_iter(
            (1..=other_count).map(|nth| Self::draw_one_of_several(seed_of_other(seed, nth))),
        );
        plan.safety = others
            .iter()
            .fold(plan.safety, |longest, it| longest.max(it.safety));
        others
            .iter_mut()
            .for_each(|other| other.safety = plan.safety);
        plan.others = others;
        add_links(&mut plan);
        let mut others = std::mem::take(&mut plan.others);
        for other in &mut others {
            (other.seed, other.safety) = (0, plan.safety);
        }
        for one in others.iter_mut().chain([&mut plan]) {
            one.raise_replication();
            one.steps.sort_by_key(|step| step.at);
        }
        plan.others = others;
        plan
    }

    /// The complete plans of the further clusters. They have the workloads only for what these need from
    /// their brokers. Knobs and planted bugs apply to the whole run.
    pub(crate) fn other_clusters(&self) -> impl Iterator<Item = Self> {
        (1..).zip(&self.others).map(|(nth, other)| Self {
            seed: seed_of_other(self.seed, nth),
            workloads: self.workloads.clone(),
            no_faults_after: self.no_faults_after,
            mutant: self.mutant,
            ..other.clone()
        })
    }

    /// Removes the faults after which a committed record may be gone.
    pub(crate) fn keep_all_records(&mut self) {
        let is_replicated = self.brokers > 1;
        self.steps.retain(|step| match &step.action {
            Action::Machine {
                fault: Fault::SmallVolume { .. },
                ..
            } => false,
            action => is_replicated || !action.affects_durable_data(),
        });
    }

    /// Adds [`LOSSY_PARTITION`], and faults that make it lose committed records.
    pub(crate) fn add_lossy_topic(&mut self, rng: &mut SimRng) {
        // A bad disk would raise its `min.insync.replicas`.
        self.steps
            .retain(|step| !step.action.affects_durable_data());
        let mut topic = TopicPlan::plain(self.brokers);
        if self.brokers > 1 {
            topic.unclean = true;
            self.topics.push(topic);
            return self.provoke_unclean_election(LOSSY_PARTITION, rng);
        }
        topic.durability = Durability::Replicated;
        self.topics.push(topic);
        // Otherwise the link would rarely copy a record before its fsync.
        (self.flush, self.checkpoint) = (10 * self.flush, 10 * self.checkpoint);
        let (down, tear) = (pick_ms(rng, 10, 2_000), draw_tear(rng));
        let action = Action::Machine {
            target: Target::Node(1),
            fault: Fault::Power { down, tear },
        };
        self.add_step(self.draw_time(Duration::ZERO, rng), action);
    }

    fn draw_one_of_several(seed: u64) -> Self {
        let mut plan = Self::draw_machines(seed);
        if chance(&mut stream(seed, "plan.linked"), 500) {
            plan.add_brokers(&[3]);
        }
        plan.topics = vec![TopicPlan::plain(plan.brokers)];
        plan.safety = plan.safety.min(Duration::from_secs(14));
        plan.minority_fails = false;
        plan.add_common_faults();
        plan.add_rare();
        plan.add_bad_disks();
        plan.add_settings();
        plan.add_compression();
        plan.add_staged();
        plan.add_mark_faults();
        plan
    }
}

/// `nth` counts from 1.
fn seed_of_other(seed: u64, nth: u64) -> u64 {
    seed ^ (1 << (63 - nth))
}

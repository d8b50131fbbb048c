//! Plans with two clusters.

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
    /// Generates two clusters with their faults. `add_links` draws the links, and may change both.
    pub(crate) fn draw_two_clusters(seed: u64, add_links: impl FnOnce(&mut Self)) -> Self {
        let mut plan = Self::draw_one_of_two(seed);
        plan.add_knobs();
        let mut other = Self::draw_one_of_two(seed_of_other(seed));
        plan.safety = plan.safety.max(other.safety);
        other.safety = plan.safety;
        plan.other = Some(Box::new(other));
        add_links(&mut plan);
        let mut other = plan.other.take().expect("it was set above");
        (other.seed, other.safety) = (0, plan.safety);
        for one in [&mut plan, &mut *other] {
            one.raise_replication();
            one.steps.sort_by_key(|step| step.at);
        }
        plan.other = Some(other);
        plan
    }

    /// The complete plan of the second cluster, if there is one. It has the workloads only for what
    /// they need from its brokers. Knobs and planted bugs apply to the whole run.
    pub(crate) fn other_cluster(&self) -> Option<Self> {
        Some(Self {
            seed: seed_of_other(self.seed),
            workloads: self.workloads.clone(),
            no_faults_after: self.no_faults_after,
            mutant: self.mutant,
            ..Self::clone(self.other.as_ref()?)
        })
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

    fn draw_one_of_two(seed: u64) -> Self {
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

fn seed_of_other(seed: u64) -> u64 {
    seed ^ (1 << 62)
}

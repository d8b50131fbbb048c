//! A plan to run, and the ways to vary it.
//!
//! The parts of a drawn plan depend on each other, and the checkers rely on that. So no workload or
//! common fault is edited here: the whole plan is drawn again, with other seeds for some of its
//! named random streams. The streams are independent, so the swarm could have drawn the result too.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, StreamSeeds, chance, with_stream_seeds};

use crate::plan::{Action, MarkFault, Plan, Reseed, Target, one_of, pick, pick_ms};
use crate::scenario::Document;

/// How often a stream is redrawn to get a change. Most seeds of a rare fault's stream add nothing.
const REDRAWS_MAX: usize = 30;

/// The most faults that are added to one plan.
const ADDED_FAULTS_MAX: u8 = 4;

/// A plan, and how it was made.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub plan: Plan,
    /// `None` for a scenario.
    source: Option<Source>,
    added_fault_count: u8,
}

/// The input of [`Plan::draw`].
#[derive(Clone, Debug)]
struct Source {
    seed: u64,
    streams: StreamSeeds,
}

/// One occurrence of a mark of the engine.
#[derive(Clone, Copy, Debug)]
pub struct Occurrence<'a> {
    pub mark: &'a str,
    /// The virtual time since the brokers were started.
    pub at: Duration,
    /// When the safety phase of that run began.
    pub clients_started: Duration,
}

impl Candidate {
    /// The plan that the swarm runs for `seed`.
    pub fn of_seed(seed: u64) -> Self {
        let streams = StreamSeeds::new();
        Source { seed, streams }.draw()
    }

    /// The plan of a scenario, without the limit that holds only for its own faults and schedules.
    pub fn of_scenario(mut plan: Plan) -> Self {
        plan.unavailability_max = None;
        Self {
            plan,
            source: None,
            added_fault_count: 0,
        }
    }

    /// A variation of this candidate, whose run had the `rare` mark. It may get parts of `other`.
    pub fn vary(&self, rare: Option<Occurrence<'_>>, other: &Self, rng: &mut SimRng) -> Self {
        let same_prefix = rare.and_then(|rare| match pick(rng, 0, 5) {
            0 => Some(self.reseeded_after(rare, rng)),
            1 | 2 => self.with_fault_at(rare, rng),
            _ => None,
        });
        same_prefix.unwrap_or_else(|| {
            let redrawn = match pick(rng, 0, 2) {
                0 => self.with_streams_of(other, rng),
                1 => self.with_fewer_workloads(rng),
                _ => self.with_stream_redrawn(rng),
            };
            let mut varied = redrawn.unwrap_or_else(|| self.clone());
            varied.plan.seed = any_seed(rng);
            varied.plan.reseeds.clear();
            varied
        })
    }

    fn reseeded_after(&self, rare: Occurrence<'_>, rng: &mut SimRng) -> Self {
        let plan = self.plan.reseeded(Reseed {
            at: rare.at + Duration::from_micros(1),
            seed: any_seed(rng),
            only_task_order: false,
        });
        Self {
            plan,
            ..self.clone()
        }
    }

    /// Adds a crash or an I/O error, at the mark itself or on any broker at its time. The swarm adds
    /// the same faults to plans regardless of their other parts.
    fn with_fault_at(&self, rare: Occurrence<'_>, rng: &mut SimRng) -> Option<Self> {
        let at = rare.at.checked_sub(rare.clients_started)?;
        // The storage faults of a scenario may be outside the fault model.
        let is_in_model = self.source.is_some() || self.plan.preserves_durable_data();
        if !is_in_model || at >= self.plan.safety || self.added_fault_count == ADDED_FAULTS_MAX {
            return None;
        }
        let mut varied = self.clone();
        let plan = &mut varied.plan;
        let mut drawn = MarkFault::draw(rng);
        if plan.brokers > 1 && chance(rng, 333) {
            let target = Target::Node(pick(rng, 1, plan.brokers.into()) as u8);
            let fault = *drawn.fault;
            plan.add_step(at, Action::Machine { target, fault });
        } else {
            // A step changes the schedule from its time on, so it comes late. On a single node it
            // also waits for the previous fault to end, which may be the cause of the mark.
            let lead = pick_ms(rng, 2, if plan.brokers == 1 { 3_000 } else { 5 });
            drawn.mark = Some(rare.mark.to_owned());
            plan.add_step(at.saturating_sub(lead), Action::AtMark(drawn));
        }
        plan.steps.sort_by_key(|step| step.at);
        varied.added_fault_count += 1;
        // A workload that allows no such fault rejects the scenario.
        Document::of(plan).plan(0).is_ok().then_some(varied)
    }

    /// Takes about a third of the workloads, faults and settings from `other`.
    fn with_streams_of(&self, other: &Self, rng: &mut SimRng) -> Option<Self> {
        let mut source = self.source.clone()?;
        let mut taken = other.source.as_ref()?.streams.clone();
        taken.retain(|_, _| chance(rng, 333));
        source.streams.extend(taken);
        Some(source.draw())
    }

    /// Drops about half of the optional workloads. If the rare mark does not need them, the result
    /// is cheaper and replaces this candidate in the corpus.
    fn with_fewer_workloads(&self, rng: &mut SimRng) -> Option<Self> {
        let mut varied = None;
        for (name, _) in self.plan.workloads.iter() {
            if chance(rng, 500) {
                let is_dropped = |plan: &Plan| plan.workloads.iter().all(|it| it.0 != name);
                let source = varied.as_ref().unwrap_or(self).source.as_ref()?;
                varied = source
                    .redraw(&format!("plan.{name}"), is_dropped, rng)
                    .or(varied);
            }
        }
        varied
    }

    /// Adds, changes or removes one workload, kind of fault or group of settings.
    fn with_stream_redrawn(&self, rng: &mut SimRng) -> Option<Self> {
        let source = self.source.as_ref()?;
        let name = one_of(rng, &Vec::from_iter(source.streams.keys()));
        let before = format!("{:?}", source.clone().draw().plan);
        source.redraw(name, |plan| format!("{plan:?}") != before, rng)
    }
}

impl Source {
    fn draw(mut self) -> Candidate {
        Candidate {
            plan: with_stream_seeds(&mut self.streams, || Plan::draw(self.seed)),
            source: Some(self),
            added_fault_count: 0,
        }
    }

    /// Tries other seeds for the stream `name` until the plan `is_wanted`.
    fn redraw(
        &self,
        name: &str,
        is_wanted: impl Fn(&Plan) -> bool,
        rng: &mut SimRng,
    ) -> Option<Candidate> {
        let mut candidates = (0..REDRAWS_MAX).map(|_| {
            let mut source = self.clone();
            source.streams.insert(name.to_owned(), any_seed(rng));
            source.draw()
        });
        candidates.find(|it| is_wanted(&it.plan))
    }
}

fn any_seed(rng: &mut SimRng) -> u64 {
    pick(rng, 1, 999_999_999)
}

#[cfg(test)]
mod tests {
    use highwater_sim_runtime::stream;

    use super::*;
    use crate::plan::CLUSTER_SEEDS;

    #[test]
    fn a_seed_gives_the_plan_of_the_swarm() {
        let plan = Candidate::of_seed(CLUSTER_SEEDS).plan;
        assert_eq!(
            Document::of(&plan),
            Document::of(&Plan::draw(CLUSTER_SEEDS))
        );
    }

    #[test]
    fn every_variation_is_a_valid_scenario_that_differs_from_its_parent() {
        let rng = &mut stream(1, "test");
        let rare = Occurrence {
            mark: "log.rolled",
            at: Duration::from_secs(7),
            clients_started: Duration::from_secs(5),
        };
        for seed in [1, CLUSTER_SEEDS] {
            let mut parent = Candidate::of_seed(seed);
            for nth in 0..50 {
                let varied = parent.vary(Some(rare), &Candidate::of_seed(CLUSTER_SEEDS + nth), rng);
                assert_ne!(format!("{:?}", varied.plan), format!("{:?}", parent.plan));
                assert_eq!(Document::of(&varied.plan).plan(1).err(), None);
                parent = varied;
            }
        }
    }

    #[test]
    fn an_optional_workload_can_be_dropped() {
        let rng = &mut stream(1, "test");
        let has_mqtt = |it: &Candidate| it.plan.mqtt_topic.is_some();
        let parent = (1..100)
            .map(Candidate::of_seed)
            .find(has_mqtt)
            .expect("MQTT is common");
        let mut varied = (0..20).filter_map(|_| parent.with_fewer_workloads(rng));
        assert!(varied.any(|it| !has_mqtt(&it)));
    }
}

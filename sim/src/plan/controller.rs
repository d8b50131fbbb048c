//! Faults that aim at the metadata quorum: crashes during its elections, and a suspended
//! controller.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, Tear, chance, stream};

use super::{Action, Direction, Fault, Peers, Plan, Target, pick, pick_ms};

impl Plan {
    /// Adds these faults to a share of the plans whose quorum has more than one voter.
    pub(super) fn add_controller_faults(&mut self) {
        if self.brokers < 3 {
            return;
        }
        let rng = &mut stream(self.seed, "plan.election-crashes");
        if chance(rng, 200) {
            self.add_election_crashes(rng);
        }
        let rng = &mut stream(self.seed, "plan.controller-suspend");
        if chance(rng, 150) {
            self.add_controller_suspend(rng);
        }
    }

    /// Forces an election, and crashes nodes right after they have voted in it.
    fn add_election_crashes(&mut self, rng: &mut SimRng) {
        let at = self.draw_start(rng);
        if chance(rng, 500) {
            // Every voter times out while it is isolated. Their pre-vote requests then arrive
            // together, so that several become candidates in the same term.
            let lasts = pick_ms(rng, 1_000, 1_500);
            for node in 1..self.brokers {
                self.isolate(at, Target::Node(node), lasts);
            }
        } else {
            self.isolate(at, Target::Controller, pick_ms(rng, 1_000, 4_000));
        }
        let action = Action::CrashVoters {
            skip: pick(rng, 0, 3) as u32,
            count: pick(rng, 1, 3) as u32,
            lasts: Duration::from_secs(4),
            down: pick_ms(rng, 2, 200),
            tear: chance(rng, 600).then(|| Tear {
                unit: 7,
                keep_percent: [0, 50][pick(rng, 0, 1) as usize],
            }),
        };
        self.add_step(at, action);
    }

    /// Suspends the controller until another one is elected.
    fn add_controller_suspend(&mut self, rng: &mut SimRng) {
        let (at, lasts) = (self.draw_start(rng), pick_ms(rng, 1_500, 4_000));
        if chance(rng, 600) {
            // After the resume, clients reach it before its successor does.
            self.isolate(at, Target::Controller, lasts + pick_ms(rng, 50, 1_000));
        }
        let (target, fault) = (Target::Controller, Fault::Suspend { lasts });
        let action = Action::Machine { target, fault };
        self.add_step(at, action);
    }

    /// Draws a time that leaves at least three seconds of the safety phase.
    fn draw_start(&self, rng: &mut SimRng) -> Duration {
        pick_ms(rng, 500, self.safety.as_millis() as u64 - 3_000)
    }

    fn isolate(&mut self, at: Duration, target: Target, lasts: Duration) {
        let action = Action::Isolate {
            target,
            from: Peers::Others,
            direction: Direction::Both,
            lasts,
        };
        self.add_step(at, action);
    }
}

//! A change of the randomness in the middle of a run, which leaves the run before it as it was.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use highwater_sim_runtime::reseed_streams;

use super::Plan;
use crate::exec;
use crate::keys::Fields;

/// The point from which a run continues with other randomness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reseed {
    /// The virtual time since the brokers were started, as in reports.
    pub at: Duration,
    /// Selects the continuation. At least 1.
    pub seed: u64,
    /// Whether only the order of the tasks changes. Each named stream then yields the same numbers
    /// as before, so that the clients, the disks and the buggify sites make similar choices.
    pub only_task_order: bool,
}

impl Reseed {
    /// Parses a `[[reseed]]` table of a scenario file.
    pub(crate) fn parse(fields: &Fields<'_>) -> Result<Self, String> {
        let (at, seed) = (fields.time("at")?, fields.number("seed")?);
        let only_task_order = fields.flag("only_task_order")?.unwrap_or(false);
        fields.done()?;
        Ok(Self {
            at: at.ok_or("a reseed needs a time, such as at = \"7.5s\"")?,
            seed: seed
                .filter(|seed| *seed > 0)
                .ok_or("a reseed needs a seed of at least 1")?,
            only_task_order,
        })
    }

    /// The `[[reseed]]` table, after an empty line.
    pub(crate) fn to_toml(self) -> String {
        format!(
            "\n[[reseed]]\nat = \"{}s\"\nseed = {}\nonly_task_order = {}\n",
            self.at.as_nanos() as f64 / 1e9,
            self.seed,
            self.only_task_order
        )
    }
}

impl Plan {
    /// The plan of the run that equals this plan's run before `reseed`, and then continues with it.
    #[must_use]
    pub fn reseeded(&self, reseed: Reseed) -> Self {
        let mut plan = self.clone();
        plan.reseeds.retain(|earlier| earlier.at < reseed.at);
        plan.reseeds.push(reseed);
        plan
    }
}

/// Applies each of `reseeds`, which are in order of time, when it is due. Call it before any task
/// is spawned. A timer would change the schedule from the start, so this uses an observer.
pub(crate) fn schedule(reseeds: &[Reseed]) {
    if reseeds.is_empty() {
        return;
    }
    let pending = RefCell::new(VecDeque::from(reseeds.to_vec()));
    exec::after_each_step(move || {
        let mut pending = pending.borrow_mut();
        while let Some(due) = pending.pop_front_if(|next| next.at <= exec::now()) {
            exec::change_task_order(due.seed);
            if !due.only_task_order {
                reseed_streams(due.seed);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;
    use crate::simulation::{Options, run_plan};

    const FILE: &str =
        "title = \"\"\ncluster.brokers = 1\nsafety = \"1s\"\n[[client]]\nkind = \"producer\"\n";

    #[test]
    fn a_reseeded_run_is_repeatable_and_differs_only_after_the_reseed() {
        let plan = Scenario::parse(FILE).expect("it is valid").plan(1);
        let run = |plan: &Plan| run_plan(plan.clone(), Options::default());
        let original = run(&plan);
        let at = original.clients_started().expect("it passes") + Duration::from_millis(500);
        let before = original
            .log
            .iter()
            .rfind(|(time, _)| *time < at)
            .expect("there are events")
            .0;
        for only_task_order in [false, true] {
            let reseed = Reseed {
                at,
                seed: 1,
                only_task_order,
            };
            let reseeded = run(&plan.reseeded(reseed));
            let other = run(&plan.reseeded(Reseed { seed: 2, ..reseed }));
            for until in [
                reseeded.equal_until(&original),
                reseeded.equal_until(&other),
            ] {
                assert!(
                    (before..at + Duration::from_millis(100)).contains(&until),
                    "{until:?}, {reseed:?}"
                );
            }
            let written =
                Scenario::parse(&format!("{FILE}{}", reseed.to_toml())).expect("it is valid");
            assert_eq!(run(&written.plan(1)).hash, reseeded.hash);
        }
    }

    #[test]
    fn an_incomplete_reseed_is_rejected() {
        for keys in ["seed = 1", "at = \"1s\"", "at = \"1s\"\nseed = 0"] {
            let error = Scenario::parse(&format!("{FILE}[[reseed]]\n{keys}")).expect_err(keys);
            assert!(error.starts_with("a reseed needs"), "{error}");
        }
    }
}

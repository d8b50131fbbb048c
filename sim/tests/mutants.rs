//! Checks that single-node runs detect the bugs planted outside the engine within a fixed number of
//! seeds.

use highwater_sim::mutant::Mutant;
use highwater_sim::run::{Options, run};

/// Number of seeds within which each mutant must be detected.
const SEEDS: u64 = 60;

#[test]
#[ignore = "slow: ci/nightly runs it"]
fn every_bug_planted_outside_the_engine_is_found() {
    // Bugs planted in the engine need a cluster; `highwater-sim mutants` covers them.
    let outside = Mutant::all().filter(|mutant| mutant.site().is_none());
    let survives = |mutant: &Mutant| {
        let (print, mutant) = (false, Some(*mutant));
        (1..=SEEDS).all(|seed| run(seed, Options { print, mutant }).failure.is_none())
    };
    let survivors: Vec<&str> = outside.filter(survives).map(Mutant::name).collect();
    assert_eq!(survivors, Vec::<&str>::new(), "not found in {SEEDS} seeds");
}

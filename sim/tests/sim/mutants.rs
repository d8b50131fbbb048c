//! The list of planted bugs is complete, and single-node runs detect those outside the engine.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use highwater_sim::mutant::Mutant;
use highwater_sim::simulation::{Options, run};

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

#[test]
fn the_simulator_lists_exactly_the_bugs_that_the_engine_plants() {
    let planted = planted_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine"));
    let listed = Mutant::all()
        .filter_map(Mutant::site)
        .map(str::to_owned)
        .collect();
    let unmatched: Vec<_> = planted.symmetric_difference(&listed).collect();
    assert!(
        unmatched.is_empty(),
        "only listed or only planted: {unmatched:?}"
    );
}

/// The names in the `plant!` statements of a file, or of all files below a directory.
fn planted_in(path: &Path) -> BTreeSet<String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("the sources are readable");
        return entries
            .flatten()
            .flat_map(|entry| planted_in(&entry.path()))
            .collect();
    }
    let text = fs::read_to_string(path).unwrap_or_default();
    let code: String = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();
    let statements = code.split("plant!(").skip(1);
    statements
        .filter_map(|it| it.split('"').nth(1))
        .map(str::to_owned)
        .collect()
}

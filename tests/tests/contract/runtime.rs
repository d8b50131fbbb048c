//! The contract of `Runtime` itself on both runtimes.

use highwater_tests::contract::{Real, Sim, World, runtime};

#[test]
fn clocks_tasks_and_draws_of_the_simulated_runtime() {
    runtime::clocks_tasks_and_draws::<Sim>(1);
}

#[test]
fn clocks_tasks_and_draws_of_the_real_runtime() {
    runtime::clocks_tasks_and_draws::<Real>(1);
    assert!(
        !Real::start(1)
            .runtime()
            .buggify("production takes no unlikely turns")
    );
}

#[test]
fn compute_jobs_of_the_simulated_runtime() {
    runtime::compute_jobs::<Sim>(1);
}

#[test]
fn compute_jobs_of_the_real_runtime() {
    runtime::compute_jobs::<Real>(1);
}

#[test]
fn incarnations_of_the_simulated_runtime() {
    runtime::incarnations::<Sim>(1);
}

#[test]
fn incarnations_of_the_real_runtime() {
    runtime::incarnations::<Real>(1);
}

#[test]
fn a_draw_of_one_stream_moves_no_other() {
    let (one, two) = (Sim::start(9), Sim::start(9));
    one.runtime().draw("other");
    assert_eq!(one.runtime().draw("asked"), two.runtime().draw("asked"));
}

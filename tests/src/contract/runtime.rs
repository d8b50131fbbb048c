//! Runtime contract tests: clocks, randomness and tasks.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use highwater_runtime::task::{Either, select_biased, timeout};

use super::World;

/// Checks clocks, tasks and random draws.
///
/// # Panics
/// When the runtime breaks its contract.
pub fn clocks_tasks_and_draws<W: World>(seed: u64) {
    let world = W::start(seed);
    let runtime = world.runtime().clone();
    world.run(async move {
        let (before, wall) = (runtime.mono(), runtime.wall_ms());
        let pause = Duration::from_millis(15);
        runtime.sleep(pause).await;
        assert!(runtime.mono() >= before + pause, "a sleep ended early");
        assert!(
            runtime.wall_ms() >= wall + 10,
            "the wall clock does not advance"
        );
        assert!(
            wall > 1_600_000_000_000,
            "the wall clock reads {wall} ms after 1970"
        );

        let late = runtime.sleep(Duration::from_secs(60));
        assert_eq!(
            timeout(&runtime, Duration::from_millis(5), late).await,
            None
        );
        let ready = std::future::ready(7);
        assert_eq!(
            select_biased(ready, runtime.sleep(pause)).await,
            Either::First(7)
        );

        let order = Rc::new(Cell::new(0));
        let seen = Rc::clone(&order);
        runtime.spawn("contract", async move { seen.set(seen.get() + 1) });
        assert_eq!(order.get(), 0, "a spawned task ran inside the call");
        runtime.sleep(Duration::from_millis(1)).await;
        assert_eq!(order.get(), 1, "a spawned task did not run");

        assert_ne!(
            runtime.draw("contract"),
            runtime.draw("contract"),
            "a stream repeats"
        );
        runtime.mark("contract");
        let _ = runtime.buggify("contract");
        highwater_runtime::info!(runtime, "a line for the operator");
    });
}

/// Checks that compute jobs return their own results, also when several are pending, and that the
/// calling task does not run them inside the call.
///
/// # Panics
/// When the runtime breaks its contract.
pub fn compute_jobs<W: World>(seed: u64) {
    let world = W::start(seed);
    let runtime = world.runtime().clone();
    world.run(async move {
        // A job that ran inside the call would wait for this lock forever.
        let gate = Arc::new(Mutex::new(10));
        let jobs: Vec<_> = {
            let _closed = gate.lock().expect("the lock is new");
            let job = |number: u64| {
                let gate = Arc::clone(&gate);
                runtime.compute(move || number * *gate.lock().expect("no job panics"))
            };
            (0..20).map(job).collect()
        };
        for (number, job) in (0..).zip(jobs) {
            assert_eq!(job.await, number * 10);
        }
    });
}

/// Checks that every process started on a data directory gets a distinct incarnation id.
///
/// # Panics
/// When the runtime breaks its contract.
pub fn incarnations<W: World>(seed: u64) {
    let mut world = W::start(seed);
    let mut seen = Vec::new();
    for _ in 0..8 {
        let incarnation = world.runtime().incarnation();
        assert_eq!(incarnation, world.runtime().clone().incarnation());
        assert!(
            !seen.contains(&incarnation),
            "incarnation {incarnation} came twice"
        );
        seen.push(incarnation);
        world = world.crash();
    }
}

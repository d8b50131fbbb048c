//! `highwater-testkit run`: tests an unmodified program against a new cluster for each seed.
//!
//! ```text
//! command <--> gateway --> usage ----> planner --> faults
//!                 '------> traffic --> checks ---> findings --> report
//!   final logs and offsets, --check ---^
//! ```

mod checks;
mod finding;
mod options;
mod process;
mod report;
mod seed;
mod stored;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::{Cluster, Config, Error, Result};
pub use options::Options;
use report::SeedReport;
use seed::Seed;

/// Runs the seeds from that of `config` on, and prints the report.
///
/// # Errors
/// If an option is invalid, or a cluster or the command cannot start.
pub fn run(mut config: Config, options: &Options) -> Result<ExitCode> {
    let mut outputs = BTreeSet::new();
    if let Some(it) = options
        .pipelines()
        .find(|it| !outputs.insert(&it.route.output))
    {
        return Err(Error::Invalid(format!(
            "{} is declared as an output twice, so its records cannot be attributed to an input",
            it.route.output
        )));
    }
    if let Some(like) = options.like {
        config = config.with_defaults(like.settings());
    }
    let count = options.seeds.get();
    let jobs = options.jobs.or(thread::available_parallelism().ok());
    let jobs = jobs
        .filter(|_| !config.has_fixed_ports())
        .map_or(1, usize::from);
    let next = AtomicUsize::new(0);
    let work = || {
        let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let reports = indexes.take_while(|it| *it < count).map(|index| {
            let seed = config.seed.wrapping_add(index as u64);
            run_seed(config.clone().seed(seed), options.clone())
                .inspect_err(|_| next.store(count, Ordering::Relaxed))
        });
        Vec::from_iter(reports)
    };
    let mut seeds = thread::scope(|scope| {
        let workers = Vec::from_iter((0..jobs.min(count)).map(|_| scope.spawn(work)));
        let reports = workers
            .into_iter()
            .flat_map(|it| it.join().expect("a worker does not panic"));
        reports.collect::<Result<Vec<_>>>()
    })?;
    seeds.sort_by_key(|it| it.seed);
    writeln!(io::stdout(), "{}", report::render(&seeds, options.format))
        .map_err(|error| Error::Invalid(format!("cannot print the report: {error}")))?;
    Ok(ExitCode::from(report::status(&seeds) as u8))
}

fn run_seed(config: Config, options: Options) -> Result<SeedReport> {
    let number = config.seed;
    let cluster = Cluster::new(config)?;
    let addresses = cluster.addresses().clone();
    let report = cluster.handle.run_blocking(move |world| {
        Seed {
            number,
            world,
            addresses,
            options,
        }
        .run()
    })?;
    let _ = writeln!(io::stderr(), "seed {number}: {}", report.status());
    Ok(report)
}

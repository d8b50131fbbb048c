//! The `compaction` subcommand of `highwater-load`.

use clap::{Args, ValueEnum};
use highwater_benches::report::Report;
use highwater_benches::{LoadError, compaction};

use crate::arguments::Target;

#[derive(Args, Clone, Debug)]
pub struct CompactionArguments {
    /// The step to run; both need the same sizes
    step: Step,
    #[command(flatten)]
    target: Target,
    /// Total size of the record values
    #[arg(long, default_value_t = 1_000_000_000)]
    bytes: u64,
    /// Number of distinct keys
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Record value size in bytes
    #[arg(long, default_value_t = 100)]
    record_bytes: usize,
    /// Process id of a local broker; repeat for each broker
    #[arg(long = "broker-pid", value_name = "PID")]
    broker_pids: Vec<u32>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Step {
    /// Write keyed records to an empty topic with one partition and cleanup.policy=delete
    Fill,
    /// Set cleanup.policy=compact, measure the cleaning and verify its result
    Clean,
}

impl CompactionArguments {
    pub fn run(&self) -> Result<Report, LoadError> {
        let plan = compaction::Plan {
            bootstrap: self.target.bootstrap.clone(),
            topic: self.target.topic.clone(),
            records: self.bytes / self.record_bytes.max(1) as u64,
            keys: self.keys,
            record_bytes: self.record_bytes,
        };
        let mut report = Report::new("compaction");
        report
            .count("records", plan.records)
            .count("keys", plan.keys);
        match self.step {
            Step::Fill => compaction::fill(&plan)?,
            Step::Clean => {
                let outcome = compaction::clean(&plan, &self.broker_pids)?;
                report.number("seconds", outcome.seconds, "s");
                if let Some((cpu, mib)) = outcome.cpu_seconds.zip(outcome.extra_anon_mib) {
                    report
                        .number("broker_cpu_s", cpu, "s")
                        .number("extra_anon_mib", mib, "MiB");
                }
            }
        }
        Ok(report)
    }
}

//! The `txn` subcommand of `highwater-load`.

use clap::Args;
use highwater_benches::report::Report;
use highwater_benches::{LoadError, txn};

use crate::arguments::{SpanArguments, Target};
use crate::{PLAIN, latencies};

#[derive(Args, Clone, Debug)]
pub struct TxnArguments {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    span: SpanArguments,
    /// Producers, each with its own transactional id; the partitions are assigned round-robin
    #[arg(long, default_value_t = 1)]
    producers: usize,
    /// Records per transaction
    #[arg(long, default_value_t = 10)]
    records: usize,
    /// Record value size in bytes
    #[arg(long, default_value_t = 100)]
    record_bytes: usize,
    /// Config to set on __transaction_state; it remains set after the run
    #[arg(long = "state-config", value_name = "KEY=VALUE")]
    state_configs: Vec<String>,
}

impl TxnArguments {
    pub fn run(&self) -> Result<Report, LoadError> {
        let plan = txn::Plan {
            bootstrap: self.target.bootstrap.clone(),
            topic: self.target.topic.clone(),
            producers: self.producers,
            records: self.records,
            record_bytes: self.record_bytes,
            state_configs: self.state_configs.clone(),
        };
        let outcome = txn::run(&plan, &self.span.span())?;
        let window = outcome.window;
        let count = window.requests as f64;
        let mut report = Report::new("txn");
        report
            .number("seconds", window.seconds, "s")
            .count("transactions", window.requests)
            .number("transactions_s", count / window.seconds, "transactions/s")
            .count("retries", outcome.retries)
            .count("verified_records", outcome.verified);
        if let Some(cpu) = window.cpu_seconds {
            report.number("broker_cpu_us", cpu * 1e6 / count, "CPU us/transaction");
        }
        latencies(&mut report, PLAIN, &outcome.latencies);
        Ok(report)
    }
}

//! `highwater-load`: a raw, pipelined load generator for any Kafka-compatible or MQTT broker.
//!
//! The generator sends pre-encoded batches and parses as little of each response as possible, so
//! the broker is the bottleneck even on a small machine. It also reads the broker's CPU time from
//! `/proc`: on a shared machine, CPU seconds per GB are more meaningful than MB/s.

#![allow(
    clippy::print_stdout,
    reason = "the result is what this program is for"
)]

mod acls;
mod arguments;
mod client;
mod codec;
mod compaction;
mod e2e;
mod error;
mod fetch;
mod fetcher;
mod logs;
mod mqtt;
mod payload;
mod produce;
mod produce_request;
mod report;
mod start;
mod topic;
mod transport;
mod txn;
mod usage;
mod window;
mod wire;
mod zstd_command;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::arguments::Target;
use crate::error::LoadError;
use crate::report::Report;
use crate::usage::Usage;

/// Generates load on any Kafka-compatible or MQTT broker and reports the results.
///
/// 1 MB is 10^6 bytes, counting record values when producing and batches when fetching. With
/// --broker-pid, the broker's CPU time and memory are read from /proc.
#[derive(Debug, Parser)]
#[command(name = "highwater-load", version)]
struct Arguments {
    /// Print one JSON object instead of a human-readable line
    #[arg(long, global = true)]
    json: bool,
    /// The workload to run
    #[command(subcommand)]
    load: Load,
}

/// The available workloads.
#[derive(Debug, Subcommand)]
enum Load {
    /// Send batches, several in flight on each connection
    Produce(produce::ProduceArguments),
    /// Same as produce; use --batch-bytes 0 --connections 50 --in-flight 1 for one record per
    /// request
    Requests(produce::ProduceArguments),
    /// Read a topic from its log start to its current end, once or repeatedly
    Fetch(fetch::FetchArguments),
    /// Consume from the end of the log while producing
    Tail(fetch::TailArguments),
    /// Measure open-loop latency from a message's scheduled send time to its arrival
    E2e(e2e::kafka::E2eArguments),
    /// Commit transactions one after another, then verify their records
    Txn(txn::TxnArguments),
    /// Fill a partition with keyed records, or measure its compaction
    Compaction(compaction::CompactionArguments),
    /// Run an MQTT workload
    Mqtt(mqtt::MqttArguments),
    /// Create topics and wait for their leaders
    CreateTopics(topic::CreateArguments),
    /// Delete a topic, if it exists
    DeleteTopic(Target),
    /// Create ACLs, one of which allows an anonymous client to use the topic
    CreateAcls(acls::AclArguments),
    /// Wait for a starting broker and measure the time to its first acknowledged record
    Start(start::StartArguments),
    /// Print CPU time and memory of a process
    Usage {
        /// Process id
        pid: u32,
    },
    /// Measure the speed of zstd on one core
    Zstd,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match &arguments.load {
        Load::Produce(load) | Load::Requests(load) => produce::run(load),
        Load::Fetch(load) => fetch::run(load),
        Load::Tail(load) => fetch::tail(load),
        Load::E2e(load) => e2e::kafka::run(load),
        Load::Txn(load) => txn::run(load),
        Load::Compaction(load) => compaction::run(load),
        Load::Mqtt(load) => mqtt::run(load),
        Load::CreateTopics(load) => topic::run(load),
        Load::DeleteTopic(target) => {
            topic::delete(&target.bootstrap, &target.topic).map(|()| Report::new("delete-topic"))
        }
        Load::Zstd => zstd_command::run(),
        Load::CreateAcls(load) => acls::run(load),
        Load::Start(load) => start::run(load),
        Load::Usage { pid } => Usage::of(*pid).map(|usage| {
            let mut report = Report::new("usage");
            report
                .number("cpu_s", usage.cpu_seconds, "s")
                .number("rss_mib", usage.rss_mib, "MiB")
                .number("anon_mib", usage.anon_mib, "MiB");
            report
        }),
    };
    match result {
        Ok(report) if arguments.json => println!("{}", report.json()),
        Ok(report) => println!("{}", report.line()),
        Err(error) => {
            eprintln!("highwater-load: {error}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

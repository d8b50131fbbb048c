//! `highwater export`: writes the topics of stopped brokers as a Kafka data directory.

use std::io::Write;
use std::path::PathBuf;
use std::rc::Rc;

use clap::Args;
use highwater_kafka_log::write::restore_file;
use highwater_tools::export::{ExportOptions, Exported, export};
use serde_json::json;

use super::failure::Failure;
use super::interrupt;
use super::output::{self, Output};
use super::progress::Progress;
use super::topic::key_value;
use crate::command::terminal;
use crate::settings_sources::Sources;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater export --data-dir highwater-data --kafka-log-dir export
  highwater export --data-dir node-1 --data-dir node-2 --data-dir node-3 --kafka-log-dir export
  highwater export --data-dir highwater-data --kafka-log-dir export --topic orders

Stop the brokers first; their directories are only read. Offsets, timestamps and transaction
markers are kept, and open transactions are ended. The export appears only once it is complete. Its
script restore.sh loads the topics and the groups into a Kafka cluster. If the cluster has state that
is not exported, such as users, the command lists it and needs --force: see docs/users/migration.md.
Exit code 6 if a log is corrupt.";

/// Arguments of `export`.
#[derive(Args)]
pub struct ExportArgs {
    /// The data directory of a stopped broker. For a cluster, repeat it for each broker.
    #[arg(long, value_name = "DIR", required = true)]
    data_dir: Vec<PathBuf>,
    /// The directory to create; it must be missing or empty.
    #[arg(long, value_name = "OUT")]
    kafka_log_dir: PathBuf,
    /// Export only this topic; may be repeated [default: all except internal topics].
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// Keep the leader epochs instead of writing epoch 0. Only for Kafka partitions whose leader
    /// epoch is at least as high; that of a new topic is not.
    #[arg(long)]
    keep_epochs: bool,
    /// Export a partition even if the directory of an in-sync replica is not given. The newest
    /// records may then be missing, or uncommitted.
    #[arg(long)]
    allow_missing_replicas: bool,
    /// The broker's settings file, for the object store and the defaults of topics; as for `start`, HIGHWATER_* variables override it.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override one setting, such as remote.storage.url; may be repeated.
    #[arg(short, value_name = "KEY=VALUE", value_parser = key_value)]
    c: Vec<(String, String)>,
    /// Export although the cluster has state that is not exported.
    #[arg(long)]
    force: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Runs `export`.
///
/// # Errors
/// See [`Failure`]. Nothing was exported.
pub fn run(args: &ExportArgs) -> Result<(), Failure> {
    highwater_real_runtime::heap::fit_to_conversion();
    interrupt::catch()?;
    let settings = Sources::read_checked(args.config.as_deref(), &args.c)
        .map_err(Failure::usage)?
        .1;
    let options = ExportOptions {
        settings: &settings,
        is_forced: args.force,
        data_dirs: &args.data_dir,
        kafka_log_dir: &args.kafka_log_dir,
        topics: &args.topic,
        keeps_epochs: args.keep_epochs,
        allows_missing_replicas: args.allow_missing_replicas,
    };
    let exported =
        export(&options, Rc::new(Progress::with_lines("exported"))).map_err(Failure::from);
    let exported = exported.map_err(|failure| Failure {
        message: format!("{} Nothing was exported.", failure.message),
        ..failure
    })?;
    print(args, &exported)
}

fn print(args: &ExportArgs, exported: &Exported) -> Result<(), Failure> {
    let (mut rows, mut partitions) = (Vec::new(), Vec::new());
    let (mut committed, mut aborted) = (0, 0);
    for (of, log) in &exported.logs {
        committed += log.committed_count;
        aborted += log.aborted_count;
        rows.push(vec![
            format!("{}-{}", of.topic, of.partition),
            log.start.to_string(),
            log.end.to_string(),
            log.record_count.to_string(),
            output::size(log.log_len),
        ]);
        partitions.push(json!({
            "topic": *of.topic,
            "partition": of.partition,
            "log_start": log.start.0,
            "log_end": log.end.0,
            "records": log.record_count,
            "bytes": log.log_len,
            "added_commit_markers": log.committed_count,
            "added_abort_markers": log.aborted_count,
        }));
    }
    let json = json!({"partitions": partitions, "groups": exported.group_count});
    let header = ["partition", "start", "end", "records", "size"];
    output::print(args.output, &json, &header, &rows)?;
    if committed + aborted > 0 {
        output::note(&format!(
            "added {} and {} to end open transactions",
            output::count(committed, "commit marker"),
            output::count(aborted, "abort marker")
        ));
    }
    if args.output == Output::Table {
        let dir = &args.kafka_log_dir;
        let script = dir.join(restore_file::SCRIPT);
        let script = script.display();
        writeln!(
            terminal::stdout(),
            "\nExported {} and the offsets of {} to {}. To load them into Kafka:\n  \
             1. while Kafka runs:            {script} create-topics --bootstrap-server HOST:PORT\n  \
             2. stop Kafka; on each broker:  {script} install KAFKA_LOG_DIR\n  \
             3. start Kafka, then:           {script} finish --bootstrap-server HOST:PORT",
            output::count(exported.logs.len() as u64, "partition"),
            output::count(exported.group_count as u64, "group"),
            dir.display()
        )?;
    }
    Ok(())
}

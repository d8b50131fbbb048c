//! `highwater import`: turns the data directories of stopped Kafka brokers, or the files of a
//! stopped mosquitto, into a data directory of Highwater.

mod mosquitto;

use std::path::PathBuf;
use std::rc::Rc;

use clap::{Args, ValueEnum};
use highwater_tools::import::{ImportOptions, import};
use highwater_types::BrokerId;

use super::failure::Failure;
use super::progress::Progress;
use super::{interrupt, output};

const EXAMPLES: &str = "\
Examples:
  highwater import --mosquitto /etc/mosquitto/mosquitto.conf --dry-run
  highwater import --mosquitto /etc/mosquitto/mosquitto.conf
  highwater import --kafka-log-dir /var/lib/kafka/data --data-dir /var/lib/highwater
  highwater import --kafka-log-dir kafka-1 --kafka-log-dir kafka-2 --data-dir highwater-data

Stop mosquitto first; its files are only read. Imports listeners, users, ACLs, bridges, retained
messages and stored sessions, and writes the settings and the data of the packaged service. A line
that restricts who may connect or which topics they may use, and cannot be kept, stops the import;
the exit code is then 1. Limits on load or protocol features, such as max_connections and max_qos,
are reported as not kept.

Stop Kafka first; its directories are only read. Imports records with their offsets, timestamps,
leader epochs, producers and transactions, topic settings and groups. If Kafka has state that is not
imported, such as users or ACLs, the command lists it and needs --force. Of several replicas, the most
complete one is taken. The result is a single node, which others can join. An interrupted import leaves
no usable data directory: run it again.

Faults in Kafka's files go to standard output, as with `highwater log dump`. Exit code 1 if a
partition was left out; the others are imported.";

/// Arguments of `import`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct ImportArgs {
    /// The configuration file of mosquitto.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["kafka_log_dir", "node_id", "output"])]
    mosquitto: Option<String>,
    /// A directory of log.dirs or metadata.log.dir; repeat it for more directories and brokers.
    #[arg(long, value_name = "DIR", required_unless_present = "mosquitto")]
    kafka_log_dir: Vec<PathBuf>,
    /// The data directory to create. It must be missing or empty [default with --mosquitto: /var/lib/highwater].
    #[arg(short, long, value_name = "DIR", required_unless_present = "mosquitto")]
    data_dir: Option<PathBuf>,
    /// The node id of the broker that will use the data directory.
    #[arg(long, value_name = "NUMBER", default_value = "1")]
    #[arg(value_parser = clap::value_parser!(u32).range(..=i64::from(i32::MAX)))]
    node_id: u32,
    /// Import the readable records of corrupt partitions, and accept missing partitions; with --mosquitto, leave out the passwords and stored data that cannot be imported.
    #[arg(long)]
    salvage: bool,
    /// Import although Kafka has state that is not imported.
    #[arg(long, conflicts_with = "mosquitto")]
    force: bool,
    /// Format of the faults.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
    #[command(flatten)]
    for_mosquitto: mosquitto::MosquittoArgs,
}

#[derive(Clone, Copy, ValueEnum)]
enum Output {
    /// One line of text per fault.
    Table,
    /// One JSON object per fault, each on its own line.
    Json,
}

pub(super) fn run(args: &ImportArgs) -> Result<(), Failure> {
    highwater_real_runtime::heap::fit_to_conversion();
    let data_dir = args.data_dir.as_deref();
    if let Some(config) = &args.mosquitto {
        return mosquitto::run(config, data_dir, args.salvage, &args.for_mosquitto);
    }
    let data_dir = data_dir.expect("only --mosquitto has a default");
    interrupt::catch()?;
    let options = ImportOptions {
        kafka_log_dirs: &args.kafka_log_dir,
        data_dir,
        node_id: BrokerId(args.node_id),
        salvage: args.salvage,
        is_forced: args.force,
    };
    let progress = Progress::of_import(matches!(args.output, Output::Json));
    let imported = import(&options, Rc::new(progress))?;
    let (dir, node) = (data_dir.display(), args.node_id);
    output::note(&format!(
        "Imported {} in {} of {}, and {}.\n\
         Start the broker with: highwater start --data-dir {dir} --node-id {node}\n\
         Add --config server.properties to keep the settings of the Kafka broker.",
        output::size(imported.stored_len),
        output::count(imported.partition_count, "partition"),
        output::count(imported.topic_count, "topic"),
        output::count(imported.offset_count, "committed offset"),
    ));
    imported.left_out.map(Failure::failed).map_or(Ok(()), Err)
}

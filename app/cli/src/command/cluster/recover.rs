//! `highwater cluster recover`: rebuilds the metadata quorum from stopped survivors.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use highwater_metadata::state::{
    OFFSETS_TOPIC, QUEUED_TOPIC, RETAINED_TOPIC, SESSIONS_TOPIC, TRANSACTIONS_TOPIC,
};
use highwater_tools::recover::{Plan, Source, export, recover};
use highwater_types::{BrokerId, TopicIdPartition};

use super::super::confirm::confirmed;
use super::super::failure::Failure;
use super::super::output::{self, count};
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater cluster recover /var/lib/highwater                 the only survivor
  highwater cluster recover /var/lib/highwater --export a.inv  first, on each of several survivors
  highwater cluster recover /var/lib/highwater --with *.inv    then on each, with all files

Use this only if a majority of the voters is permanently lost. Stop all brokers first. Whatever
only the lost nodes had is lost, and they can return only with empty data directories. If the
command is interrupted, run it again.";

/// Arguments of `cluster recover`.
#[derive(Args)]
pub struct RecoverArgs {
    /// The surviving data directories on this machine.
    #[arg(value_name = "DATA_DIR", required = true)]
    directories: Vec<PathBuf>,
    /// Only write an inventory, for the survivors on other machines.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["with", "dry_run", "yes"])]
    export: Option<PathBuf>,
    /// The inventories of the survivors on other machines.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    with: Vec<PathBuf>,
    /// Nodes that are stopped, although something accepts connections at their addresses.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    assume_stopped: Vec<u32>,
    /// Show what may be lost, without recovering.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) fn run(args: &RecoverArgs) -> Result<(), Failure> {
    let (mut out, mut next_steps) = (terminal::stdout(), String::new());
    let stopped = Vec::from_iter(args.assume_stopped.iter().copied().map(BrokerId));
    let recovered = recover(&args.directories, &args.with, &stopped, |plan| {
        let survivors = nodes(&plan.survivors());
        if let Some(file) = &args.export {
            export(plan, file)?;
            writeln!(
                out,
                "Wrote the inventory of {survivors} to {}. It contains the users' credentials.\n\
                 Copy it to the other survivors, and keep all brokers stopped.",
                file.display()
            )?;
            return Ok(false);
        }
        print_plan(&mut out, plan)?;
        next_steps = describe_next_steps(plan, args.directories.len());
        let question = format!("the cluster from {survivors}");
        if !args.dry_run && !args.yes && !confirmed("recover", &question)? {
            return Err(Failure::failed("the cluster was not recovered."));
        }
        Ok(!args.dry_run)
    })?;
    if let Some(corrections) = recovered {
        writeln!(
            out,
            "Recovered. Moved {} and {} back to the log end, and fenced {}.\n{next_steps}",
            count(corrections.group_offsets as u64, "group offset"),
            count(corrections.mqtt_positions as u64, "MQTT position"),
            count(corrections.transactional_ids as u64, "transactional id"),
        )?;
    }
    Ok(())
}

fn print_plan(out: &mut impl Write, plan: &Plan) -> io::Result<()> {
    let (source, at_risk) = (plan.metadata_source(), partitions_at_risk(plan));
    let topics = count(plan.metadata.topic_count() as u64, "topic");
    let (all, node, index) = (plan.elections.len(), source.node, source.index);
    let in_sync = all - at_risk.len();
    writeln!(out, "Cluster:       {}", plan.metadata.cluster_id())?;
    writeln!(out, "Surviving:     {}", nodes(&plan.survivors()))?;
    writeln!(out, "Lost:          {}", nodes(&plan.lost_brokers()))?;
    writeln!(
        out,
        "Metadata:      {topics}, from node {node} at index {index}"
    )?;
    writeln!(
        out,
        "Partitions:    {in_sync} of {all} have a surviving in-sync replica"
    )?;
    let (commits, aborts) = (
        transaction_count(plan, true),
        transaction_count(plan, false),
    );
    writeln!(
        out,
        "Transactions:  {commits} to commit, {aborts} to abort\n"
    )?;
    if !at_risk.is_empty() {
        let header = ["partition", "continues on", "loss"];
        writeln!(out, "{}\n", output::table(&header, &at_risk).trim_end())?;
    }
    for (node, log) in plan.strays() {
        let (name, TopicIdPartition { topic, partition }) = (log.name(), log.key);
        writeln!(
            out,
            "{name} on node {node} is not in the metadata, and is kept as +{topic}-{partition}."
        )?;
    }
    writeln!(
        out,
        "If the cluster kept running without the survivors, everything since then is also lost:\n\
         records, offset commits, MQTT sessions, and changes of topics, settings, users and ACLs.\n"
    )?;
    writeln!(
        out,
        "If the cluster has an object store, the recovered cluster takes it over. It keeps tiered records\n\
         that the survivors do not know as a salvage backup: find it with `highwater backup list`, and\n\
         read it with `highwater restore --backup ID`.\n"
    )?;
    if plan.has_majority() {
        writeln!(
            out,
            "WARNING: the survivors are a majority of the voters, and should need no recovery.\n\
             Start them, and replace the lost nodes.\n"
        )?;
    }
    Ok(())
}

/// One table row for each partition without a surviving in-sync replica.
fn partitions_at_risk(plan: &Plan) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for topic in plan.metadata.topics() {
        let content = match &*topic.name {
            OFFSETS_TOPIC => "groups and offset commits",
            TRANSACTIONS_TOPIC => "transaction outcomes",
            SESSIONS_TOPIC => "MQTT sessions",
            QUEUED_TOPIC => "unread MQTT messages",
            RETAINED_TOPIC => "retained messages",
            _ => "records",
        };
        for index in 0..topic.partitions.len() as u32 {
            let election = &plan.elections[&TopicIdPartition::new(topic.id, index)];
            let loss = match election.source {
                Source::InSync => continue,
                Source::OutOfSync if election.log.as_ref().is_some_and(|it| it.is_damaged) => {
                    format!("some {content}: the log is damaged")
                }
                Source::OutOfSync => format!("any {content} from offset {} on", election.end()),
                Source::Empty => format!("ALL its {content}: no replica survives"),
            };
            rows.push(vec![
                format!("{}-{index}", topic.name),
                nodes(&[election.leader]),
                loss,
            ]);
        }
    }
    rows
}

/// The number of open transactions that are committed, or that are aborted.
fn transaction_count(plan: &Plan, commit: bool) -> usize {
    let mut producers = BTreeSet::new();
    for log in plan.elections.values().flat_map(|it| &it.log) {
        let open = log.open_transactions.iter();
        producers.extend(
            open.filter(|it| plan.commits(log.key, **it) == commit)
                .map(|it| it.id),
        );
    }
    producers.len()
}

fn describe_next_steps(plan: &Plan, local_count: usize) -> String {
    let (survivors, lost, mut steps) = (plan.survivors(), plan.lost_brokers(), Vec::new());
    if local_count < survivors.len() {
        steps.push("Recover the other survivors with the same inventories.".to_owned());
    }
    steps.push(format!(
        "Start {} with unchanged settings.",
        nodes(&survivors)
    ));
    if !lost.is_empty() {
        steps.push(format!(
            "Then start {} with empty data directories, and with a survivor in \
             cluster.nodes.\nIf an old directory still exists, move it aside instead of deleting it.\n\
             Until they are in sync, acks=all \
             may store fewer copies than min.insync.replicas.",
            nodes(&lost)
        ));
    }
    steps.join("\n")
}

fn nodes(ids: &[BrokerId]) -> String {
    let list = Vec::from_iter(ids.iter().map(BrokerId::to_string)).join(", ");
    match ids.len() {
        0 => "none".to_owned(),
        1 => format!("node {list}"),
        _ => format!("nodes {list}"),
    }
}

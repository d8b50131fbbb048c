//! `highwater txn abort`: through the coordinator by transactional id, or in one partition.

use std::io::Write;

use clap::Args;
use highwater_client::kafka::{Client, OpenTransaction, TopicLookup, Transaction};

use super::super::confirm::confirm;
use super::super::failure::Failure;
use super::super::{Bootstrap, output};
use super::hanging;
use crate::command::terminal;

pub(super) const USAGE: &str = "\
highwater txn abort [OPTIONS] <ID>
       highwater txn abort [OPTIONS] --topic <TOPIC> --partition <PARTITION> --start-offset <OFFSET>";

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater txn abort billing-1 --dry-run
  highwater txn abort billing-1 --yes
  highwater txn abort --topic orders -p 0 --start-offset 1200

With a transactional id, the coordinator aborts the transaction in all its partitions and fences
the producer, which must then be restarted. The second form aborts a hanging transaction in one
partition; `highwater txn list --hanging` shows its arguments.";

/// Arguments of `txn abort`.
#[derive(Args)]
pub struct AbortArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The transactional id.
    #[arg(required_unless_present = "topic")]
    #[arg(conflicts_with_all = ["topic", "partition", "start_offset"])]
    id: Option<String>,
    /// The topic of a hanging transaction.
    #[arg(long, requires_all = ["partition", "start_offset"])]
    topic: Option<String>,
    /// The partition of a hanging transaction.
    #[arg(short, long)]
    partition: Option<i32>,
    /// The first offset of a hanging transaction.
    #[arg(long, value_name = "OFFSET")]
    start_offset: Option<i64>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Show what would be aborted, without aborting it.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(args: &AbortArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    match (&args.id, &args.topic, args.partition.zip(args.start_offset)) {
        (Some(id), ..) => abort_by_id(&mut client, args, id),
        (None, Some(topic), Some((partition, offset))) => {
            abort_hanging(&mut client, args, &(topic.clone(), partition), offset)
        }
        _ => unreachable!("clap requires an id, or a topic with a partition and an offset"),
    }
}

fn abort_by_id(client: &mut Client, args: &AbortArgs, id: &str) -> Result<(), Failure> {
    let transaction = ongoing(client, id)?;
    let partitions = output::count(transaction.partitions.len() as u64, "partition");
    let plan = format!("the transaction of {id:?} in {partitions}");
    if !proceed(args, &plan)? {
        return Ok(());
    }
    // The producer may have ended the transaction while the prompt was waiting.
    if !args.yes && ongoing(client, id)?.start_ms != transaction.start_ms {
        return Err(Failure::failed(format!(
            "nothing was aborted: {id:?} has ended that transaction and started another"
        )));
    }
    client.fence_producer(&transaction)?;
    let producer = transaction.producer_id;
    writeln!(
        terminal::stdout(),
        "aborted {plan}; fenced producer {producer}"
    )?;
    Ok(())
}

/// Returns the transaction of `id` if it can still be aborted.
fn ongoing(client: &mut Client, id: &str) -> Result<Transaction, Failure> {
    let transaction = client.transaction(id)?;
    let state = &transaction.state;
    if state == "Ongoing" {
        return Ok(transaction);
    }
    Err(Failure::failed(match transaction.start_ms {
        Some(_) => format!(
            "the transaction of {id:?} is already ending ({state}): the coordinator is writing its \
             markers. If this persists, check its partitions with `highwater cluster status`."
        ),
        None => format!(
            "{id:?} has no open transaction ({state}). If read_committed consumers are blocked, \
             try `highwater txn list --hanging`."
        ),
    }))
}

fn abort_hanging(
    client: &mut Client,
    args: &AbortArgs,
    partition: &(String, i32),
    offset: i64,
) -> Result<(), Failure> {
    let mut open = find_hanging(client, partition, offset)?;
    let plan = format!(
        "the hanging transaction of producer {} at offset {offset} of {}-{}",
        open.producer_id, partition.0, partition.1
    );
    if !proceed(args, &plan)? {
        return Ok(());
    }
    // The producer may have added the partition to a new transaction while the prompt was waiting.
    if !args.yes {
        open = find_hanging(client, partition, offset)?;
    }
    client.write_abort_marker(&open)?;
    writeln!(terminal::stdout(), "aborted {plan}")?;
    Ok(())
}

/// Returns the hanging transaction that starts at `offset`. Rejects one that a coordinator tracks:
/// it could be aborted in this partition and committed in the others.
fn find_hanging(
    client: &mut Client,
    partition: &(String, i32),
    offset: i64,
) -> Result<OpenTransaction, Failure> {
    let (topic, index) = partition;
    client.topic(topic, false)?.1.partition(*index)?;
    let all = hanging::inspect(client, &[partition.clone()].into())?;
    let Some(found) = all.iter().find(|one| one.open.start_offset == offset) else {
        let starts = all.iter().map(|one| one.open.start_offset.to_string());
        let others = match starts.collect::<Vec<_>>().join(", ") {
            starts if starts.is_empty() => "the partition has none".to_owned(),
            starts => format!("the partition's open transactions start at {starts}"),
        };
        return Err(Failure::failed(format!(
            "no open transaction starts at offset {offset} of {topic}-{index}: {others}"
        )));
    };
    match &found.owner {
        Some(Transaction { id, .. }) if !found.is_hanging() => Err(Failure::failed(format!(
            "the transaction at offset {offset} of {topic}-{index} is not hanging: it belongs to \
             transactional id {id:?}. Abort it in all its partitions with `highwater txn abort \
             {id}`."
        ))),
        _ => Ok(found.open.clone()),
    }
}

/// Handles `--dry-run` and the confirmation, and returns whether to abort.
fn proceed(args: &AbortArgs, plan: &str) -> Result<bool, Failure> {
    if args.dry_run {
        writeln!(terminal::stdout(), "would abort {plan}")?;
        return Ok(false);
    }
    confirm(args.yes, "abort", plan, "nothing was aborted")?;
    Ok(true)
}

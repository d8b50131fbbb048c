//! `highwater link skip`: continues a pushed partition after a record that the other cluster rejects.

use std::io::Write;

use clap::Args;
use highwater_client::admin::bridges;
use highwater_metadata::bridges::LINK_BRIDGE_PREFIX;
use highwater_protocol_admin::link_summary::Subject;
use highwater_protocol_admin::links::SkipLinkRecord;

use super::EditArgs;
use crate::command::failure::Failure;
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater link skip hq --dry-run          the rejected records, and why
  highwater link skip hq mqtt.messages-3
  highwater link skip hq --all              also the later records with the same error

The command skips one record in each partition, and asks first. The record stays in this cluster. If you
correct the other cluster instead, such as its max.message.bytes, the link continues by itself.

It also drops a command of --down that this cluster rejects.";

#[derive(Args)]
pub(in crate::command) struct SkipArgs {
    #[command(flatten)]
    edit: EditArgs,
    /// The stopped partition [default: all that have stopped at a rejected record].
    #[arg(value_name = "TOPIC-PARTITION")]
    partition: Option<String>,
    /// Also skip the later records that the partition has now, if they are rejected with the same error.
    #[arg(long)]
    all: bool,
}

pub(super) fn run(args: &SkipArgs) -> Result<(), Failure> {
    let name = &args.edit.name;
    let mut client = args.edit.bootstrap.connect()?;
    let status = super::existing(&mut client, name)?;
    let others = if args.all {
        ", and the later ones with this error"
    } else {
        ""
    };
    let (mut requests, mut losses) = (Vec::new(), Vec::new());
    for (subject, problem) in status.summary().problems {
        if let (Subject::Partition(topic, partition), Some(offset)) =
            (subject, problem.rejected_offset)
            && args
                .partition
                .as_ref()
                .is_none_or(|chosen| *chosen == subject.to_string())
        {
            losses.push(format!(
                "{subject}: the record at offset {offset} is never sent{others}.\n  Cause: {}\n  To read it: \
                 highwater consume {topic} -p {partition} --offset {offset} -n 1 -o jsonl",
                terminal::printable(&problem.message)
            ));
            requests.push(SkipLinkRecord {
                name: name.clone(),
                topic: topic.to_owned(),
                partition,
                offset,
            });
        }
    }
    let bridge = format!("{LINK_BRIDGE_PREFIX}{name}");
    let takes_commands = !status.definition.down().is_empty() && args.partition.is_none();
    let command = if takes_commands {
        bridges::all_blocked(&mut client)?.remove(&bridge)
    } else {
        None
    };
    losses.extend(command.iter().map(|it| {
        format!(
            "A command is dropped: {}.",
            terminal::printable(&it.description)
        )
    }));
    if losses.is_empty() {
        let which = args
            .partition
            .as_ref()
            .map_or("no partition has".to_owned(), |chosen| {
                format!("{chosen} has not")
            });
        return Err(Failure::failed(format!(
            "{which} stopped at a rejected record. `highwater link status {name}` shows the link's \
             problems."
        )));
    }
    if args.edit.loss.review(&losses)? {
        if let Some(blocked) = &command {
            bridges::skip(&mut client, &bridge, blocked)?;
            writeln!(terminal::stdout(), "skipped a command")?;
        }
        for request in &requests {
            if args.all {
                client.skip_link_records(request)?;
            } else {
                client.skip_link_record(request)?;
            }
            let SkipLinkRecord {
                topic,
                partition,
                offset,
                ..
            } = request;
            writeln!(
                terminal::stdout(),
                "skipped offset {offset} of {topic}-{partition}{others}"
            )?;
        }
    }
    Ok(())
}

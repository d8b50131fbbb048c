//! `highwater link`: copies topics to or from another Kafka cluster.

pub(super) mod add;
mod comparison;
mod promote;
mod resume;
mod sites;
mod skip;
mod status;

use std::ffi::OsString;
use std::io::Write;

use clap::{Args, Parser, Subcommand};
use highwater_client::admin::loss;
use highwater_client::kafka::Client;
use highwater_metadata::links::LinkError;
use highwater_protocol_admin::links::LinkStatus;
use highwater_types::LinkDefinition;

use super::confirm::LossArgs;
use super::failure::Failure;
use super::{Bootstrap, terminal};

const EXAMPLES: &str = "\
Examples:
  highwater link add hq --to kafka.example.com:9093 --topics mqtt.messages --client-config hq.properties
  highwater link add old --from kafka-1:9092 --topics '*' --groups '*'
  highwater link status
  highwater link promote old

docs/users/links.md is the guide.";

const REMOVE_EXAMPLES: &str = "\
Examples:
  highwater link remove hq --dry-run
  highwater link remove hq

The command shows what is not copied yet, and asks first. It deletes no topic. The topics of a pull
link become writable as they are; `highwater link promote` completes them first.";

/// The `link` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub(super) enum LinkCommand {
    /// Add a link, or change one.
    #[command(after_help = add::EXAMPLES)]
    #[command(mut_arg("client_config", add::rename_local_config))]
    #[command(mut_arg("bootstrap", add::explain_bootstrap))]
    Add(Box<add::AddArgs>),
    /// Show the state, the lag and the problems of all links, or the details of one.
    #[command(after_help = status::EXAMPLES, aliases = ["list", "ls", "describe"])]
    Status(status::StatusArgs),
    /// Complete the topics of a pull link, make them writable, and remove the link.
    #[command(after_help = promote::EXAMPLES)]
    Promote(promote::PromoteArgs),
    /// Start a link that was restored from a backup.
    #[command(after_help = resume::EXAMPLES)]
    #[command(mut_arg("client_config", add::rename_local_config))]
    #[command(mut_arg("bootstrap", add::explain_bootstrap))]
    Resume(resume::ResumeArgs),
    /// Make a push link skip a record that the other cluster rejects.
    #[command(after_help = skip::EXAMPLES)]
    Skip(skip::SkipArgs),
    /// Remove a link, and abandon what it has not copied.
    #[command(after_help = REMOVE_EXAMPLES, alias = "delete")]
    Remove(EditArgs),
    /// List the sites: the Highwaters that push to this cluster.
    #[command(after_help = sites::EXAMPLES)]
    Sites(super::ListArgs),
    /// Forget a site that is gone, and drop the commands that wait for it.
    #[command(after_help = sites::FORGET_EXAMPLES)]
    Forget(sites::ForgetArgs),
}

#[derive(Args)]
pub(super) struct EditArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The name of the link.
    name: String,
    #[command(flatten)]
    loss: LossArgs,
}

pub(super) fn run(command: &LinkCommand) -> Result<(), Failure> {
    match command {
        LinkCommand::Add(args) => add::run(args),
        LinkCommand::Status(args) => status::run(args),
        LinkCommand::Promote(args) => promote::run(args),
        LinkCommand::Resume(args) => resume::run(args),
        LinkCommand::Skip(args) => skip::run(args),
        LinkCommand::Sites(args) => sites::list(args),
        LinkCommand::Forget(args) => sites::forget(args),
        LinkCommand::Remove(args) => {
            let mut client = args.bootstrap.connect()?;
            let status = existing(&mut client, &args.name)?;
            let mut losses = loss::links::of_promotion(&mut client, &status);
            losses.extend(loss::links::of_removal(&status));
            if args.loss.review(&losses)? {
                client.remove_link(&args.name)?;
                writeln!(terminal::stdout(), "removed link {:?}", args.name)?;
            }
            Ok(())
        }
    }
}

/// The link that `link add` makes of `arguments`.
pub(super) fn definition_of(arguments: &[OsString]) -> Result<LinkDefinition, Failure> {
    #[derive(Parser)]
    struct Arguments {
        #[command(subcommand)]
        command: LinkCommand,
    }
    let words = ["link", "add"]
        .map(OsString::from)
        .into_iter()
        .chain(arguments.iter().cloned());
    match Arguments::try_parse_from(words).map(|it| it.command) {
        Ok(LinkCommand::Add(args)) => args.definition(),
        Ok(_) => unreachable!("the subcommand is add"),
        Err(error) => {
            let text = error.to_string();
            let cause = text.trim_start_matches("error: ").split("\n\n").next();
            let words = Vec::from_iter(cause.unwrap_or_default().split_whitespace());
            Err(Failure::usage(words.join(" ")))
        }
    }
}

fn existing(client: &mut Client, name: &str) -> Result<LinkStatus, Failure> {
    let unknown = || Failure::failed(LinkError::Unknown(name.to_owned()).to_string());
    client.link(name)?.ok_or_else(unknown)
}

//! `highwater link resume`: starts a link that was restored from a backup.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use highwater_client::login::ClientConfig;
use highwater_protocol_admin::link_summary::LinkState;
use highwater_protocol_admin::links::AddLink;

use crate::command::failure::Failure;
use crate::command::{Bootstrap, terminal};

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater link resume hq
  highwater link resume hq --client-config hq.properties

A restored link is paused, because the original cluster may still run it. It continues at the positions
that it had at the backup. A backup has no passwords and private keys, so a link with a login needs its
--client-config again. As in `link add`, that file is for the other cluster.";

#[derive(Args)]
pub(in crate::command) struct ResumeArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The name of the link.
    name: String,
    /// The TLS and SASL settings for the other cluster, as Kafka or librdkafka properties.
    #[arg(long = "client-config", value_name = "FILE")]
    remote_config: Option<PathBuf>,
}

pub(super) fn run(args: &ResumeArgs) -> Result<(), Failure> {
    let (name, mut client) = (&args.name, args.bootstrap.connect()?);
    let status = super::existing(&mut client, name)?;
    if status.summary().state != LinkState::Paused {
        writeln!(terminal::stdout(), "link {name:?} is not paused")?;
        return Ok(());
    }
    // Its patterns would be incomplete.
    if status.is_restricted {
        return Err(Failure::failed(format!(
            "this user may not describe all topics and groups of link {name:?}"
        )));
    }
    let mut definition = status.definition;
    match &args.remote_config {
        Some(path) => {
            super::add::check_remote_config(&args.bootstrap, path, &definition.bootstrap)?;
            definition.login = ClientConfig::read(path)?.link_login()?;
        }
        None if definition.has_secrets() => {
            return Err(Failure::usage(format!(
                "link {name:?} has a login, whose secret no backup has. Add its --client-config."
            )));
        }
        None => {}
    }
    let request = AddLink {
        definition,
        replaces: true,
    };
    let added = client.add_link(&request)?;
    writeln!(terminal::stdout(), "resumed link {name:?}")?;
    super::add::await_start(&mut client, &request.definition, &added);
    Ok(())
}

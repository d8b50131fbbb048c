//! `highwater cluster remove`: unregisters a stopped broker that has no replicas.

use std::io::Write;

use clap::Args;

use super::super::Bootstrap;
use super::super::failure::Failure;
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater cluster remove 3

The broker is removed from the metadata quorum and gets no replicas of new topics. If it is
started again, it joins as a new broker. `highwater cluster decommission` also moves its replicas.";

/// Arguments of `cluster remove`.
#[derive(Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The broker id; the broker must be stopped and host no replicas.
    broker: i32,
}

pub(super) fn run(args: &RemoveArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    client.remove_broker(args.broker)?;
    Ok(writeln!(
        terminal::stdout(),
        "removed broker {}",
        args.broker
    )?)
}

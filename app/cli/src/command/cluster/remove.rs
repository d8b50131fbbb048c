//! `highwater cluster remove`: unregisters a decommissioned broker.

use std::io::{self, Write};

use clap::Args;

use super::super::Bootstrap;
use super::super::failure::Failure;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater cluster reassign orders --to 1,2,4 --wait     for each topic with replicas on broker 3
  highwater cluster remove 3                              once broker 3 is stopped

The broker is removed from the metadata quorum and gets no replicas of new topics. If it is
started again, it joins as a new broker.";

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
    Ok(writeln!(io::stdout(), "removed broker {}", args.broker)?)
}

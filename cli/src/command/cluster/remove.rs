//! `highwater cluster remove`: a broker that is gone for good is forgotten.

use std::io::{self, Write};

use clap::Args;

use super::super::Bootstrap;
use super::super::failure::Failure;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater cluster reassign orders --to 1,2,4 --wait     for each topic that broker 3 has replicas of
  highwater cluster remove 3                              once broker 3 is stopped

It has no vote any more, and new topics get no replicas on it. Started again, it joins as a new one.";

/// Arguments of `cluster remove`.
#[derive(Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The broker; it must be stopped and hold no replicas.
    broker: i32,
}

pub(super) fn run(args: &RemoveArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    client.remove_broker(args.broker)?;
    Ok(writeln!(
        io::stdout(),
        "broker {} is forgotten",
        args.broker
    )?)
}

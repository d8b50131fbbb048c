//! `highwater cluster acknowledge-losses`: ends the health warnings about lost messages.

use std::io::Write;

use clap::Args;

use crate::command::failure::Failure;
use crate::command::{Bootstrap, terminal};

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater cluster acknowledge-losses

Health reports it when a session, a bridge or a link has lost messages to a limit, until you run this
command. It prints what it acknowledges, and deletes nothing. A later loss is reported again.";

/// Arguments of `cluster acknowledge-losses`.
#[derive(Args)]
pub struct AcknowledgeArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub(super) fn run(args: &AcknowledgeArgs) -> Result<(), Failure> {
    let reasons = args.bootstrap.connect()?.acknowledge_losses()?;
    if reasons.is_empty() {
        writeln!(terminal::stdout(), "nothing to acknowledge")?;
    }
    for reason in reasons {
        writeln!(terminal::stdout(), "acknowledged: {reason}")?;
    }
    Ok(())
}

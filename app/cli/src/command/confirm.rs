//! The confirmation prompt for destructive commands.

use std::io::{self, IsTerminal, Write};

use super::failure::Failure;

/// Prompts "`verb` `plan`?" and returns whether the user confirmed.
///
/// # Errors
/// [`Failure::usage`] if standard input is not a terminal.
pub(super) fn confirmed(verb: &str, plan: &str) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format!(
            "cannot ask for confirmation to {verb} {plan}: standard input is not a terminal. Add \
             --yes to {verb} without confirmation, or --dry-run to preview the change."
        )));
    }
    write!(io::stderr(), "{verb} {plan}? [y/N] ")?;
    let mut response = String::new();
    io::stdin().read_line(&mut response)?;
    Ok(matches!(response.trim(), "y" | "Y" | "yes"))
}

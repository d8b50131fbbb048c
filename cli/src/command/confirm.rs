//! A question before something is lost.

use std::io::{self, IsTerminal, Write};

use super::failure::Failure;

/// Asks whether to `verb` what `plan` names.
///
/// # Errors
/// [`Failure::usage`] when nobody can answer.
pub(super) fn confirmed(verb: &str, plan: &str) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format!(
            "nobody can be asked whether to {verb} {plan}: standard input is no terminal. \
             Add --yes to {verb} without asking, or --dry-run to see what would happen."
        )));
    }
    write!(io::stderr(), "{verb} {plan}? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

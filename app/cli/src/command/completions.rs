//! `highwater completions`: prints the completion script of a shell.

use std::io::Write;

use clap::{Args, CommandFactory, ValueEnum};

use super::Cli;
use super::failure::Failure;
use crate::command::terminal;

const EXAMPLES: &str = "\
Examples:
  source <(highwater completions bash)             in this shell only
  highwater completions bash > ~/.local/share/bash-completion/completions/highwater
  highwater completions zsh > \"${fpath[1]}/_highwater\"
  highwater completions fish > ~/.config/fish/completions/highwater.fish

The script completes commands, options and their fixed values. It does not contact a broker.";

/// Arguments of `completions`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct CompletionsArgs {
    /// The shell.
    shell: Shell,
}

#[derive(Clone, Copy, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

/// Runs `completions`.
///
/// # Errors
/// If writing to standard output fails.
pub fn run(args: &CompletionsArgs) -> Result<(), Failure> {
    let shell = match args.shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    // The generator panics on a write error, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "highwater", &mut script);
    Ok(terminal::stdout().write_all(&script)?)
}

//! `highwater man`: writes one manual page per command, generated from the help texts.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Command, CommandFactory};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

use super::failure::{Failure, exit};
use super::{Cli, output};
use crate::command::terminal;

const EXAMPLES: &str = "\
Examples:
  highwater man ~/.local/share/man/man1
  highwater man pages && man -l pages/highwater-topic-create.1";

/// The date of the pages. It is fixed, so that a package build is reproducible.
const DATE: &str = "2026-12-26";

const EXIT_CODES: [(u8, &str); 8] = [
    (0, "Success."),
    (exit::FAILED, "The operation failed."),
    (exit::USAGE, "The command line or a setting is invalid."),
    (exit::NO_CONNECTION, "No broker is reachable."),
    (
        exit::NOT_AUTHORISED,
        "The login failed, or the ACLs do not allow the operation.",
    ),
    (exit::TIMED_OUT, "The operation timed out."),
    (exit::CORRUPT, "Data is corrupt."),
    (exit::DRIFT, "`apply --dry-run` has found differences."),
];

/// Arguments of `man`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct ManArgs {
    /// The directory for the pages; created if it does not exist.
    dir: PathBuf,
}

/// Runs `man`.
///
/// # Errors
/// If the directory or a page cannot be written.
pub fn run(args: &ManArgs) -> Result<(), Failure> {
    let mut root = Cli::command().disable_help_subcommand(true);
    root.build();
    let dir = args.dir.display();
    let count = fs::create_dir_all(&args.dir)
        .and_then(|()| write_pages(&root, None, &args.dir))
        .map_err(|error| Failure::failed(format!("cannot write the pages to {dir}: {error}")))?;
    let pages = output::count(count, "manual page");
    Ok(writeln!(terminal::stdout(), "wrote {pages} to {dir}")?)
}

/// Writes the pages of `command` and its subcommands, and returns their number.
fn write_pages(command: &Command, parent: Option<&str>, dir: &Path) -> io::Result<u64> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    // clap_mangen would fill the examples into one paragraph.
    let man = Man::new(command.clone().after_help(None::<&str>))
        .title(name.to_uppercase())
        .date(DATE)
        .source(concat!("highwater ", env!("CARGO_PKG_VERSION")))
        .manual("Highwater Manual");
    let mut page = Vec::new();
    man.render(&mut page)?;
    closing_sections(command, parent).to_writer(&mut page)?;
    fs::write(dir.join(man.get_filename()), page)?;
    let mut count = 1;
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        count += write_pages(subcommand, Some(name), dir)?;
    }
    Ok(count)
}

/// The sections EXAMPLES, NOTES, EXIT STATUS and SEE ALSO.
fn closing_sections(command: &Command, parent: Option<&str>) -> Roff {
    let mut roff = Roff::new();
    let help = command.get_after_help().map(ToString::to_string);
    let help = help.unwrap_or_default();
    let mut has_notes = false;
    for paragraph in help.split_terminator("\n\n") {
        if paragraph.starts_with("Exit codes:") && parent.is_none() {
            continue;
        }
        let examples = paragraph.strip_prefix("Examples:\n");
        if examples.is_some() {
            roff.control("SH", ["EXAMPLES"]);
        } else if std::mem::replace(&mut has_notes, true) {
            roff.control("PP", []);
        } else {
            roff.control("SH", ["NOTES"]);
        }
        // Indented lines are commands or tables, whose line breaks matter.
        let is_verbatim = paragraph.lines().any(|line| line.starts_with(' '));
        if is_verbatim {
            roff.control("nf", []);
        }
        for line in examples.unwrap_or(paragraph).lines() {
            let unindented = examples.and(line.strip_prefix("  "));
            roff.text([roman(unindented.unwrap_or(line))]);
        }
        if is_verbatim {
            roff.control("fi", []);
        }
    }
    roff.control("SH", ["EXIT STATUS"]);
    for (code, meaning) in EXIT_CODES {
        roff.control("TP", []);
        roff.text([bold(code.to_string())]).text([roman(meaning)]);
    }
    if let Some(parent) = parent {
        roff.control("SH", ["SEE ALSO"]);
        roff.text([bold(parent), roman("(1)")]);
    }
    roff
}

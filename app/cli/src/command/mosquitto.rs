//! What `highwater user import` and `highwater acl import` share: the arguments, and the report
//! about the lines of a mosquitto file.

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;

use super::failure::Failure;
use super::{Bootstrap, output};
use crate::command::terminal;

/// The number of users or ACLs in one request.
pub(super) const BATCH_COUNT: usize = 500;

/// Arguments of `user import` and `acl import`.
#[derive(Args)]
pub struct ImportArgs {
    #[command(flatten)]
    pub(super) bootstrap: Bootstrap,
    /// The file, in mosquitto's format.
    file: PathBuf,
    /// Show what would be created, without creating it.
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl ImportArgs {
    pub(super) fn read(&self) -> Result<String, Failure> {
        highwater_text::read(&self.file, &['#']).map_err(|error| {
            Failure::usage(format!("cannot read {}: {error}.", self.file.display()))
        })
    }

    /// Prints `text` about the line `number` to standard error.
    pub(super) fn report(&self, number: usize, text: impl Display) -> io::Result<()> {
        writeln!(
            terminal::stderr(),
            "{}:{number}: {text}",
            self.file.display()
        )
    }
}

/// The result of an import that has reported `skipped_count` lines as skipped.
pub(super) fn conclude(skipped_count: u64) -> Result<(), Failure> {
    if skipped_count == 0 {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "skipped {}. Correct the file and run the command again.",
        output::count(skipped_count, "line")
    )))
}

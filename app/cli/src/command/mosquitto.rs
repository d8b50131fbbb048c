//! What `highwater user import` and `highwater acl import` share: the arguments, and the report
//! about the lines of a mosquitto file.

use std::fmt::Display;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use highwater_metadata::USER_NAME_BYTES_MAX;
use highwater_metadata::acl::Identity;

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
        fs::read_to_string(&self.file).map_err(|error| {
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

/// The trimmed lines that are neither empty nor comments, with their numbers from 1.
pub(super) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim_ascii));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Rejects the names that are ordinary users only in mosquitto.
pub(super) fn check_user(name: &str) -> Result<(), String> {
    match name {
        "*" => Err("the user name * stands for everyone here; rename the user".to_owned()),
        Identity::ANONYMOUS => Err(format!(
            "the user name {name} stands for all clients without a login here; rename the user"
        )),
        _ if (1..=USER_NAME_BYTES_MAX).contains(&name.len()) => Ok(()),
        _ => Err(format!("a user name has 1 to {USER_NAME_BYTES_MAX} bytes")),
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

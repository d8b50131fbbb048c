//! The folder `metadata` of version 1, from before there was a quorum: read once, then
//! replaced by the quorum's log.
//!
//! It holds `snapshot`, when there is one, and journals named by their first commit. Bytes:
//! `docs/format/metadata.md`.

mod frame;
mod recover;
#[cfg(test)]
mod tests;

pub use recover::{RecoverError, recover};

/// The folder, in the data folder.
pub const DIR: &str = "metadata";
const SNAPSHOT: &str = "metadata/snapshot";

fn journal_path(first: u64) -> String {
    format!("{DIR}/{first:020}.journal")
}

//! The write-ahead journal: makes small appends to many files durable with one write (ADR 33).
//!
//! The journal is a physical redo log. An entry is a path, a position and bytes, which the owner may
//! have compressed. It is read only after a crash or a failed fsync. The entries of one file between two of its fsyncs form a *run*:
//!
//! ```text
//!  Commit::add           the owner fsyncs the file,            the manifest is written
//!  -----------> live ----- Journal::finish_fsync ----> ended --------------------------> released
//! ```
//! Replay applies every run that is not released. So the owner of a file must await
//! [`Journal::release`] before it shortens, replaces or removes the file. An owner is identified by
//! its directory, and appends to one file at a time. It may also record the whole content of one small file.
//!
//! The files are specified in `docs/format/journal.md`.

#![forbid(unsafe_code)]

mod buffer;
mod commit;
mod files;
mod format;
#[cfg(debug_assertions)]
pub mod fuzz;
mod journal;
mod manifest;
mod reader;
mod recovery;
mod replay;
mod restore;
mod runs;
mod state;
mod store;
#[cfg(test)]
mod tests;

pub use buffer::{BufferRoom, Buffers, Charge};
pub use commit::{Commit, Content};
pub use format::{DIR, Decode, MANIFEST};
pub use journal::{Journal, JournalSample};
pub use recovery::{ReplayReport, needs_replay};
pub use replay::replay_in_place;
